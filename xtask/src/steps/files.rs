//! Assigns each JavaScript and Python test file to a step and a part.
//!
//! Invariants: the first matching rule decides, so no file runs twice; a new file in a known folder runs without a
//! change here; the `test-files` step fails if no rule matches a test file.

use super::plan::Part::{self, Quick, Rest};
use crate::counts::Count;
use crate::{run, tidy};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Files of one folder, and where they run.
struct Rule {
    step: &'static str,
    part: Part,
    folder: &'static str,
    /// The file names, with `*` for a stem.
    pattern: &'static str,
    /// The stems that the rule matches. If there is none, it matches all that no earlier rule has.
    stems: &'static [&'static str],
}

const fn rule(step: &'static str, part: Part, (folder, pattern): Place, stems: &'static [&'static str]) -> Rule {
    Rule { step, part, folder, pattern, stems }
}

/// A folder, and the pattern of its test files.
type Place = (&'static str, &'static str);

const E2E: Place = ("xtask/e2e", "*.test.mjs");
const WORKER_JS: Place = ("worker/js/test", "*.test.mjs");
const WORKER_PY: Place = ("worker/python/tests", "test_*.py");

/// A file of the quick part takes seconds, and starts no Redis, nginx, OpenSSL, browser or other system package.
const RULES: [Rule; 12] = [
    rule(
        "e2e-js",
        Quick,
        E2E,
        &["api", "cli", "connect", "http", "late_join", "order", "permissions", "recovery", "rooms"],
    ),
    rule("browser", Rest, E2E, &["admin_ui", "browser", "demo", "endings_browser", "report"]),
    rule("promises", Rest, E2E, &["promises"]),
    rule("e2e-js", Rest, E2E, &[]),
    rule("e2e-python", Rest, ("xtask/e2e", "*_test.py"), &[]),
    rule("client", Quick, ("client/test", "*.test.mjs"), &[]),
    rule(
        "worker-js",
        Quick,
        WORKER_JS,
        &["features", "frames", "history", "link", "options", "ordinary", "units", "wire"],
    ),
    rule("worker-js", Rest, WORKER_JS, &[]),
    rule("worker-py", Quick, WORKER_PY, &["core", "moves", "protocol", "revisions", "state"]),
    rule("worker-py", Rest, WORKER_PY, &[]),
    rule("installs", Rest, ("packaging/test", "*.test.mjs"), &["install"]),
    rule("examples", Rest, ("xtask/examples", "*.test.mjs"), &[]),
];

impl Rule {
    fn path(&self, stem: &str) -> String {
        format!("{}/{}", self.folder, self.pattern.replace('*', stem))
    }

    fn matches(&self, path: &str) -> bool {
        let pattern = self.path("*");
        let stem = pattern.split_once('*').and_then(|(head, tail)| path.strip_prefix(head)?.strip_suffix(tail));
        stem.is_some_and(|stem| !stem.contains('/') && (self.stems.is_empty() || self.stems.contains(&stem)))
    }
}

/// The step and the part that run the file with this path from the root.
fn runner(path: &str) -> Option<(&'static str, Part)> {
    RULES.iter().find(|rule| rule.matches(path)).map(|rule| (rule.step, rule.part))
}

/// The test files that a step runs in these parts.
pub(super) fn of(step: &str, parts: &[Part]) -> Result<BTreeSet<PathBuf>> {
    let mut paths = BTreeSet::new();
    for Rule { folder, .. } in RULES.iter().filter(|rule| rule.step == step) {
        for file in run::list(&run::root().join(folder))? {
            let path = format!("{folder}/{}", file.file_name().unwrap_or_default().display());
            if runner(&path).is_some_and(|(of, part)| of == step && parts.contains(&part)) {
                paths.insert(file);
            }
        }
    }
    // Without arguments, a test runner would search for files itself.
    ensure!(!paths.is_empty(), "the step `{step}` has no test files");
    Ok(paths)
}

/// The `test-files` step.
pub(super) fn check() -> Result<Count> {
    let (files, _) = tidy::walk(&run::root())?;
    let tests: Vec<String> = files.into_iter().map(|file| file.path).filter(|path| is_test(path)).collect();
    let problems = problems(&tests);
    ensure!(problems.is_empty(), "correct the rules in {}:\n{}", file!(), problems.join("\n"));
    Ok(Count::ONE)
}

/// Whether the file is named like a test of JavaScript, TypeScript or Python.
fn is_test(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    match name.rsplit_once('.') {
        Some((stem, "py")) => stem.starts_with("test_") || stem.ends_with("_test"),
        Some((stem, "js" | "mjs" | "cjs" | "ts" | "mts")) => stem.ends_with(".test") || stem.ends_with(".spec"),
        _ => false,
    }
}

fn problems(tests: &[String]) -> Vec<String> {
    let unassigned = tests.iter().filter(|path| runner(path).is_none()).map(|path| format!("no step runs {path}"));
    let named = RULES.iter().flat_map(|rule| rule.stems.iter().map(|stem| rule.path(stem)));
    unassigned.chain(named.filter(|path| !tests.contains(path)).map(|path| format!("{path} does not exist"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_file_runs_where_it_is_named_and_a_new_file_in_the_rest() {
        assert_eq!(runner("xtask/e2e/rooms.test.mjs"), Some(("e2e-js", Quick)));
        assert_eq!(runner("xtask/e2e/demo.test.mjs"), Some(("browser", Rest)));
        assert_eq!(runner("xtask/e2e/new_rooms.test.mjs"), Some(("e2e-js", Rest)));
        assert_eq!(runner("worker/python/tests/test_new.py"), Some(("worker-py", Rest)));
    }

    #[test]
    fn a_file_that_no_step_runs_is_reported() {
        for path in ["xtask/e2e/lib/a.test.mjs", "client/test/a.spec.ts", "worker/python/tests/a_test.py"] {
            assert!(is_test(path), "{path}");
            assert_eq!(problems(&[path.to_owned()])[0], format!("no step runs {path}"));
        }
    }

    #[test]
    fn a_named_file_that_is_gone_is_reported() {
        assert!(problems(&[]).contains(&"xtask/e2e/promises.test.mjs does not exist".to_owned()));
    }

    #[test]
    fn the_step_of_each_rule_runs_in_its_part() {
        for rule in RULES {
            assert!(rule.part.steps().any(|step| step == rule.step), "{}", rule.step);
        }
    }

    #[test]
    fn the_parts_of_a_step_share_no_file_and_together_have_all() {
        let [quick, rest, both] = [&[Quick], &[Rest], Part::BOTH].map(|parts| of("worker-js", parts).unwrap());
        assert!(quick.is_disjoint(&rest));
        assert_eq!(&quick | &rest, both);
    }
}
