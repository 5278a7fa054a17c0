//! `cargo xtask fuzz`: fuzzes every decoder of untrusted input, one target after another.
//!
//! Invariants: the tree is not modified: the corpus and crash artifacts go to `target/fuzz`, and the seeds are only
//! read. A crash, a hang of two seconds and an allocation beyond the limits each fail the target, and the other targets
//! still run.

use crate::{clock, counts::Count, run};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of cargo-fuzz that is installed if it is missing.
const CARGO_FUZZ: &str = "0.13.2";
/// The folder of the fuzz targets, relative to the repository root.
const FOLDER: &str = "fuzz";
/// The memory and time limits for one input.
const LIMITS: [&str; 3] = ["-rss_limit_mb=256", "-malloc_limit_mb=64", "-timeout=2"];

#[derive(Args)]
pub(crate) struct Options {
    /// Seconds for each target.
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// Run only this target [default: all].
    target: Option<String>,
}

/// The result of fuzzing one target.
struct Outcome {
    target: String,
    /// The number of inputs tried; `None` if the fuzzer died without printing statistics.
    executions: Option<u64>,
    per_second: Option<u64>,
    /// The edges that the corpus covers, and the total. The total includes linked code that is never called, so only
    /// changes in coverage are meaningful.
    edges: Option<(u64, u64)>,
    crashed: bool,
}

/// Builds and runs the fuzz targets. Returns true if none crashed.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let all = targets(&run::root().join(FOLDER).join("fuzz_targets"))?;
    let chosen = choose(all, options.target.as_deref())?;
    installed()?;
    let start = clock::now();
    run::check(&mut cargo_fuzz("build"))?;
    let mut outcomes = Vec::new();
    for target in chosen {
        println!("\n=== fuzz {target}: {} s", options.seconds);
        outcomes.push(fuzz(target, options.seconds)?);
    }
    println!("\nfuzzing took {:.0} s with the build", start.elapsed().as_secs_f64());
    outcomes.iter().for_each(|outcome| println!("{}", line(outcome)));
    let crashes = outcomes.iter().filter(|outcome| outcome.crashed).count();
    println!("{} passed, {crashes} failed", outcomes.len() - crashes);
    Ok(crashes == 0)
}

/// Checks that the fuzz targets compile, reusing the dependencies that the `clippy` step has checked.
///
/// `RUSTFLAGS` would apply to every dependency, so a wrapper sets `--cfg fuzzing` for the workspace's crates alone.
/// `--workspace` and one example give the dependencies the same features as in that step.
pub(crate) fn compiles() -> Result<Count> {
    let folder = run::root().join(FOLDER);
    let mut cargo = run::cargo(&["check", "--locked", "--workspace", "--example", "chat"]);
    cargo.args(["--features", "starling-fuzz/targets"]).env("RUSTC_WORKSPACE_WRAPPER", folder.join("rustc.sh"));
    run::check(cargo.args(targets(&folder.join("fuzz_targets"))?.iter().map(|target| format!("--bin={target}"))))?;
    Ok(Count::ONE)
}

/// The names of the targets, taken from the files in their folder.
fn targets(folder: &Path) -> Result<Vec<String>> {
    let name = |file: &PathBuf| Some(file.file_name()?.to_str()?.strip_suffix(".rs")?.to_owned());
    Ok(run::list(folder)?.iter().filter_map(name).collect())
}

fn choose(all: Vec<String>, only: Option<&str>) -> Result<Vec<String>> {
    match only {
        None => Ok(all),
        Some(name) if all.iter().any(|target| target == name) => Ok(vec![name.to_owned()]),
        Some(name) => bail!("no target is called `{name}`; there are {}", all.join(", ")),
    }
}

fn installed() -> Result<()> {
    if run::which(&["cargo-fuzz"]).is_some() {
        return Ok(());
    }
    println!("installing cargo-fuzz {CARGO_FUZZ} (once)");
    run::check(&mut run::cargo(&["install", "--locked", "cargo-fuzz", "--version", CARGO_FUZZ]))
}

/// A `cargo fuzz` command without a sanitizer, which avoids the nightly compiler. There is no unsafe code, and
/// libFuzzer's own limits detect excessive memory use.
fn cargo_fuzz(verb: &str) -> Command {
    let mut cargo = run::cargo(&["fuzz", verb, "--sanitizer", "none", "--fuzz-dir", FOLDER]);
    cargo.args(["--features", "libfuzzer", "--target-dir"]).arg(output());
    // The workspace's release profile has LTO, which slows the build of every target.
    cargo.env("CARGO_PROFILE_RELEASE_LTO", "false");
    cargo
}

fn output() -> PathBuf {
    run::target().join("fuzz")
}

