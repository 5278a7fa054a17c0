//! `starling check`: runs the application as `starling start` does and redeploys it once. The operator tries it in a
//! browser before and after that deploy (`app::supervisor::check`).
//!
//! Invariant: the result is printed after the application has stopped, so it is the last output.

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io::{Read as _, Seek as _, SeekFrom},
    os::unix::{fs::OpenOptionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, mpsc},
    time::Duration,
};

use anyhow::Context as _;
use clap::Args;
use indexmap::IndexSet;

use super::{
    Exit, fail, fatal, print_error, print_line, report,
    start::{self, StartArgs},
};
use crate::{
    app::ApplicationExit,
    config::{CheckResult, CheckRun, NodeConfig, route_by::RouteBy, variable_meant_by},
    logging::terminal::printable,
};

const WORKERS: &str = "2";
/// How many bytes from the end of the application's output are shown if the application does not start.
const TAIL_BYTES: u64 = 4_096;
/// How many bytes of the application's output are searched for the worker package's warnings, and how many warnings are
/// shown.
const SEARCHED_BYTES: u64 = 16 << 20;
const WARNINGS_MAX: usize = 10;

#[derive(Debug, Args)]
#[command(mut_arg("workers", |workers| workers.default_value(WORKERS)))]
pub(super) struct CheckArgs {
    /// Deploy as `starling reload` does, instead of as `starling restart`.
    #[arg(long)]
    reload: bool,
    #[command(flatten)]
    start: StartArgs,
}

pub(super) fn run(
    CheckArgs { reload, start }: CheckArgs,
    overrides: &str,
    serve: impl FnOnce(NodeConfig) -> anyhow::Result<()>,
) -> Exit {
    let (path, output) = match create_output() {
        Ok(created) => created,
        Err(error) => return fail(format_args!("{error:#}")),
    };
    let words = Vec::from_iter(env::args_os().skip(2));
    let command = start.command().to_vec();
    let (result, results) = mpsc::channel();
    let config = match start::load(start, Some(CheckRun { reloads: reload, output, result }), overrides) {
        Ok(config) => config,
        Err(problems) => {
            let _ = fs::remove_file(path);
            return report(&problems);
        }
    };
    print_line("Your application runs with its own database and Redis, so what you do in its page takes effect there.");
    print_line(format_args!("Its output goes to {}", path.display()));
    config.warnings.iter().for_each(print_error);
    let processes = config.launch.as_ref().map_or(1, |launch| launch.processes);
    let variables = variables(&config);
    let start_command = start_command(&words, &command, config.proposed_linger());
    let lingers = config.proposed_linger().is_some() || !config.drain.linger.is_zero();
    let served = serve(config);
    print_warnings(&path);
    match (results.try_recv(), served) {
        (Ok(CheckResult::Passed), _) => {
            print_line("No fault found in what you tried. This command runs the same set-up:");
            print_line(format_args!("  {variables}{start_command}"));
            if lingers {
                print_line(
                    "Deploy with `starling reload`. Each room then stays in its old process, for at most the time \
                     of --linger.",
                );
            }
            Exit::Ok
        }
        (Ok(CheckResult::Rules(rules)), _) => repeat_with(&rules, &words),
        (Ok(CheckResult::Faults(faults)), _) => {
            faults.iter().for_each(|fault| print_line(format_args!("FAULT: {}", printable(fault))));
            Exit::Unhealthy
        }
        (Ok(CheckResult::Undecided(why)), _) => fail(format_args!("no verdict: {}", printable(why))),
        (Err(_), Ok(())) => fail("no verdict: the check was interrupted"),
        (Err(_), Err(error)) => {
            tail(&path, TAIL_BYTES).unwrap_or_default().lines().for_each(print_error);
            print_error(fatal::error(&error));
            if processes > 1 && error.is::<ApplicationExit>() {
                print_error(format_args!(
                    "{processes} processes were started together. If the application runs only once, as with a lock \
                     or a second port, check again with --workers 1"
                ));
            }
            Exit::Failed
        }
    }
}

