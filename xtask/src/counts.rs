//! Parses the numbers of passed and failed tests from the output of each test runner.
//!
//! Invariant: a missing summary is an error. So is a run without tests, except for doc tests, which a workspace need
//! not have.

use crate::run::Finished;
use anyhow::{Context, Result, bail, ensure};
use std::ops::AddAssign;

/// The numbers of tests that passed and failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
}

impl Count {
    /// A single check that passed.
    pub(crate) const ONE: Count = Count::of(1, 0);

    /// A count with these numbers.
    pub(crate) const fn of(passed: u64, failed: u64) -> Count {
        Count { passed, failed }
    }

    /// This many passed, none failed.
    pub(crate) fn passed(passed: usize) -> Count {
        Count::of(passed as u64, 0)
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Count) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

/// Parses a test runner's counts. A runner that reports no failure but exits non-zero is an error.
pub(crate) fn counted(finished: &Finished, read: fn(&str) -> Result<Count>) -> Result<Count> {
    let count = read(&finished.output)?;
    if !finished.success && count.failed == 0 {
        bail!("the runner exited with an error after {} tests passed", count.passed);
    }
    Ok(count)
}

/// Parses `Summary [ 1.2s] 45 tests run: 44 passed (1 slow), 1 failed, 0 skipped`.
pub(crate) fn nextest(output: &str) -> Result<Count> {
    let line = output.lines().rev().find(|line| line.trim_start().starts_with("Summary ["));
    let (_, tail) = line.and_then(|line| line.split_once("run:")).context("nextest printed no summary")?;
    something_ran(tally(tail, &["failed", "timed"])?, "nextest")
}

/// The first lines that name a failed test or trial, and the start of the errors that Node.js reports. A run repeats
/// them at its end, because CI systems cut long logs.
pub(crate) fn failures(output: &str) -> impl Iterator<Item = &str> {
    const STARTS: [&str; 6] = ["FAIL", "ERROR:", "TIMEOUT [", "✖ ", "VIOLATION", "to repeat:"];
    let lines = output.lines().map(str::trim).filter(|line| !line.is_empty());
    let errors = lines.clone().skip_while(|line| *line != "✖ failing tests:").skip(1).take(12);
    lines.filter(|line| STARTS.iter().any(|start| line.starts_with(start))).take(10).chain(errors)
}

/// Parses the last line of `cargo xtask test`: `12 passed, 1 failed`.
pub(crate) fn xtask(output: &str) -> Option<Count> {
    let (passed, failed) = output.lines().next_back()?.strip_suffix(" failed")?.split_once(" passed, ")?;
    Some(Count::of(passed.parse().ok()?, failed.parse().ok()?))
}

/// Sums the lines `test result: ok. 3 passed; 0 failed; …` of all crates. The sum may be zero.
pub(crate) fn libtest(output: &str) -> Result<Count> {
    let (mut count, mut crates) = (Count::default(), 0);
    for line in output.lines().filter(|line| line.starts_with("test result:")) {
        crates += 1;
        let (_, tail) = line.split_once(". ").context("a `test result` line has no counts")?;
        for part in tail.split(';') {
            match part.trim().split_once(' ') {
                Some((n, "passed")) => count.passed += number(n)?,
                Some((n, "failed")) => count.failed += number(n)?,
                Some(_) | None => {}
            }
        }
    }
    ensure!(crates > 0, "no crate's doc tests were run");
    Ok(count)
}

/// Parses the summary of Node's test runner: `ℹ pass 12` and `ℹ fail 0`, or `# pass 12` in TAP format.
pub(crate) fn node(output: &str) -> Result<Count> {
    let value = |name: &str| -> Result<u64> {
        let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let summary = output.lines().rev().filter(|line| line.contains(['ℹ', '#']));
        let found = summary.map(words).find(|words| words.len() == 3 && words[1] == name);
        number(&found.with_context(|| format!("node printed no `{name}` count"))?[2])
    };
    let failed = value("fail")? + value("cancelled")?;
    something_ran(Count::of(value("pass")?, failed), "node")
}

/// Python's unittest: `Ran 12 tests in 3.2s`, then `OK` or `FAILED (failures=1, errors=2)`.
pub(crate) fn unittest(output: &str) -> Result<Count> {
    let ran = output.lines().rev().find_map(|line| line.strip_prefix("Ran "));
    let ran = number(ran.and_then(|tail| tail.split(' ').next()).context("unittest printed no summary")?)?;
    let verdict = output.lines().rev().find(|line| line.starts_with("OK") || line.starts_with("FAILED"));
    let parts = verdict.context("unittest printed no verdict")?.split(['(', ',', ')']);
    let mut not_passed = (0, 0);
    for (name, n) in parts.filter_map(|part| part.trim().split_once('=')) {
        match name {
            "failures" | "errors" => not_passed.0 += number(n)?,
            _ => not_passed.1 += number(n)?,
        }
    }
    let (failed, skipped) = not_passed;
    something_ran(Count::of(ran.saturating_sub(failed + skipped), failed), "unittest")
}

/// Parses pytest's last line: `1 failed, 12 passed, 2 errors in 41.20s`.
pub(crate) fn pytest(output: &str) -> Result<Count> {
    let is_summary = |line: &&str| line.starts_with(|first: char| first.is_ascii_digit()) && line.contains(" in ");
    let line = output.lines().rev().find(is_summary).context("pytest printed no summary")?;
    something_ran(tally(line, &["failed", "error", "errors"])?, "pytest")
}

/// Adds up the numbers that precede the word `passed`, and those that precede one of `failures`.
fn tally(summary: &str, failures: &[&str]) -> Result<Count> {
    let (mut count, mut previous) = (Count::default(), "");
    for word in summary.split([' ', ',', '(', ')']).filter(|word| !word.is_empty()) {
        if word == "passed" {
            count.passed += number(previous)?;
        } else if failures.contains(&word) {
            count.failed += number(previous)?;
        }
        previous = word;
    }
    Ok(count)
}

fn number(text: &str) -> Result<u64> {
    text.parse().with_context(|| format!("not a number of tests: `{text}`"))
}

fn something_ran(count: Count, runner: &str) -> Result<Count> {
    ensure!(count != Count::default(), "{runner} ran no test");
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run;

    #[test]
    fn a_runner_that_dies_after_its_summary_does_not_pass() {
        let mut dies = run::command("sh");
        dies.args(["-c", "echo 'test result: ok. 3 passed; 0 failed'; exit 1"]);
        assert!(counted(&run::tee(&mut dies).unwrap(), libtest).is_err());
    }

    #[test]
    fn a_failed_trial_is_found_among_those_that_passed() {
        let output = "2 rounds, 2 clean\n  VIOLATION lost: 3 times\nto repeat: chaos\n0 violations\n";
        assert_eq!(failures(output).collect::<Vec<_>>(), ["VIOLATION lost: 3 times", "to repeat: chaos"]);
        assert_eq!(failures("✖ failing tests:\n\n✖ a test\n  Error: its cause\n").last(), Some("Error: its cause"));
    }

    #[test]
    fn nextest_summaries_are_read_with_slow_and_failed_tests() {
        let ok = "     Summary [  12.3s] 45 tests run: 45 passed (2 slow), 0 skipped\n";
        assert_eq!(nextest(ok).unwrap(), Count::of(45, 0));
        let bad = "  Summary [   1.0s] 3 tests run: 1 passed, 1 failed, 1 timed out, 7 skipped\n  FAIL x\n";
        assert_eq!(nextest(bad).unwrap(), Count::of(1, 2));
    }

    #[test]
    fn doc_tests_of_all_crates_are_added() {
        let text = "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.1s\n\
                    noise\ntest result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out\n";
        assert_eq!(libtest(text).unwrap(), Count::of(4, 2));
        assert_eq!(libtest("test result: ok. 0 passed; 0 failed; 0 ignored\n").unwrap(), Count::default());
    }

    #[test]
    fn node_counts_are_read_in_both_formats() {
        let spec = "✔ a thing (3ms)\nℹ tests 4\nℹ pass 3\nℹ fail 1\nℹ cancelled 0\n  at fail (a.js:1)\n";
        assert_eq!(node(spec).unwrap(), Count::of(3, 1));
        assert_eq!(node(&spec.replace('ℹ', "#")).unwrap(), Count::of(3, 1));
        assert_eq!(node(&spec.replace("cancelled 0", "cancelled 2")).unwrap(), Count::of(3, 3));
    }

    #[test]
    fn unittest_failures_and_skips_are_not_counted_as_passed() {
        assert_eq!(unittest("Ran 12 tests in 3.2s\n\nOK\n").unwrap(), Count::of(12, 0));
        let bad = "Ran 12 tests in 3.2s\n\nFAILED (failures=1, errors=2, skipped=3)\n";
        assert_eq!(unittest(bad).unwrap(), Count::of(6, 3));
    }

    #[test]
    fn pytest_errors_are_counted_as_failures() {
        assert_eq!(pytest("....\n12 passed, 1 warning in 41.20s\n").unwrap(), Count::of(12, 0));
        assert_eq!(pytest("1 failed, 9 passed, 2 errors in 61.00s (0:01:01)\n").unwrap(), Count::of(9, 3));
        assert!(pytest("no tests ran in 0.01s\n").is_err());
    }

    #[test]
    fn a_runner_that_ran_nothing_is_an_error() {
        assert!(nextest("Summary [ 0.0s] 0 tests run: 0 passed, 0 skipped\n").is_err());
        assert!(libtest("error: could not compile\n").is_err());
        assert!(node("ℹ pass 0\nℹ fail 0\nℹ cancelled 0\n").is_err());
        assert!(unittest("Ran 0 tests in 0.0s\n\nOK\n").is_err());
        assert!(nextest("error: could not compile\n").is_err());
    }
}
