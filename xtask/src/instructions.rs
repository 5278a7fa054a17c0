//! `cargo xtask instructions`: counts the instructions of hot functions and compares them with a stored baseline.
//!
//! Valgrind does the counting, so machine load has no effect. Each case is a test that runs twice with different
//! numbers of calls; the difference excludes the startup cost. The ordinary, barely optimised test binaries are used,
//! so the counts detect added work but do not measure speed. `cargo xtask micro` times the same calls.
//!
//! Invariants: a count that rose by more than 10 % fails; the baseline records the toolchain and architecture for which
//! it is valid; only `--write` changes it.

use crate::counts::Count;
use crate::{install, run};
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The baseline file, relative to the root of the tree.
const FILE: &str = "xtask/instructions.toml";
/// The fraction by which an instruction count may exceed its baseline.
const TOLERANCE: f64 = 0.10;

/// A hot function whose instructions are counted.
struct Case {
    what: &'static str,
    /// The package that contains the test. `kind` is the kind of its test target.
    package: &'static str,
    kind: &'static str,
    test: &'static str,
    /// The number of calls, large enough that the variation of a single call is negligible.
    calls: u64,
}

const fn case(what: &'static str, package: &'static str, kind: &'static str, test: &'static str, calls: u64) -> Case {
    Case { what, package, kind, test, calls }
}

const CASES: [Case; 7] = [
    case("codec: frame to event", "protocol", "test", "a_frame_becomes_an_event", 300),
    case("codec: event to frame", "protocol", "test", "an_event_becomes_the_frame_that_all_members_get", 300),
    case("fan-out: one frame to 100 outboxes", "node", "lib", "benches::one_frame_goes_to_a_hundred_outboxes", 30),
    case("slot: stamp a message", "mesh", "lib", "counted::a_message_gets_its_place_in_a_slot", 300),
    case("mesh: write and read a frame", "mesh", "lib", "counted::a_frame_crosses_between_two_nodes", 300),
    case("mesh: ring of 10 nodes", "mesh", "lib", "counted::a_ring_of_ten_nodes_is_built", 5),
    case(
        "store: append and commit 100 records",
        "persistence",
        "lib",
        "counted::a_hundred_records_are_appended_and_committed",
        5,
    ),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Store the counts as the new baseline.
    #[arg(long)]
    write: bool,
    /// Only cases whose name contains this.
    #[arg(long, default_value = "")]
    only: String,
}

/// The stored instruction counts.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Baseline {
    /// The compiler version and the architecture for which the counts are valid.
    toolchain: String,
    /// Instructions per call, by case.
    instructions: BTreeMap<String, u64>,
}

/// The `instructions` step of `cargo xtask test`: checks every case against the baseline.
pub(crate) fn check() -> Result<Count> {
    let failed = count_regressions(&Options { write: false, only: String::new() })?;
    Ok(Count::of(CASES.len() as u64 - failed, failed))
}

/// `cargo xtask instructions`: returns true if no count rose by more than the tolerance.
pub(crate) fn command(options: &Options) -> Result<bool> {
    Ok(count_regressions(options)? == 0)
}

/// Counts the instructions of each case. Returns the number of counts that rose by more than the tolerance.
fn count_regressions(options: &Options) -> Result<u64> {
    install::valgrind()?;
    let cases: Vec<&Case> = CASES.iter().filter(|case| case.what.contains(&options.only)).collect();
    ensure!(!cases.is_empty(), "no case matches; the cases are: {}", CASES.map(|case| case.what).join(", "));
    let path = run::root().join(FILE);
    let mut known: Baseline = match std::fs::read_to_string(&path) {
        Ok(text) => toml::from_str(&text).with_context(|| format!("cannot parse {FILE}"))?,
        Err(_) => Baseline::default(),
    };
    let toolchain = toolchain()?;
    ensure!(
        known.toolchain == toolchain || options.write,
        "the baseline is for {}, but this is {toolchain}: record one with `cargo xtask instructions --write`",
        known.toolchain
    );
    let programs = build(&cases)?;
    let mut regressions = 0;
    for case in cases {
        let program = programs.get(&(case.package.to_owned(), case.kind.to_owned()));
        let now = count(case, program.with_context(|| format!("cargo built no tests of {}", case.package))?)?;
        let before = known.instructions.get(case.what).copied();
        let (verdict, good) = compare(before, now);
        println!("{:<38} {now:>10} {verdict}", case.what);
        regressions += u64::from(!good);
        if options.write {
            known.instructions.insert(case.what.to_owned(), now);
        }
    }
    if options.write {
        known.toolchain = toolchain;
        let head =
            "# Instructions of one call of the hot functions, written by `cargo xtask instructions --write`.\n\n";
        std::fs::write(&path, head.to_owned() + &toml::to_string(&known)?)?;
        println!("written to {FILE}");
        return Ok(0);
    }
    if regressions > 0 {
        println!("a count rose by more than 10 %: reduce it, or justify it and update the baseline with --write");
    }
    Ok(regressions)
}

