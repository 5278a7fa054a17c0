//! The JSON report of a run. The other report files and comparisons are derived from it.

use schemars::JsonSchema;
use serde::Serialize;

use super::text::conclusion;
use crate::monitor::machine::{Machine, machine};
use crate::monitor::server::Metrics;
use crate::results::outcome::{Found, Run, Verdict};
use crate::results::step::Step;
use crate::results::timeline::Timeline;
use crate::settings::Settings;
use crate::util::clock;

/// Options of the command line whose values may hold a secret.
const SECRET_OPTIONS: [&str; 1] = ["--auth"];

/// The report of a run. Fields may be added but are never renamed.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(title = "Report of loadtest")]
pub(crate) struct Document<'a> {
    tool: Tool,
    machine: Machine,
    /// Unix time of the report, in seconds.
    written_at: u64,
    /// The command line, with secrets redacted.
    command: Vec<String>,
    parameters: &'a Settings,
    verdict: Verdict,
    /// The verdict in a sentence.
    conclusion: String,
    exit_code: u8,
    /// The result of `find`; null for other commands.
    found: Option<&'a Found>,
    steps: &'a [Step],
    /// The servers' `/metrics`: the increase of each counter and the last value of each gauge.
    server_metrics: &'a Metrics,
    timeline: &'a Timeline,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Tool {
    name: &'static str,
    version: &'static str,
    build: &'static str,
}

impl<'a> Document<'a> {
    /// Builds the JSON report of `run`.
    pub(crate) fn new(
        settings: &'a Settings,
        run: &'a Run,
        found: Option<&'a Found>,
        verdict: Verdict,
    ) -> Document<'a> {
        let build = if cfg!(debug_assertions) { "debug" } else { "release" };
        Document {
            tool: Tool { name: env!("CARGO_PKG_NAME"), version: env!("CARGO_PKG_VERSION"), build },
            machine: machine(),
            written_at: clock::unix_seconds(),
            command: without_secrets(std::env::args()),
            parameters: settings,
            verdict,
            conclusion: conclusion(run, found, verdict),
            exit_code: verdict.code(),
            found,
            steps: &run.steps,
            server_metrics: &run.metrics,
            timeline: &run.timeline,
        }
    }
}

fn without_secrets(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut hide_next = false;
    let shown = arguments.enumerate().map(|(index, argument)| {
        let hidden = std::mem::take(&mut hide_next);
        hide_next = SECRET_OPTIONS.contains(&argument.as_str());
        let option =
            argument.split_once('=').map(|(option, _)| option).filter(|option| SECRET_OPTIONS.contains(option));
        match option {
            _ if index == 0 => env!("CARGO_PKG_NAME").to_owned(),
            _ if hidden => "…".to_owned(),
            Some(option) => format!("{option}=…"),
            None => argument,
        }
    });
    shown.collect()
}

/// The JSON Schema of the report.
pub(crate) fn schema() -> String {
    let schema = schemars::schema_for!(Document<'static>);
    serde_json::to_string_pretty(&schema).unwrap_or_default() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_on_the_command_line_is_not_in_the_report() {
        let line = "/x/loadtest run chat --auth {\"token\":\"s\"} --auth={\"token\":\"s\"} --rate 5";
        let shown = without_secrets(line.split(' ').map(str::to_owned)).join(" ");
        assert_eq!(shown, "loadtest run chat --auth … --auth=… --rate 5");
    }

    #[test]
    fn the_schema_in_the_documentation_is_the_one_of_this_build() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/loadtest.schema.json");
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(written == schema(), "regenerate it: loadtest schema > docs/reference/loadtest.schema.json");
    }
}
