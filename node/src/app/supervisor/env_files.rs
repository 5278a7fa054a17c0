//! Finds the variables in the application's environment files that would not have their intended effect.
//!
//! Invariant: only names are kept from a file, because its values can be secrets.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::timeout;

use super::{environment::Environment, group::Processes, members::Members, objections, preload, workers::Workers};
use crate::{
    config::{CheckRun, NodeConfig, SECRET_VARIABLES, variable_meant_by},
    platform,
    state::NodeState,
};

const CUSTOMARY_FILE: &str = ".env";
const CLUSTER_VARIABLES: [&str; 2] = ["STARLING_CLUSTER", "STARLING_CLUSTER__SEEDS"];
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Programs that read `--env-file` only after Python has started, so that a `PYTHONPATH` in that file never has an
/// effect.
const LATE_READERS: [&str; 2] = ["uvicorn", "flask"];
const REMEDY: &str = "in the environment of the starling command";
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The settings in `.env` that the last check found missing from the node, kept so that the same warning is not
/// repeated.
#[derive(Default)]
pub(super) struct EnvFiles(Mutex<String>);

impl EnvFiles {
    /// Warns if `.env` has settings that the node lacks. It only warns, because the file may be stale or belong to
    /// another program.
    pub(super) fn warn_if_unread(&self, node: &NodeState, environment: &Environment) {
        let mut names = Vec::from_iter(names_in(&read(&environment.folders().running.join(CUSTOMARY_FILE))));
        names.retain(|name| environment.variable(name).is_none());
        let unread = lacking(&node.settings().config, &names);
        let previous = std::mem::replace(&mut *self.0.lock(), unread.clone());
        if !unread.is_empty() && unread != previous {
            tracing::warn!("the node does not read {CUSTOMARY_FILE}: if it should apply, set {unread} {REMEDY}");
        }
    }
}

/// Reports a problem (`objections::raise`) if the application has Starling settings that the node lacks. `names` are
/// the variables that an application process has loaded itself or received from a script.
pub(super) fn check_loaded(node: &NodeState, members: &Members, names: &[String]) -> Result<(), String> {
    let unread = lacking(&node.settings().config, names);
    if unread.is_empty() {
        return Ok(());
    }
    let reason = format!("the application has loaded settings that the node does not get: set {unread} {REMEDY}");
    objections::raise(node, members, &reason)
}

/// Lists, as text, the variables among `names` that are Starling settings but are not set for the node. A secret counts
/// only beside the name of a cluster, because a single instance has no use for it.
fn lacking(config: &NodeConfig, names: &[String]) -> String {
    let names_cluster = names.iter().any(|name| CLUSTER_VARIABLES.contains(&name.as_str()));
    let lacked = |name: &String| match name.as_str() {
        _ if config.check_run().is_some() && CheckRun::ignores_variable(name) => None,
        "STARLING_CLUSTER" => (!config.has_mesh()).then(|| name.clone()),
        _ if SECRET_VARIABLES.contains(&name.as_str()) => (names_cluster && !config.has_mesh()).then(|| name.clone()),
        _ => variable_meant_by(name).filter(|meant| config.sources.environment.iter().all(|(set, _)| set != meant)),
    };
    names.iter().filter_map(lacked).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
}

/// Fails if one of these command lines runs `uv` with an environment file whose `PYTHONPATH` Starling would override.
/// Node.js needs no such check here, because its preload examines the environment files itself.
pub(super) fn check_path(environment: &Environment, lines: &[Vec<String>]) -> Result<(), String> {
    if environment.variable("PYTHONPATH").is_some() || !preload::has_python() {
        return Ok(());
    }
    let (directory, named) = (environment.folders().running, environment.variable("UV_ENV_FILE").unwrap_or_default());
    let mut files = lines.iter().flat_map(|line| files_of_uv(line, &named.to_string_lossy()));
    files.find(|file| names_in(&read(&directory.join(file))).contains("PYTHONPATH")).map_or(Ok(()), |file| {
        let file = file.to_string_lossy().replace(char::is_control, " ");
        Err(format!("PYTHONPATH in {file} {}: set it {REMEDY}", preload::HIDDEN))
    })
}

/// Refuses the application if its start script runs `uv` with an environment file whose `PYTHONPATH` Starling would
/// override. It keeps checking the script's processes until a worker has connected.
pub(super) async fn watch(environment: &Environment, processes: Processes, workers: Workers<'_>) {
    let (members, mut pause) = (workers.members(), FIRST_PAUSE);
    while preload::has_python() {
        let is_last = timeout(pause, members.until(|all| !all.is_empty())).await.is_ok() || workers.is_stock();
        let read_lines = |pids: &[u32]| pids.iter().map(|pid| platform::arguments_of(*pid)).collect::<Vec<_>>();
        if let Err(reason) = check_path(environment, &processes.inspect(read_lines).await) {
            return drop(members.site().refuse(reason));
        }
        if is_last {
            return;
        }
        pause = pause.saturating_mul(2);
    }
}

/// The environment files that a command line passes to `uv`, or else the files in `named` (`UV_ENV_FILE`). Arguments
/// are split into words, because one may be a whole shell script.
fn files_of_uv(line: &[String], named: &str) -> Vec<PathBuf> {
    let words = line.iter().flat_map(|argument| argument.split_whitespace());
    let words = words.skip_while(|word| !Path::new(word).ends_with("uv"));
    let mut words = words.take_while(|word| !LATE_READERS.iter().any(|name| Path::new(word).ends_with(name)));
    if words.next().is_none() {
        return Vec::new();
    }
    let mut files = Vec::new();
    while let Some(word) = words.next() {
        let (flag, value) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
        if flag == "--env-file" {
            files.extend(value.or_else(|| words.next()).map(|file| file.trim_matches(['"', '\'']).into()));
        }
    }
    if files.is_empty() { named.split_whitespace().map(PathBuf::from).collect() } else { files }
}

/// Reads `path` only if it is a regular file. A secret manager can put a pipe there, whose content is for the
/// application alone.
fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    if path.is_file() {
        // Ignore errors, because the application itself reports an unreadable file.
        let _ = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The names of the variables to which the text of an environment file gives a non-empty value.
fn names_in(text: &str) -> BTreeSet<String> {
    let name_of = |line: &str| {
        let (name, value) = line.trim_start_matches('\u{feff}').split_once('=')?;
        let name = name.trim().trim_start_matches("export ").trim();
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        (is_name && !value.trim().trim_matches(['"', '\'']).is_empty()).then(|| name.to_owned())
    };
    text.split(['\r', '\n']).filter_map(name_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_env_files_that_uv_itself_reads_are_found() {
        let files = |line: &[&str]| files_of_uv(&line.iter().map(ToString::to_string).collect::<Vec<_>>(), "named");
        assert_eq!(files(&["/bin/uv", "run", "--env-file=a", "--env-file", "b"]), [Path::new("a"), Path::new("b")]);
        assert_eq!(files(&["sh", "-c", "uv run --env-file '.env' uvicorn app --env-file late"]), [Path::new(".env")]);
        assert_eq!(files(&["uv", "run", "app.py"]), [Path::new("named")]);
        assert!(files(&["node", "--env-file=a"]).is_empty());
    }

    #[test]
    fn only_names_with_a_value_are_read() {
        let text = "\u{feff}A=1\r\nexport B = 'two'\n# C=3\nD=\nE=\"\"\nsome text = 4\n";
        assert_eq!(names_in(text), ["A".to_owned(), "B".to_owned()].into());
    }
}
