//! `cargo xtask trial joins`, `stalled`, `waiting` and `overload`: tests of guarantees that a steady load does not
//! exercise.
//!
//! Each runs the `loadtest` subcommand of the same name for several rounds. This file builds the binaries, pins server
//! and generator to one core each, and prints each result with its range, the machine, the commit and the command.
//!
//! Invariants: release builds are used; every round has a new server; the last line counts the rounds that passed.

use crate::run;
use crate::server::Server;
use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;

const SERVER_CORE: &str = "0";
const GENERATOR_CORE: &str = "1";

/// The printed results of `loadtest joins`: a label and a JSON pointer into its report.
pub(crate) const JOINS: [(&str, &str); 5] = [
    ("clients that saw everything", "/whole"),
    ("messages a second", "/acked_per_second"),
    ("join p50 ms", "/join/p50_ms"),
    ("join p99 ms", "/join/p99_ms"),
    ("join max ms", "/join/max_ms"),
];
/// The printed results of `loadtest stalled`.
pub(crate) const STALLED: [(&str, &str); 8] = [
    ("stalled members still connected", "/kept"),
    ("MiB before", "/before_mib"),
    ("MiB at most", "/peak_mib"),
    ("MiB in the kernel at most", "/kernel_mib"),
    ("others p50 ms, all reading", "/reading/p50_ms"),
    ("others p50 ms, members stalled", "/stalled/p50_ms"),
    ("others p99 ms, all reading", "/reading/p99_ms"),
    ("others p99 ms, members stalled", "/stalled/p99_ms"),
];

/// The printed results of `loadtest waiting`.
pub(crate) const WAITING: [(&str, &str); 6] = [
    ("sessions recovered", "/back"),
    ("MiB before", "/before_mib"),
    ("MiB with all waiting", "/after_mib"),
    ("KiB for each", "/kib_each"),
    ("recovery p50 ms", "/returned/p50_ms"),
    ("recovery p99 ms", "/returned/p99_ms"),
];

/// The printed results of `loadtest overload`.
pub(crate) const OVERLOAD: [(&str, &str); 9] = [
    ("capacity, messages a second", "/capacity"),
    ("offered in the overload", "/offered"),
    ("taken", "/taken"),
    ("refused, with a time to retry", "/refused"),
    ("other replies", "/strange"),
    ("held back", "/held_back"),
    ("clients disconnected", "/cut"),
    ("MiB at most", "/peak_mib"),
    ("seconds to recover", "/recovered_s"),
];
/// The server's `limits.memory_bytes` in the overload trial, which `loadtest overload` expects.
const MEMORY_LIMIT: &str = "512MiB";

/// Options common to the trials.
#[derive(Args)]
pub(crate) struct Options {
    /// Rounds, each with a fresh server.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Set the server's `limits.queue_bytes` and extend its lag and ping timeouts [default: the server's defaults].
    #[arg(long, value_name = "SIZE")]
    queue_bytes: Option<String>,
    /// Options for the trial, after `--`; see `loadtest joins --help`.
    #[arg(last = true)]
    load: Vec<String>,
}

/// Runs `loadtest TRIAL` and prints these of its results. Returns true if every round passed.
pub(crate) fn command(trial: &str, results: &[(&str, &str)], options: &Options) -> Result<bool> {
    if run::which(&["taskset"]).is_none() {
        bail!("`taskset` is needed to give server and generator a core each (Debian: util-linux)");
    }
    run::build_dist()?;
    let (mut reports, mut held) = (Vec::new(), 0);
    for _ in 0..options.rounds {
        let (report, holds) = round(trial, options)?;
        reports.push(report);
        held += u32::from(holds);
    }
    for (name, pointer) in results {
        println!("{name:<31} {}", spread(&reports, pointer));
    }
    println!("at commit {}, {}", run::commit()?, run::machine()?);
    let queue = options.queue_bytes.iter().map(|bytes| format!(" --queue-bytes {bytes}")).collect::<String>();
    let load = if options.load.is_empty() { String::new() } else { format!(" -- {}", options.load.join(" ")) };
    println!("cargo xtask trial {trial} --rounds {}{queue}{load}", options.rounds);
    println!("{held} passed, {} failed", options.rounds - held);
    Ok(held == options.rounds)
}

/// Runs one round. Returns its report and whether it passed.
fn round(trial: &str, options: &Options) -> Result<(Value, bool)> {
    let data = run::target().join("trial");
    let with_long_timeouts = |bytes: &String| {
        vec![
            ("STARLING_LIMITS__QUEUE_BYTES", bytes.clone()),
            ("STARLING_LIMITS__LAG_TIMEOUT", "10m".to_owned()),
            ("STARLING_SOCKETIO__PING_TIMEOUT", "2m".to_owned()),
        ]
    };
    let mut settings = options.queue_bytes.as_ref().map_or_else(Vec::new, with_long_timeouts);
    if trial == "overload" {
        settings.push(("STARLING_LIMITS__MEMORY_BYTES", MEMORY_LIMIT.to_owned()));
    }
    let server = Server::starling(SERVER_CORE, settings, &data)?;
    let mut load = run::command("taskset");
    load.args(["-c", GENERATOR_CORE]).arg(run::dist_binaries().join("loadtest")).arg(trial);
    load.args(["--target", &server.address()]).args(&options.load);
    if trial != "joins" {
        load.args(["--server-pid", &server.pid()]);
    }
    let ended = run::tee(&mut load)?;
    let report =
        ended.output.lines().rev().find(|line| line.starts_with('{')).context("the trial printed no report")?;
    Ok((serde_json::from_str(report).context("cannot read the trial's report")?, ended.success))
}

/// Formats the median, minimum and maximum of one result over all reports.
fn spread(reports: &[Value], pointer: &str) -> String {
    let mut values: Vec<f64> = reports.iter().filter_map(|report| report.pointer(pointer)?.as_f64()).collect();
    values.sort_by(f64::total_cmp);
    match (values.first(), values.get(values.len() / 2), values.last()) {
        (Some(least), Some(middle), Some(most)) => format!("{middle:>10.2}  ({least:.2} to {most:.2})"),
        _ => "?".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_shown_with_its_range() {
        let reports: Vec<Value> = ["3", "1", "2.5"]
            .map(|value| serde_json::from_str(&format!(r#"{{"join":{{"p50_ms":{value}}}}}"#)).unwrap())
            .into();
        assert_eq!(spread(&reports, "/join/p50_ms").trim(), "2.50  (1.00 to 3.00)");
        assert_eq!(spread(&reports, "/nothing"), "?");
    }
}
