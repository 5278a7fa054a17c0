//! The command line. What it means once everything in it has been checked is in `settings`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::compare::CompareArgs;
use crate::find::FindArgs;
use crate::remote::WorkerArgs;
use crate::scenario::Load;
use crate::{exporter, trial};

/// More source addresses than this are a typing error.
const SOURCES_MAX: u32 = 1024;

/// Measures a Socket.IO server honestly: open-loop load, latency from the intended send time, every message accounted for.
#[derive(Debug, Parser)]
#[command(version, about)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a preset or a scenario file against one or more servers and report.
    Run(Box<RunArgs>),
    /// Say what `run` would do, and whether it can, without connecting anywhere.
    Plan(Box<RunArgs>),
    /// Find the highest rate at which every expectation holds, and what limits it.
    Find(Box<FindArgs>),
    /// Compare the JSON reports of two runs: what changed, and what is only noise.
    Compare(CompareArgs),
    /// Write the page, the table or the series of a JSON report.
    Report {
        /// A report that `run --json` wrote.
        file: PathBuf,
        #[command(flatten)]
        outputs: Outputs,
    },
    /// List the presets, or print one as a file to begin your own with.
    Scenario {
        /// Its name.
        name: Option<String>,
    },
    /// Print the JSON Schema of the reports.
    Schema,
    /// Join a room while it is published to: everybody sees history and then live, without gap or repeat.
    Joins(trial::JoinsArgs),
    /// Let most members of a room stop reading: what it costs the server and the others.
    Stalled(trial::StalledArgs),
    /// Cut thousands of clients off that may come back to their sessions: what waiting for them costs the server.
    Waiting(trial::WaitingArgs),
    /// Publish ten times what the server takes: what it refuses, what memory it needs, when it is itself again.
    Overload(trial::OverloadArgs),
    /// Lend this machine to a `run` on another one.
    Worker(WorkerArgs),
}

/// Everything `run` can be told.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunArgs {
    /// A preset (see `loadtest scenario`) or a scenario file.
    #[arg(value_name = "PRESET|FILE")]
    pub(crate) scenario: String,
    /// A server, such as http://127.0.0.1:3000; several share members and publishers, and so do all addresses of a name.
    #[arg(long = "target", value_name = "URL", required = true)]
    pub(crate) targets: Vec<String>,
    #[command(flatten)]
    pub(crate) load: Load,
    /// Generator processes. Default: as few as the limit of open files allows.
    #[arg(long, value_name = "N", help_heading = "Generator")]
    pub(crate) procs: Option<u32>,
    /// Workers on other machines instead of processes here, such as 10.0.0.5:7070,10.0.0.6:7070; each runs `loadtest worker
    /// --listen` with the same key. An address may stand there several times.
    #[arg(long, value_name = "ADDRS", value_delimiter = ',', requires = "worker_key_file", help_heading = "Generator")]
    pub(crate) workers: Vec<SocketAddr>,
    /// The file with the key of the workers.
    #[arg(long, value_name = "FILE", help_heading = "Generator")]
    pub(crate) worker_key_file: Option<PathBuf>,
    /// Local addresses to connect from: a list, or ranges such as 127.0.0.2-9.
    #[arg(long, value_name = "ADDRS", value_parser = parse_sources, help_heading = "Generator")]
    pub(crate) source_ips: Option<Sources>,
    /// Allow targets that are not this machine.
    #[arg(long, help_heading = "Generator")]
    pub(crate) allow_remote: bool,
    /// An admin address such as http://127.0.0.1:3001 whose /metrics are read every second; repeatable. Default: the port
    /// behind each target's, where a Starling answers.
    #[arg(long = "admin", value_name = "URL", help_heading = "Servers")]
    pub(crate) admins: Vec<String>,
    /// A server process on this machine whose CPU and memory are read; repeatable.
    #[arg(long = "server-pid", value_name = "PID", help_heading = "Servers")]
    pub(crate) server_pids: Vec<i32>,
    /// Every line that is appended to this file during the run becomes a marker in the report.
    #[arg(long, value_name = "FILE", help_heading = "Servers")]
    pub(crate) marks: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
    /// One line a second instead of the live view.
    #[arg(long, help_heading = "Output")]
    pub(crate) plain: bool,
    /// Tell the last second to Prometheus at this address while the run goes on: 127.0.0.1:9100, or :9100 for everybody.
    #[arg(long, value_name = "ADDR", value_parser = exporter::parse_address, help_heading = "Output")]
    pub(crate) prometheus: Option<SocketAddr>,
}

/// Files to write.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Outputs {
    /// Write everything as JSON to this file; `-` is stdout (the text report then goes to stderr).
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) json: Option<PathBuf>,
    /// Write a page with plots: one file that needs nothing else.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) html: Option<PathBuf>,
    /// Write one line for every second.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) csv: Option<PathBuf>,
    /// Write a Markdown table, for a pull request.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) md: Option<PathBuf>,
    /// Write the latencies of the last step as HdrHistogram's plotter reads them, in milliseconds.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) hgrm: Option<PathBuf>,
}

/// Source addresses, as a type of their own so that one option gives many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sources(pub(crate) Vec<IpAddr>);

fn parse_sources(text: &str) -> Result<Sources, String> {
    let mut sources = Vec::new();
    for piece in text.split(',').map(str::trim) {
        let (first, last) = piece.split_once('-').unwrap_or((piece, piece));
        if let Some((first, last)) = range(first, last) {
            let (first, last) = (u32::from(first), u32::from(last));
            if last < first || last - first >= SOURCES_MAX {
                return Err(format!("`{piece}` is no range of 1 to {SOURCES_MAX} addresses"));
            }
            sources.extend((first..=last).map(|address| IpAddr::V4(address.into())));
        } else {
            sources.push(piece.parse().map_err(|_| format!("`{piece}` is not an address"))?);
        }
    }
    Ok(Sources(sources))
}

/// Of the last address the last number is enough.
fn range(first: &str, last: &str) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let first: Ipv4Addr = first.parse().ok()?;
    let [a, b, c, _] = first.octets();
    Some((first, last.parse().map(|d| Ipv4Addr::new(a, b, c, d)).or_else(|_| last.parse()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_addresses_are_lists_and_ranges() {
        let addresses = |text| parse_sources(text).map(|sources| sources.0.len());
        assert_eq!(addresses("127.0.0.2"), Ok(1));
        assert_eq!(addresses("127.0.0.2-127.0.0.9"), Ok(8));
        assert_eq!(parse_sources("127.0.0.2-50"), parse_sources("127.0.0.2-127.0.0.50"));
        assert_eq!(addresses("127.0.0.2-127.0.0.3, 127.0.0.9, ::1"), Ok(4));
        for bad in ["", "127.0.0.2-256", "127.0.0.9-127.0.0.2", "0.0.0.0-255.255.255.255", "here"] {
            assert!(addresses(bad).is_err(), "{bad}");
        }
    }
}
