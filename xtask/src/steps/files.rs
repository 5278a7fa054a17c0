//! Assigns each JavaScript and Python test file to a step and a part.
//!
//! Invariants: the first matching rule decides, so no file runs twice; a new file in a known folder runs without a
//! change here; the `test-files` step fails if no rule matches a test file.

use super::plan::Part::{self, Long, Quick, Rest};
use crate::counts::Count;
use crate::{install, run, tidy};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Test files, and where they run.
struct Rule {
    step: &'static str,
    part: Part,
    /// How the names of the files end.
    ending: &'static str,
    /// Folders, and files without the ending, from the root.
    places: &'static [&'static str],
}

const fn rule(step: &'static str, part: Part, ending: &'static str, places: &'static [&'static str]) -> Rule {
    Rule { step, part, ending, places }
}

const JS: &str = ".test.mjs";

/// A file of the quick part takes seconds, and starts no Redis, nginx, OpenSSL, browser or other system package.
/// Of the binaries, it can use only `starling`.
const RULES: &[Rule] = &[
    rule("client", Quick, JS, &["client/test"]),
    rule(
        "worker-js",
        Quick,
        JS,
        &[
            "tests/workers/api/features",
            "tests/workers/api/ordinary",
            "tests/workers/history/history",
            "tests/workers/http/pages",
            "tests/workers/protocol",
            "tests/workers/resume/resume",
            "tests/workers/setup/options",
            "tests/workers/start/supervisor",
        ],
    ),
    rule(
        "worker-js",
        Long,
        JS,
        &[
            "tests/workers/adapters/other_steps",
            "tests/workers/api/loadtest",
            "tests/workers/cluster/returns",
            "tests/workers/deploys/deploys",
            "tests/workers/http/balancers",
            "tests/workers/http/sites",
            "tests/workers/links/relink",
            "tests/workers/presence/statuses_outages",
            "tests/workers/programs/pasts",
            "tests/workers/replay/cluster",
            "tests/workers/replay/full_disk",
            "tests/workers/replay/retain_deploys",
            "tests/workers/replay/returns",
            "tests/workers/replay/values_in_faults",
            "tests/workers/routing/routing",
            "tests/workers/scaling/moves",
            "tests/workers/scaling/waits",
            "tests/workers/setup/package",
            "tests/workers/start/failed_steps",
            "tests/workers/start/libraries",
            "tests/workers/start/pauses",
            "tests/workers/start/probes",
            "tests/workers/stock/deployments",
            "tests/workers/trace/bad_day",
        ],
    ),
    rule("worker-js", Rest, JS, &["tests/workers"]),
    rule(
        "worker-py",
        Quick,
        ".py",
        &[
            "tests/workers/python/test_core",
            "tests/workers/python/test_frames",
            "tests/workers/python/test_moves",
            "tests/workers/python/test_pacing",
            "tests/workers/python/test_protocol",
            "tests/workers/python/test_state",
        ],
    ),
    rule(
        "worker-py",
        Long,
        ".py",
        &[
            "tests/workers/python/test_adoption",
            "tests/workers/python/test_failures",
            "tests/workers/python/test_lazy",
            "tests/workers/python/test_lingering",
            "tests/workers/python/test_polling_clients",
            "tests/workers/python/test_processes",
            "tests/workers/python/test_resume",
            "tests/workers/python/test_tls",
            "tests/workers/python/test_users",
        ],
    ),
    rule("worker-py", Rest, ".py", &["tests/workers/python"]),
    rule("installs", Long, JS, &["tests/install/install"]),
    rule("examples", Rest, JS, &["tests/examples"]),
    rule(
        "browser",
        Rest,
        JS,
        &["tests/demo", "tests/loadtest/report", "tests/monitoring/admin_ui", "tests/transports/endings_browser"],
    ),
    rule("promises", Rest, JS, &["tests/auth/promises"]),
    rule(
        "e2e-js",
        Quick,
        JS,
        &[
            "tests/api/api",
            "tests/cli/cli",
            "tests/recovery/recovery",
            "tests/rooms/late_join",
            "tests/rooms/order",
            "tests/rooms/rooms",
            "tests/transports/connect",
            "tests/transports/http",
        ],
    ),
    rule(
        "e2e-js",
        Long,
        JS,
        &[
            "tests/balancers/any_node",
            "tests/cluster/drain",
            "tests/cluster/zones",
            "tests/limits/default_limits",
            "tests/loadtest/scenarios",
            "tests/redis/redis_adapter",
            "tests/rooms/presence_crowd",
            "tests/soak",
            "tests/transports/large_messages",
            "tests/transports/old_clients",
        ],
    ),
    rule("e2e-js", Rest, JS, &["tests"]),
    rule("e2e-python", Rest, "_test.py", &["tests"]),
];

impl Rule {
    fn matches(&self, path: &str) -> bool {
        self.places.iter().any(|place| self.matches_at(place, path))
    }

    fn matches_at(&self, place: &str, path: &str) -> bool {
        path.strip_suffix(self.ending).is_some_and(|stem| Path::new(stem).starts_with(place))
    }
}

/// The step and the part that run the file with this path from the root.
fn runner(path: &str) -> Option<(&'static str, Part)> {
    RULES.iter().find(|rule| rule.matches(path)).map(|rule| (rule.step, rule.part))
}

/// The test files of one step.
pub(super) struct Files {
    paths: BTreeSet<PathBuf>,
    are_quick: bool,
    /// Whether the command line has named them.
    are_named: bool,
}

