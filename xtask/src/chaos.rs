//! `cargo xtask chaos`: builds and runs the `chaos` crate, which injects faults into real node processes.
//!
//! Invariant: `dist` binaries are the default, because the pauses of a debug build are not representative. The previous
//! release, from which upgrade scenarios start, is always a debug build.

pub(crate) mod workers;

use crate::{binaries, counts::Count, install, released, run};
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use std::path::PathBuf;
use std::process::Command;

#[derive(Args)]
pub(crate) struct Options {
    /// Test this server instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Use debug builds.
    #[arg(long)]
    debug: bool,
    /// The directory for data, logs and records [default: under `chaos` in the target directory].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// `form`, `kill`, `stop`, `cut`, `loss`, `scale`, `roll`, `sessions`, `operations`, `upgrade` or `workers`, and
    /// its options: see `chaos kill --help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
    chaos: Vec<String>,
}

/// Builds and runs the scenario. Returns true if every guarantee held.
pub(crate) fn command(options: &Options) -> Result<bool> {
    install::npm()?;
    if let Some(("workers", arguments)) = options.chaos.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        return workers::command(options, arguments);
    }
    if requests_help(&options.chaos) {
        // The help needs no server, whose optimized build takes many minutes.
        return Ok(run::command(build(true)?).args(&options.chaos).status().context("cannot start chaos")?.success());
    }
    if options.binary.is_some() {
        build(options.debug)?;
    } else if options.debug {
        binaries::build()?;
    } else {
        run::check(&mut run::cargo(&["build", "--profile=dist", "--locked", "-p", "node", "-p", "chaos", "--bins"]))?;
    }
    let built = run::target().join(if options.debug { "debug" } else { "dist" });
    let binary = options.binary.clone().unwrap_or_else(|| built.join("starling"));
    let dir = options.dir.clone().unwrap_or_else(|| folder_of(&options.chaos[0]));
    let mut chaos = run::command(built.join("chaos"));
    chaos.args(&options.chaos).arg("--binary").arg(binary.canonicalize()?).arg("--dir").arg(dir);
    if needs_released(&options.chaos) {
        chaos.arg("--from").arg(released::server()?);
    }
    let ended = chaos.env("STARLING_E2E", install::tests()).status().context("cannot start chaos")?;
    if ended.code() == Some(run::EXIT_SKIPPED) {
        std::process::exit(run::EXIT_SKIPPED);
    }
    Ok(ended.success())
}

/// The default output folder of a scenario. Each scenario has its own, because a run empties its folder, and the
/// records of other scenarios that have failed must survive.
fn folder_of(scenario: &str) -> PathBuf {
    run::target().join("chaos").join(scenario)
}

/// Builds only the `chaos` program, and returns its path.
pub(crate) fn build(debug: bool) -> Result<PathBuf> {
    let (profile, output) = if debug { ("dev", "debug") } else { ("dist", "dist") };
    run::check(&mut run::cargo(&["build", "--profile", profile, "--locked", "--workspace", "--bin", "chaos"]))?;
    Ok(run::target().join(output).join("chaos"))
}

fn requests_help(arguments: &[String]) -> bool {
    has(arguments, "--help") || has(arguments, "-h")
}

/// Whether these arguments run an upgrade and name no binary to start from.
fn needs_released(arguments: &[String]) -> bool {
    arguments.first().is_some_and(|trial| trial == "upgrade") && !has(arguments, "--from")
}

/// Whether this word is among the arguments, also on one side of an `=`.
fn has(arguments: &[String], word: &str) -> bool {
    arguments.iter().any(|argument| argument.split('=').any(|part| part == word))
}

