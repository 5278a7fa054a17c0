//! Model checker for the replication protocol of one slot: `cargo xtask model`.
//!
//! The exit code is 0 only if every invariant held in every visited state, every goal was reached and every injected
//! bug was found.

mod bounds;
mod bugs;
mod clock;
mod describe;
mod faults;
mod invariants;
mod merge;
mod report;
mod ring;
mod rules;
mod search;
mod state;

use std::process::ExitCode;

use clap::Parser;

/// Exhaustively checks the replication protocol of one slot.
#[derive(Parser)]
#[command(name = "model")]
struct Options {
    /// Time limit of each search, in seconds.
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// State limit of each search, in millions; ten million states need about 3 GB.
    #[arg(long, default_value_t = 20)]
    millions: usize,
    /// Check only the merge after a partition and skip the term model.
    #[arg(long)]
    heal: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let good = report::run(report::budget(options.millions, options.seconds), options.heal);
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