/// Replaces this process with a check that has these rules too, because a node cannot change its rules.
fn repeat_with(rules: &[RouteBy], words: &[OsString]) -> Exit {
    let flags = Vec::from_iter(rules.iter().flat_map(|rule| ["--route-by".into(), rule.to_string().into()]));
    print_line("Checking again with the rules that tie the two tabs together:");
    for rule in rules {
        print_line(format_args!("  --route-by {}", quote(&rule.to_string().into())));
    }
    let run = |program| Command::new(program).arg("check").args::<_, OsString>(flags).args(words).exec();
    fail(format_args!("cannot check again: {}", env::current_exe().map_or_else(|error| error, run)))
}

/// Creates a temporary file for the application's output. Only its owner can read it, because the output may contain
/// secrets.
fn create_output() -> anyhow::Result<(PathBuf, Arc<File>)> {
    let path = env::temp_dir().join(format!("starling-check-{:08x}.log", getrandom::u32()?));
    let file = File::options().append(true).create_new(true).mode(0o600).open(&path);
    let file = file.with_context(|| format!("cannot create {} for the application's output", path.display()))?;
    Ok((path, Arc::new(file)))
}

/// Repeats the warnings of the worker package for Node.js, which are part of the application's output.
fn print_warnings(path: &Path) {
    let output = tail(path, SEARCHED_BYTES).unwrap_or_default();
    let warnings: IndexSet<_> =
        output.lines().filter_map(|line| Some(line.split_once("StarlingWarning: ")?.1)).collect();
    warnings.iter().take(WARNINGS_MAX).for_each(|warning| print_error(format_args!("note: {}", printable(warning))));
}

fn tail(path: &Path, length: u64) -> std::io::Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(length)))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The `NAME=value` assignments, for a shell, of the environment variables that have set a configuration key. They are
/// safe to print, because no key holds a secret.
fn variables(config: &NodeConfig) -> String {
    let used = config.sources.environment.iter().filter(|(name, _)| variable_meant_by(name).as_ref() == Some(name));
    used.map(|(name, value)| format!("{name}={} ", quote(&value.into()))).collect()
}

/// The `starling start` command line that runs what `starling check` has just tested. `words` are the arguments after
/// `check`, and end with the application's `command`.
fn start_command(words: &[OsString], command: &[OsString], linger: Option<Duration>) -> String {
    let flags = words[..words.len().saturating_sub(command.len())].iter();
    let mut flags = Vec::from_iter(flags.filter(|word| *word != "--reload" && *word != "--").map(quote));
    if !flags.iter().any(|flag| flag == "--workers" || flag.starts_with("--workers=")) {
        flags.insert(0, format!("--workers {WORKERS}"));
    }
    flags.extend(linger.map(|linger| format!("--linger {}", humantime::format_duration(linger))));
    format!("starling start {} -- {}", flags.join(" "), Vec::from_iter(command.iter().map(quote)).join(" "))
}

fn quote(word: &OsString) -> String {
    let word = word.to_string_lossy();
    let is_plain = !word.is_empty() && word.chars().all(|it| it.is_alphanumeric() || "-_./:=,+@".contains(it));
    if is_plain { word.into_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_command_has_the_flags_of_start_and_the_number_of_processes() {
        let line = |words: &[&str], command: usize| {
            let words = Vec::from_iter(words.iter().map(OsString::from));
            start_command(&words, &words[words.len() - command..], None)
        };
        assert_eq!(line(&["node", "a.js"], 2), "starling start --workers 2 -- node a.js");
        assert_eq!(
            line(&["--reload", "--workers=3", "--replay", "it's new", "--", "uvicorn", "--reload"], 2),
            r"starling start --workers=3 --replay 'it'\''s new' -- uvicorn --reload"
        );
    }
}