/// Runs scenarios of `cargo xtask test`, each with its arguments. Each round counts as one test.
pub(crate) fn short(scenarios: &[(&str, &str)]) -> Result<Count> {
    install::npm()?;
    binaries::build()?;
    let mut sum = Count::default();
    for (kind, arguments) in scenarios {
        let mut chaos = run::command(binaries::folder().join("chaos"));
        chaos.arg(kind).args(arguments.split(' ')).arg("--binary").arg(binaries::folder().join("starling"));
        chaos.arg("--dir").arg(folder_of(kind)).env("STARLING_E2E", install::tests());
        sum += count_rounds(&mut chaos, kind)?;
    }
    Ok(sum)
}

/// The scenario that CI runs: the owner of a room is killed under load.
pub(crate) const ONE_KILL: (&str, &str) = ("kill", "--rounds 1 --copies 2 --pause-max 6000 --rate 150");

/// The arguments of the short scenarios. The time limits are relaxed for debug builds on a busy machine. The kill
/// scenario is skipped unless the nodes replicate.
pub(crate) const SHORT: [(&str, &str); 7] = [
    ("form", "--three-max 6000 --five-max 10000"),
    ("kill", "--rounds 3 --copies 2 --pause-max 6000 --rate 150"),
    ("scale", "--pause-max 6000 --rate 100"),
    // The rolling restart needs enough clients for the peak reconnect rate to be close to the mean. If all clients
    // reconnected at once, the peak would be four times the mean.
    (
        "roll",
        "--rooms 10 --rooms-per-subscriber 1 --crowd 40 --sessions 20 --rate 100 --window 4000 --outage-max 6000 \
         --haste-max 2.5",
    ),
    ("sessions", "--rounds 1 --clients 60 --rooms 10 --official 0 --back-max 6000"),
    // Every single operation. The rolling restart comes while there are three nodes instead of five, which keeps it
    // short.
    (
        "operations",
        "--history 2MB --rooms 20 --patience 60 \
         --kinds restart,crash,full-stop,new-disk,rolling-restart,full-stop-grow,scale-down,scale-up",
    ),
    ("operations", "--history 2MB --rooms 20 --kinds double-crash,full-disk,flip-index,delete"),
];

fn count_rounds(chaos: &mut Command, kind: &str) -> Result<Count> {
    let finished = run::tee(chaos)?;
    if finished.output.lines().any(|line| line.starts_with("SKIPPED: ")) {
        return Ok(Count::default());
    }
    let count = counted(&finished.output)?;
    ensure!(finished.success || count.failed > 0, "chaos {kind} did not finish");
    Ok(count)
}

/// The sum of all lines `N rounds, N clean`.
fn counted(output: &str) -> Result<Count> {
    let line = |line: &str| {
        let (rounds, clean) = line.strip_suffix(" clean")?.split_once(" rounds, ")?;
        let (rounds, clean): (u64, u64) = (rounds.parse().ok()?, clean.parse().ok()?);
        Some(Count::of(clean, rounds.saturating_sub(clean)))
    };
    let mut sum = None::<Count>;
    for count in output.lines().filter_map(line) {
        *sum.get_or_insert_default() += count;
    }
    sum.context("chaos printed no round count")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_version_is_built_only_for_an_upgrade_without_from() {
        let needs = |line: &str| needs_released(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(needs("upgrade --history 2MB"));
        for line in ["upgrade --from old", "upgrade --from=old", "operations"] {
            assert!(!needs(line), "{line}");
        }
    }

    #[test]
    fn both_flags_for_help_are_recognized() {
        let requests = |line: &str| requests_help(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(requests("upgrade --help"));
        assert!(requests("kill -h"));
        assert!(!requests("upgrade --history 2MB"));
    }

    #[test]
    fn rounds_that_are_not_clean_are_failures() {
        let count =
            counted("round 1 clean: no fault\n2 rounds, 2 clean\nround 1 NOT CLEAN\n3 rounds, 1 clean\n").unwrap();
        assert_eq!(count, Count::of(3, 2));
        assert!(counted("chaos: the cluster does not form\n").is_err());
    }
}