fn fuzz(target: String, seconds: u32) -> Result<Outcome> {
    let corpus = output().join("corpus").join(&target);
    let artifacts = output().join("artifacts");
    for folder in [&corpus, &artifacts] {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let folder = run::root().join(FOLDER);
    let seeds = folder.join("seeds").join(&target);
    let mut fuzzer = cargo_fuzz("run");
    // Pass the corpus before the seeds: libFuzzer writes new inputs to the first folder.
    fuzzer.arg(&target).args([&corpus, &seeds]).arg("--").args(LIMITS);
    fuzzer.arg(format!("-dict={}", folder.join("dictionaries").join(&target).with_extension("dict").display()));
    fuzzer.arg(format!("-artifact_prefix={}/{target}-", artifacts.display()));
    fuzzer.arg(format!("-max_total_time={seconds}")).args(["-print_final_stats=1", "-verbosity=0"]);
    let finished = run::tee(&mut fuzzer)?;
    let (executions, per_second) =
        (statistic(&finished.output, "number_of_executed_units"), statistic(&finished.output, "average_exec_per_sec"));
    if finished.success && executions.is_none() {
        bail!("the fuzzer of `{target}` exited without printing statistics");
    }
    let edges = if finished.success { coverage(&target, &corpus, &seeds)? } else { None };
    Ok(Outcome { target, executions, per_second, edges, crashed: !finished.success })
}

/// Measures the coverage of the corpus by replaying it without fuzzing.
fn coverage(target: &str, corpus: &Path, seeds: &Path) -> Result<Option<(u64, u64)>> {
    let mut fuzzer = cargo_fuzz("run");
    fuzzer.arg(target).args([corpus, seeds]).args(["--", "-runs=0"]).args(LIMITS);
    let finished = fuzzer.output().context("cannot start the fuzzer")?;
    Ok(edges(&String::from_utf8_lossy(&finished.stderr)))
}

/// Parses the covered edges from the last `cov: 344`, and the total from `(1149 inline 8-bit counters)`.
fn edges(output: &str) -> Option<(u64, u64)> {
    let number = |after: &str| {
        let rest = output.rsplit_once(after)?.1.trim_start();
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    };
    Some((number(" cov:")?, number("modules   (")?))
}

/// The value in the last line of the form `stat::NAME: 123`.
fn statistic(output: &str, name: &str) -> Option<u64> {
    let mut values = output.lines().rev().filter_map(|line| line.strip_prefix("stat::")?.strip_prefix(name));
    values.find_map(|rest| rest.strip_prefix(':')?.trim().parse().ok())
}

fn line(outcome: &Outcome) -> String {
    let number = |value: Option<u64>| value.map_or_else(|| "?".to_owned(), |value| value.to_string());
    let (executions, per_second) = (number(outcome.executions), number(outcome.per_second));
    let end = if outcome.crashed { "CRASHED, the input is named above" } else { "no crash" };
    let edges = outcome.edges.map_or_else(|| "?".to_owned(), |(reached, all)| format!("{reached} of {all}"));
    format!("{:<16} {executions:>11} executions {per_second:>8}/s {edges:>14} edges  {end}", outcome.target)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "stat::number_of_executed_units: 4899230\nstat::average_exec_per_sec:     544358\n";

    #[test]
    fn statistics_are_read_from_the_fuzzer_output() {
        assert_eq!(statistic(OUTPUT, "number_of_executed_units"), Some(4_899_230));
        assert_eq!(statistic(OUTPUT, "average_exec_per_sec"), Some(544_358));
        assert_eq!(statistic(OUTPUT, "average_exec"), None);
        assert_eq!(statistic("panicked", "number_of_executed_units"), None);
    }

    #[test]
    fn coverage_is_read_from_the_fuzzer_output() {
        let output = "INFO: Loaded 1 modules   (1149 inline 8-bit counters): 1149 [0x5, 0x6),\n\
            #3\tINITED cov: 17 ft: 20\n#370\tDONE   cov: 344 ft: 1276 corp: 366/27Kb\n";
        assert_eq!(edges(output), Some((344, 1149)));
        assert_eq!(edges("killed"), None);
    }

    #[test]
    fn a_target_that_does_not_exist_is_refused_by_name() {
        let all = || vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(choose(all(), None).unwrap(), all());
        assert_eq!(choose(all(), Some("b")).unwrap(), ["b"]);
        assert_eq!(choose(all(), Some("c")).unwrap_err().to_string(), "no target is called `c`; there are a, b");
    }

    #[test]
    fn every_target_has_seeds_and_a_dictionary_and_is_in_the_manifest() {
        let folder = run::root().join(FOLDER);
        let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).unwrap();
        let targets = targets(&folder.join("fuzz_targets")).unwrap();
        assert!(targets.len() >= 19, "{targets:?}");
        for target in targets {
            assert!(folder.join(format!("dictionaries/{target}.dict")).is_file(), "{target}");
            assert!(std::fs::read_dir(folder.join("seeds").join(&target)).unwrap().count() > 0, "{target}");
            assert!(manifest.contains(&format!("name = \"{target}\"")), "{target}");
        }
    }

    #[test]
    fn a_crash_is_reported_in_the_line_of_its_target() {
        let outcome = Outcome { target: "sid".into(), executions: None, per_second: None, edges: None, crashed: true };
        assert!(line(&outcome).contains("? executions") && line(&outcome).contains("CRASHED"));
    }
}