/// Times every case with divan, in the tests called `timed`.
pub(crate) fn time() -> Result<bool> {
    let mut cargo = run::cargo(&["test", "--profile", "dist", "--locked", "--lib", "--test", "counted"]);
    let packages: BTreeSet<&str> = CASES.iter().map(|case| case.package).collect();
    cargo.args(packages.iter().flat_map(|package| ["--package", package]));
    run::check(cargo.args(["--", "--ignored", "--nocapture", "--exact", "timed", "benches::timed", "counted::timed"]))?;
    println!("commit {}, on {}", run::commit()?, run::machine()?);
    Ok(true)
}

/// Describes a count relative to its baseline, and returns whether it is within the tolerance.
fn compare(before: Option<u64>, now: u64) -> (String, bool) {
    let Some(before) = before else { return ("no baseline yet: store one with --write".to_owned(), true) };
    let change = now as f64 / before.max(1) as f64 - 1.0;
    let good = now as f64 <= before as f64 * (1.0 + TOLERANCE);
    (format!("{:+.1} % of {before}{}", change * 100.0, if good { "" } else { "  TOO MUCH" }), good)
}

/// Builds the test binaries and returns them by package and kind. For all cases it builds the whole workspace, which
/// reuses the test runner's build; otherwise only the needed packages.
fn build(cases: &[&Case]) -> Result<BTreeMap<(String, String), PathBuf>> {
    let mut cargo = run::cargo(&["test", "--locked", "--no-run", "--message-format", "json"]);
    if cases.len() == CASES.len() {
        cargo.arg("--workspace");
    } else {
        for case in cases {
            cargo.args(["--package", case.package]);
        }
    }
    let messages = run::output(&mut cargo)?;
    let programs = messages.lines().filter_map(|line| program(&serde_json::from_str(line).ok()?));
    // A package has several targets of kind `test`; the cases are in the one called `counted`.
    Ok(programs.filter(|((_, kind), path)| kind != "test" || path.to_string_lossy().contains("/counted-")).collect())
}

/// The test binary that a JSON message of cargo describes, with its package and kind.
fn program(message: &serde_json::Value) -> Option<((String, String), PathBuf)> {
    let executable = message["executable"].as_str()?;
    let manifest = PathBuf::from(message["manifest_path"].as_str()?);
    let package = manifest.parent()?.file_name()?.to_str()?.to_owned();
    let kind = message["target"]["kind"][0].as_str()?.to_owned();
    Some(((package, kind), executable.into()))
}

/// The instructions per call of a case.
fn count(case: &Case, program: &Path) -> Result<u64> {
    let (few, many) = (instructions(case, program, case.calls)?, instructions(case, program, 2 * case.calls)?);
    Ok(many.saturating_sub(few) / case.calls)
}

fn instructions(case: &Case, program: &Path, calls: u64) -> Result<u64> {
    let mut valgrind = run::command("valgrind");
    valgrind.args(["--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]).arg(program);
    valgrind.args(["--exact", case.test, "--test-threads=1"]).env("COUNTED_CALLS", calls.to_string());
    let output = valgrind.output().context("cannot start valgrind")?;
    let printed = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || !printed.contains("1 passed") {
        bail!("`{}` did not run:\n{printed}{}", case.test, String::from_utf8_lossy(&output.stderr));
    }
    total(&String::from_utf8_lossy(&output.stderr)).context("valgrind printed no instruction count")
}

/// Parses valgrind's summary line, such as `==123== I refs: 1,234,567`.
fn total(printed: &str) -> Option<u64> {
    let line = printed.lines().find(|line| line.contains("refs:"))?;
    line.rsplit(' ').next()?.replace(',', "").parse().ok()
}

/// The current compiler version and architecture.
fn toolchain() -> Result<String> {
    let version = run::output(run::command("rustc").arg("--version"))?;
    let number = version.split_whitespace().nth(1).context("rustc has no version")?;
    Ok(format!("rustc {number}, {}", std::env::consts::ARCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_percent_more_passes_and_anything_beyond_fails() {
        assert!(compare(Some(1000), 1100).1 && compare(Some(1000), 500).1);
        assert!(!compare(Some(1000), 1101).1);
    }

    #[test]
    fn the_count_is_read_from_what_valgrind_prints() {
        assert_eq!(total("==7== \n==7== I   refs:      1,234,567\n"), Some(1_234_567));
        assert_eq!(total("==7== Command: x\n"), None);
    }

    #[test]
    fn every_baseline_entry_belongs_to_a_case() {
        let text = std::fs::read_to_string(run::root().join(FILE)).unwrap();
        let baseline: Baseline = toml::from_str(&text).unwrap();
        for (what, count) in &baseline.instructions {
            assert!(*count > 0 && CASES.iter().any(|case| case.what == what), "{what}");
        }
    }
}
