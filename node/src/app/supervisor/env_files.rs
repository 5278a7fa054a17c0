//! Warns about variables in the application's environment files that do not have their intended effect.
//!
//! Invariant: only names are kept from a file, because its values can be secrets.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::sleep;

use super::{environment::Environment, group::Processes, workers::Workers};
use crate::{config::SECRET_VARIABLES, platform};

const CUSTOMARY_FILE: &str = ".env";
const FILE_BYTES_MAX: u64 = 1 << 20;
const FLAGS: [&str; 2] = ["--env-file", "--env-file-if-exists"];
/// These read their file when Python has already started, so it cannot have set `PYTHONPATH` without Starling either.
const LATE_READERS: [&str; 2] = ["uvicorn", "flask"];
/// Starling sets these, and a runtime takes from its file only the variables that are not set.
const HIDDEN: [&str; 2] = ["NODE_OPTIONS", "PYTHONPATH"];
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The warnings that have been logged.
#[derive(Default)]
pub(super) struct EnvFiles(Mutex<BTreeSet<String>>);

impl EnvFiles {
    /// Examines `.env`, and the files that these command lines name.
    pub(super) fn check(&self, environment: &Environment, lines: &[Vec<String>]) {
        let directory = environment.folders().running;
        let of_uv = environment.variable("UV_ENV_FILE").map(PathBuf::from);
        let named = lines.iter().flat_map(|line| files_in(line)).chain(of_uv).map(|file| (file, true));
        for (file, is_read_by_runtime) in named.chain([(CUSTOMARY_FILE.into(), false)]) {
            let mut names = names_in(&read(&directory.join(&file)));
            names.retain(|name| environment.variable(name).is_none());
            for warning in warnings(&file, &names, is_read_by_runtime) {
                if self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.clone()) {
                    tracing::warn!("{warning}");
                }
            }
        }
    }

    /// Examines the processes that a script or a package manager starts, until the execution serves.
    pub(super) async fn watch(&self, environment: &Environment, processes: Processes, workers: Workers<'_>) {
        let mut pause = FIRST_PAUSE;
        loop {
            sleep(pause).await;
            let is_last = workers.is_stock() || !workers.members().all().is_empty();
            let read_lines = |pids: &[u32]| pids.iter().map(|pid| platform::arguments_of(*pid)).collect::<Vec<_>>();
            self.check(environment, &processes.inspect(read_lines).await);
            if is_last {
                return;
            }
            pause = pause.saturating_mul(2);
        }
    }
}

/// The files that a command line passes to a runtime. An argument can be a shell's script.
fn files_in(line: &[String]) -> Vec<PathBuf> {
    let words = line.iter().flat_map(|argument| argument.split_whitespace());
    let mut words = words.take_while(|word| !LATE_READERS.iter().any(|name| Path::new(word).ends_with(name)));
    let mut files = Vec::new();
    while let Some(word) = words.next() {
        let (flag, value) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
        if FLAGS.contains(&flag) {
            files.extend(value.or_else(|| words.next()).map(|file| file.trim_matches(['"', '\'']).into()));
        }
    }
    files
}

/// A secret manager can put a pipe there, which only the application may read.
fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    if path.is_file() {
        // The application reports a file that is not readable.
        let _ = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The variables to which a file gives a value.
fn names_in(text: &str) -> BTreeSet<String> {
    let name_of = |line: &str| {
        let (name, value) = line.trim_start_matches('\u{feff}').split_once('=')?;
        let name = name.trim().trim_start_matches("export ").trim();
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        (is_name && !value.trim().trim_matches(['"', '\'']).is_empty()).then(|| name.to_owned())
    };
    text.split(['\r', '\n']).filter_map(name_of).collect()
}

/// `names` are the file's variables that the operator's environment lacks.
fn warnings(file: &Path, names: &BTreeSet<String>, is_read_by_runtime: bool) -> Vec<String> {
    let file = file.to_string_lossy().replace(char::is_control, " ");
    let remedy = "in the environment of the starling command";
    let hidden = HIDDEN.iter().filter(|name| is_read_by_runtime && names.contains(**name));
    let mut warnings: Vec<String> = hidden
        .map(|name| {
            format!("{name} in {file} has no effect, because Starling also sets that variable: set it {remedy}")
        })
        .collect();
    let is_of_node = |name: &&str| {
        let is_key = name.starts_with("STARLING_") && name.contains("__");
        is_key || *name == "STARLING_CLUSTER" || SECRET_VARIABLES.contains(name)
    };
    let unread: Vec<&str> = names.iter().map(String::as_str).filter(is_of_node).collect();
    if !unread.is_empty() {
        warnings.push(format!("the node does not read {file}: set {} {remedy}", unread.join(", ")));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_if_a_runtime_gets_it() {
        let files = |line: &[&str]| files_in(&line.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(files(&["node", "--env-file=a", "--env-file-if-exists", "b"]), [Path::new("a"), Path::new("b")]);
        assert_eq!(files(&["sh", "-c", "uv run --env-file '.env' uvicorn app --env-file late"]), [Path::new(".env")]);
    }

    #[test]
    fn only_names_with_a_value_are_read() {
        let text = "\u{feff}A=1\r\nexport B = 'two'\n# C=3\nD=\nE=\"\"\nsome text = 4\n";
        assert_eq!(names_in(text), ["A".to_owned(), "B".to_owned()].into());
    }

    #[test]
    fn a_hidden_variable_is_reported_only_for_a_file_of_the_runtime() {
        let names = names_in("NODE_OPTIONS=-x\nSTARLING_SECRET=hunter2\nSTARLING_REPLAY__LAST=5\nSTARLING_URL=u");
        let [late, early] = [false, true].map(|is_of_runtime| warnings(Path::new(".env"), &names, is_of_runtime));
        assert_eq!(late, early[1..]);
        assert!(early[0].starts_with("NODE_OPTIONS in .env has no effect"));
        assert!(late[0].contains("set STARLING_REPLAY__LAST, STARLING_SECRET in the") && !late[0].contains("hunter2"));
    }
}
