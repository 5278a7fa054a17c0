//! The parts of the tests, and the order in which each runs its steps.
//!
//! Invariants: the quick part needs no root, and no system package beyond those in the README, and runs no linter; at
//! most two lanes of tests run at a time, and nothing runs beside a test of a time limit.

use crate::lanes::{Lane, Stage};

/// A part of the tests. `cargo xtask test --all` runs all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// What `cargo xtask test` runs.
    Quick,
    /// The linters, the tests that are slow to compile or to run, and those that need system packages.
    Rest,
    /// What does not fit into CI: most fault trials, some system tests, the newest runtimes and the instruction counts.
    Long,
}

impl Part {
    pub(super) const ALL: &[Part] = &[Part::Quick, Part::Rest, Part::Long];

    /// The name, which is also the flag that selects the part.
    pub(super) fn name(self) -> &'static str {
        match self {
            Part::Quick => "quick",
            Part::Rest => "rest",
            Part::Long => "long",
        }
    }

    pub(super) fn stages(self) -> &'static [Stage] {
        match self {
            Part::Quick => QUICK,
            Part::Rest => REST,
            Part::Long => LONG,
        }
    }

    /// The names of the part's steps, stage by stage.
    pub(super) fn steps(self) -> impl Iterator<Item = &'static str> {
        self.stages().iter().copied().flatten().flat_map(|lane| lane.steps().iter().copied())
    }
}

/// The steps that build the binaries and the npm packages. They share a stage, and all later stages need them.
pub(super) const BUILD: &str = "build";
pub(super) const PACKAGES: &str = "packages";

// Two lanes of one stage must not install the same tool.
const QUICK: &[Stage] = &[
    &[Lane::Normal(&["install", PACKAGES]), Lane::Normal(&[BUILD])],
    &[Lane::Normal(&["formats", "e2e-js", "client", "worker-py"]), Lane::Normal(&["worker-js"])],
    // A trial loads the machine itself and checks the product's own time limits, so no other test runs beside it.
    &[Lane::Normal(&["worker-chaos"])],
];

const REST: &[Stage] = &[
    &[Lane::Normal(&["fmt", "tidy", "test-files", "install", PACKAGES, "ruff", "deny"]), Lane::Normal(&[BUILD])],
    // The system tests mostly wait, so the compilers use the cores meanwhile. Only one lane can hold cargo's lock.
    &[
        Lane::Background(&["eslint", "mypy", "clippy", "fuzz-check", "build-tests", "simulation", "doctest"]),
        Lane::Normal(&["e2e-js", "examples", "worker-py"]),
        Lane::Normal(&["e2e-python", "worker-js"]),
    ],
    &[Lane::Normal(&["nextest"]), Lane::Normal(&["compat", "k8s", "docs"])],
    // A shard yields its core even to a process of the lowest priority, so the steps with tight time limits run alone.
    &[Lane::Normal(&["nextest-slow", "promises", "chaos", "worker-chaos"])],
    &[Lane::Normal(&["apps", "browser"])],
];

const LONG: &[Stage] = &[
    &[Lane::Normal(&["install", PACKAGES]), Lane::Normal(&[BUILD])],
    &[
        Lane::Normal(&["e2e-js", "installs", "worker-py"]),
        Lane::Normal(&["worker-js", "worker-newest"]),
        Lane::Background(&["instructions"]),
    ],
    &[Lane::Normal(&["worker-chaos", "chaos"])],
];
