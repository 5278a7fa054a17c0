//! The two parts of the tests, and the order in which each runs its steps.
//!
//! Invariants: the quick part needs no root, and no system package beyond those in the README; its linters and type
//! checks finish before the binaries are built.

/// A part of the tests. `cargo xtask test --all` runs both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// What `cargo xtask test` runs.
    Quick,
    /// The slow tests, and those that need system packages.
    Rest,
}

impl Part {
    pub(super) const BOTH: &[Part] = &[Part::Quick, Part::Rest];

    /// The name, which is also the flag that selects the part.
    pub(super) fn name(self) -> &'static str {
        match self {
            Part::Quick => "quick",
            Part::Rest => "rest",
        }
    }

    pub(super) fn stages(self) -> &'static [Stage] {
        match self {
            Part::Quick => QUICK,
            Part::Rest => REST,
        }
    }

    /// The names of the part's steps, stage by stage.
    pub(super) fn steps(self) -> impl Iterator<Item = &'static str> {
        self.stages().iter().copied().flatten().flat_map(|lane| lane.steps().iter().copied())
    }
}

/// Lanes that run at the same time. A stage starts when the previous one has passed.
pub(super) type Stage = &'static [Lane];

/// The names of steps that run one after another.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    Normal(&'static [&'static str]),
    /// Steps that only compute. They run at the lowest priority, so that they do not delay tests that have timeouts.
    Background(&'static [&'static str]),
}

impl Lane {
    pub(super) fn steps(self) -> &'static [&'static str] {
        match self {
            Lane::Normal(steps) | Lane::Background(steps) => steps,
        }
    }
}

/// The step after whose stage the binaries and the npm packages are built.
pub(super) const BUILD: &str = "build";

// Two lanes of one stage must not install the same tool.
const QUICK: &[Stage] = &[
    &[Lane::Normal(&["fmt", "tidy", "test-files", "ruff", "mypy", "deny"]), Lane::Normal(&["eslint", "packages"])],
    &[Lane::Normal(&["clippy"])],
    &[Lane::Normal(&["install"]), Lane::Normal(&[BUILD])],
    &[Lane::Normal(&["nextest"]), Lane::Normal(&["e2e-js", "client", "worker-js", "worker-py", "compat"])],
    // A trial loads the machine itself and checks the product's own time limits, so no other test runs beside it.
    &[Lane::Normal(&["worker-chaos"])],
];

const REST: &[Stage] = &[
    &[Lane::Normal(&["install", "packages"]), Lane::Normal(&[BUILD])],
    &[
        Lane::Background(&["simulation", "instructions", "doctest"]),
        Lane::Normal(&["e2e-js", "k8s", "installs"]),
        Lane::Normal(&["e2e-python", "worker-js", "worker-py", "docs", "nextest"]),
    ],
    // A shard yields its core even to a process of the lowest priority, so no compiler runs beside the trials.
    &[Lane::Normal(&["promises", "browser", "chaos", "worker-chaos"])],
    &[Lane::Normal(&["apps", "examples"]), Lane::Background(&["fuzz-check", "rust-api"])],
];
