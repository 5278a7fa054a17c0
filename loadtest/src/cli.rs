//! The `loadtest` command and its subcommands.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::coordinator::find::FindArgs;
use crate::report::compare::CompareArgs;
use crate::settings::args::{Outputs, RunArgs};
use crate::trial;
use crate::worker::remote::WorkerArgs;

/// Load-tests a Socket.IO server with open-loop load, latency measured from the intended send time, and every message
/// accounted for.
#[derive(Debug, Parser)]
#[command(version, about)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a preset or a scenario file against one or more servers and report.
    Run(Box<RunArgs>),
    /// Run the journey of a scenario file with one group, and print each step.
    Try(Box<RunArgs>),
    /// Validate a scenario and print its schedule, without connecting.
    Plan(Box<RunArgs>),
    /// Find the highest publish rate, or number of users of a journey, that meets every expectation, and the bottleneck.
    Find(Box<FindArgs>),
    /// Compare the JSON reports of two runs, separating real changes from noise.
    Compare(CompareArgs),
    /// Convert a JSON report to HTML, Markdown, CSV or a latency histogram.
    Report {
        /// A report that `run --json` wrote.
        file: PathBuf,
        #[command(flatten)]
        outputs: Outputs,
    },
    /// List the presets, or print one as a starting point for a scenario file.
    Scenario {
        /// The preset to print.
        name: Option<String>,
    },
    /// Print the JSON Schema of the reports.
    Schema,
    /// Check that clients joining a busy room receive history and then live messages without gaps or duplicates.
    Joins(trial::joins::JoinsArgs),
    /// Measure how members that stop reading affect server memory and the latency of other members.
    Stalled(trial::stalled::StalledArgs),
    /// Measure the server memory used by disconnected sessions that await recovery.
    Waiting(trial::waiting::WaitingArgs),
    /// Publish at ten times the server's capacity; measure refusals, memory and recovery time.
    Overload(trial::overload::OverloadArgs),
    /// Generate load on this machine for a `run` on another machine.
    Worker(WorkerArgs),
}
