//! Asking a running node for something as JSON, and what is said when that fails.
//!
//! Invariant: each way to fail has the exit code of interface.md 3.

use std::path::PathBuf;

use clap::Args;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::Exit;
use super::http::{self, Answer, HttpError, encoded};
use crate::{config::read_api_key, util::terminal::printable_json};

/// Which node is asked, and how.
#[derive(Clone, Debug, Args)]
pub(super) struct AskArgs {
    /// Admin address of the node to ask.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:3001")]
    pub(super) admin: String,
    /// File with a key of its HTTP API [admin.keys].
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// Print each answer as JSON, on a line of its own.
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AskError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("no key: {0}")]
    Key(String),
    #[error("answered {status}: {body}")]
    Refused { status: u16, body: String },
    #[error("answered something else than what was asked for: {0}")]
    Unreadable(#[from] serde_json::Error),
}

/// What `GET path` answers with 200.
pub(super) fn get<T: DeserializeOwned>(node: &AskArgs, path: &str) -> Result<T, AskError> {
    read(&http::call(&node.admin, path, node.key()?.as_deref(), None)?)
}

/// What `POST path` answers with 200.
pub(super) fn post<T: DeserializeOwned>(node: &AskArgs, path: &str, order: &impl Serialize) -> Result<T, AskError> {
    read(&http::call(&node.admin, path, node.key()?.as_deref(), Some(&serde_json::to_string(order)?))?)
}

/// The lines that `GET path` answers with 200, as they come.
pub(super) fn lines(
    node: &AskArgs,
    path: &str,
) -> Result<impl Iterator<Item = std::io::Result<String>> + use<>, AskError> {
    http::lines(&node.admin, path, node.key()?.as_deref())?.map_err(|answer| refused(&answer))
}

fn read<T: DeserializeOwned>(answer: &Answer) -> Result<T, AskError> {
    if answer.status == 200 { Ok(serde_json::from_slice(&answer.body)?) } else { Err(refused(answer)) }
}

fn refused(answer: &Answer) -> AskError {
    let body = String::from_utf8_lossy(&answer.body).chars().filter(|c| !c.is_control()).take(300).collect();
    AskError::Refused { status: answer.status, body }
}

impl AskArgs {
    fn key(&self) -> Result<Option<String>, AskError> {
        let Some(file) = &self.key_file else { return Ok(None) };
        let key = read_api_key(file).map_err(AskError::Key)?;
        // A key is text that a header can carry.
        Ok(Some(String::from_utf8_lossy(&key).into_owned()))
    }
}

/// Says why there is no answer; the exit code for it.
pub(super) fn complain(node: &AskArgs, error: &AskError) -> Exit {
    super::complain(format_args!("error: {}: {error}", node.admin));
    match error {
        AskError::Http(HttpError::Address(_)) | AskError::Key(_) => Exit::Usage,
        AskError::Http(HttpError::Io(_) | HttpError::Malformed) => Exit::Unreachable,
        AskError::Refused { .. } | AskError::Unreadable(_) => Exit::Failed,
    }
}

/// Prints a list page by page; `show` prints one as text. Nodes that did not answer are named, and make it unhealthy.
pub(super) fn pages(node: &AskArgs, path: &str, wanted: &[(&str, Option<&String>)], show: impl Fn(&Value)) -> Exit {
    let query = wanted.iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded(value.as_ref()?))));
    let query = format!("{path}?limit=1000&{}", query.collect::<Vec<_>>().join("&"));
    let (mut cursor, mut exit) = (String::new(), Exit::Ok);
    loop {
        let page: Value = match get(node, &format!("{query}{cursor}")) {
            Ok(page) => page,
            Err(error) => return complain(node, &error),
        };
        if node.json {
            super::say(printable_json(&page));
        } else {
            show(&page);
        }
        for silent in page["silent"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            super::complain(format_args!("{silent} did not answer"));
            exit = Exit::Unhealthy;
        }
        let Some(next) = page["next"].as_str() else { return exit };
        cursor = format!("&cursor={}", encoded(next));
    }
}