impl Files {
    /// The files that a step runs in these parts. If there are `names`, only the files that they select.
    pub(super) fn of(step: &str, parts: &[Part], names: &[String]) -> Result<Files> {
        let mut paths = all()?;
        paths.retain(|path| runner(path).is_some_and(|(of, part)| of == step && parts.contains(&part)));
        paths.retain(|path| names.is_empty() || names.iter().any(|name| selects(name, path)));
        // Without arguments, a test runner would search for files itself.
        ensure!(!paths.is_empty(), "the step `{step}` has no test files");
        Ok(Files {
            are_quick: paths.iter().all(|path| runner(path) == Some((step, Quick))),
            are_named: !names.is_empty(),
            paths: paths.iter().map(|path| run::root().join(path)).collect(),
        })
    }

    pub(super) fn paths(&self) -> &BTreeSet<PathBuf> {
        &self.paths
    }

    /// Installs a system package that some files of the step need. Most need none, so named files also run without it.
    pub(super) fn may_need<T>(&self, install: fn() -> Result<T>) -> Result<Option<T>> {
        match (!self.are_quick).then(install).transpose() {
            Err(error) if self.are_named => {
                println!("warning: some tests of this step need a package: {error:#}");
                Ok(None)
            }
            outcome => outcome,
        }
    }
}

/// The steps that run the files which these names select. Each name must select a file.
pub(super) fn steps_of(names: &[String]) -> Result<BTreeSet<&'static str>> {
    let (all, mut steps) = (all()?, BTreeSet::new());
    for name in names {
        let runners: Vec<_> = all.iter().filter(|path| selects(name, path)).filter_map(|path| runner(path)).collect();
        ensure!(!runners.is_empty(), "`{name}` has no test file: name a folder or a file of `tests`");
        steps.extend(runners.iter().map(|(step, _)| step));
    }
    Ok(steps)
}

/// Whether `name` is a folder of the file, or the file with or without its extensions. It starts at `tests` or the root.
fn selects(name: &str, path: &str) -> bool {
    let stem = path.split_once('.').map_or(path, |(stem, _)| stem);
    let places = [install::tests(), run::root()].map(|start| start.join(name));
    places.iter().any(|place| run::root().join(path).starts_with(place) || run::root().join(stem) == *place)
}

/// The paths of all test files, from the root.
fn all() -> Result<Vec<String>> {
    let (files, _) = tidy::walk(&run::root())?;
    Ok(files.into_iter().map(|file| file.path).filter(|path| is_test(path)).collect())
}

/// The `test-files` step.
pub(super) fn check() -> Result<Count> {
    let problems = problems(&all()?);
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
    let is_empty = |rule: &Rule, place: &str| !tests.iter().any(|path| rule.matches_at(place, path));
    let empty = RULES.iter().flat_map(|rule| rule.places.iter().filter(move |place| is_empty(rule, place)));
    unassigned.chain(empty.map(|place| format!("{place} has no test file"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_file_runs_where_it_is_named_and_a_new_file_in_the_rest() {
        assert_eq!(runner("tests/rooms/rooms.test.mjs"), Some(("e2e-js", Quick)));
        assert_eq!(runner("tests/demo/demo.test.mjs"), Some(("browser", Rest)));
        assert_eq!(runner("tests/rooms/rooms_new.test.mjs"), Some(("e2e-js", Rest)));
        assert_eq!(runner("tests/workers/python/test_new.py"), Some(("worker-py", Rest)));
    }

    #[test]
    fn a_name_selects_a_folder_or_one_file() {
        let selects = |name: &str| selects(name, "tests/workers/start/servers.test.mjs");
        for name in ["workers", "workers/start/", "workers/start/servers", "./tests/workers/start/servers.test.mjs"] {
            assert!(selects(name), "{name}");
        }
        for name in ["work", "start", "workers/start/serve"] {
            assert!(!selects(name), "{name}");
        }
    }

    #[test]
    fn a_missing_system_package_stops_only_a_whole_step_of_the_rest() {
        let runs = |part, names: &[String]| {
            Files::of("worker-js", &[part], names).unwrap().may_need::<()>(|| anyhow::bail!("no root")).is_ok()
        };
        assert!(runs(Quick, &[]) && runs(Rest, &["workers/resume".to_owned()]) && !runs(Rest, &[]));
    }

    #[test]
    fn a_file_that_no_step_runs_is_reported() {
        for path in ["bench/a.test.mjs", "client/test/a.spec.ts", "tests/rooms/test_a.py"] {
            assert!(is_test(path), "{path}");
            assert_eq!(problems(&[path.to_owned()])[0], format!("no step runs {path}"));
        }
    }

    #[test]
    fn a_named_file_that_is_gone_is_reported() {
        assert!(problems(&[]).contains(&"tests/auth/promises has no test file".to_owned()));
    }

    #[test]
    fn the_step_of_each_rule_runs_in_its_part() {
        for rule in RULES {
            assert!(rule.part.steps().any(|step| step == rule.step), "{}", rule.step);
        }
    }

    #[test]
    fn the_parts_of_a_step_share_no_file_and_together_have_all() {
        let [quick, others, all] =
            [&[Quick][..], &[Rest, Long], Part::ALL].map(|parts| Files::of("worker-js", parts, &[]).unwrap().paths);
        assert!(quick.is_disjoint(&others));
        assert_eq!(&quick | &others, all);
    }
}
