//! `starling doctor`: checks whether this machine can run the configured node, and suggests fixes.
//!
//! Invariants:
//! - Nothing is changed. Ports are released again, the store is opened as a copy, and probe files are removed.
//! - `fail` means that the node cannot start or work, and `warn` that it will have trouble later. Both come with a
//!   remedy.
//! - A running node is not disturbed. Its hold on the ports and the data directory is not reported as a problem.
//! - In a node's container, a call without flags checks the configuration that the node was started with.
//!   Elsewhere it checks the instances of the folder, if any run.

mod instance;
mod machine;
mod network;
mod storage;

use std::ffi::OsString;

use clap::Parser as _;
use serde_json::json;

use super::{Cli, Command, DoctorArgs, Exit, ServeArgs, print_line, sources, target};
use crate::{config::Problem, platform};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Ok,
    Warn,
    Fail,
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            State::Ok => "ok",
            State::Warn => "warn",
            State::Fail => "fail",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug)]
struct Finding {
    /// The subject of the check, in one or two words.
    about: &'static str,
    state: State,
    found: String,
    /// The suggested fix; empty if the check passed.
    remedy: String,
}

impl Finding {
    fn ok(about: &'static str, found: impl Into<String>) -> Finding {
        Finding { about, state: State::Ok, found: found.into(), remedy: String::new() }
    }

    fn warn(about: &'static str, found: impl Into<String>, to_do: impl Into<String>) -> Finding {
        Finding { about, state: State::Warn, found: found.into(), remedy: to_do.into() }
    }

    fn fail(about: &'static str, found: impl Into<String>, to_do: impl Into<String>) -> Finding {
        Finding { about, state: State::Fail, found: found.into(), remedy: to_do.into() }
    }
}

pub(super) fn run(arguments: &DoctorArgs, overrides: &str) -> Exit {
    let has_flags = arguments.serve != ServeArgs::default();
    let node = if has_flags { None } else { platform::container_arguments().and_then(serve_flags) };
    let running = if has_flags || node.is_some() { Vec::new() } else { target::all_in_folder() };
    let flags = node.as_ref().unwrap_or(&arguments.serve);
    let mut findings = if !running.is_empty() {
        instance::examine_running(running)
    } else if node.is_none() && sources::gather(flags).variable("STARLING_CLUSTER").is_some() {
        instance::examine_planned(flags, overrides).unwrap_or_else(|problems| configuration(&problems))
    } else {
        examine(flags, overrides)
    };
    if node.is_some() {
        findings.insert(0, Finding::ok("flags", "those of the node that runs in this container"));
    }
    let fails = findings.iter().any(|finding| finding.state == State::Fail);
    if arguments.json {
        let rows: Vec<_> = findings.iter().map(to_json).collect();
        print_line(json!({ "good": !fails, "findings": rows }));
    } else {
        findings.iter().map(line).for_each(print_line);
    }
    if fails { Exit::Failed } else { Exit::Ok }
}

/// The flags in a command line of this program; `None` if it does not start a node.
fn serve_flags(command_line: Vec<OsString>) -> Option<ServeArgs> {
    let Cli { command, serve } = Cli::try_parse_from(command_line).ok()?;
    let Command::Serve(flags) = command.unwrap_or(Command::Serve(serve)) else { return None };
    Some(flags)
}

fn examine(arguments: &ServeArgs, overrides: &str) -> Vec<Finding> {
    let config = match sources::load(arguments, overrides) {
        Ok(config) => config,
        Err(problems) => return configuration(&problems),
    };
    let mut findings = configuration(&config.warnings);
    let running = network::is_running(&config);
    findings.extend(network::ports(&config, running));
    findings.extend(config.certificate_files().filter_map(|(cert, key)| network::certificate(cert, key)));
    findings.extend(network::seeds(&config));
    findings.extend(network::redis(&config));
    findings.extend(storage::directory(&config));
    findings.extend(machine::descriptors(&config, &config.origins, running));
    findings.extend(machine::kernel(config.is_clustered()));
    findings.push(machine::clock(Some(&config.store.dir)));
    findings.extend(machine::resources(&config, platform::resource_limits(), platform::total_memory()));
    findings
}

fn configuration(problems: &[Problem]) -> Vec<Finding> {
    const ABOUT: &str = "configuration";
    if problems.is_empty() {
        return vec![Finding::ok(ABOUT, "it is good")];
    }
    let finding = |problem: &Problem| {
        let (found, to_do) = (Problem { hint: None, ..problem.clone() }.to_string(), problem.hint.clone());
        let to_do = to_do.unwrap_or_else(|| "correct it; starling config env lists every key".to_owned());
        if problem.code.is_warning() { Finding::warn(ABOUT, found, to_do) } else { Finding::fail(ABOUT, found, to_do) }
    };
    problems.iter().map(finding).collect()
}

fn line(finding: &Finding) -> String {
    let Finding { about, state, found, remedy: to_do } = finding;
    let to_do = if to_do.is_empty() { String::new() } else { format!("\n      {:<15}  -> {to_do}", "") };
    // File and host names are external input. A line break in one would forge a second finding.
    let found: String = found.chars().filter(|c| !c.is_control()).collect();
    format!("{:<4}  {about:<15}  {found}{to_do}", state.as_str())
}

fn to_json(finding: &Finding) -> serde_json::Value {
    let Finding { about, state, found, remedy: to_do } = finding;
    json!({ "about": about, "state": state.as_str(), "found": found, "to_do": to_do })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_taken_only_from_a_command_line_that_starts_a_node() {
        let file = |line: &str| serve_flags(line.split(' ').map(OsString::from).collect()).map(|flags| flags.config);
        assert_eq!(file("/starling serve --config a.toml"), Some(Some("a.toml".into())));
        assert_eq!(file("/starling --config a.toml"), Some(Some("a.toml".into())));
        assert_eq!(file("/starling doctor --config a.toml"), None);
    }
}
