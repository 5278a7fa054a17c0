//! Runs named steps concurrently, so that compilers use the CPU while end-to-end tests wait.
//!
//! The steps of one lane run one after another. The lanes of one stage run at the same time.

use std::thread;

/// Lanes that run at the same time.
pub(crate) type Stage = &'static [Lane];

/// The names of steps that run one after another.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lane {
    Normal(&'static [&'static str]),
    /// Steps that only compute. They run at the lowest priority, so that they do not delay tests that have timeouts.
    Background(&'static [&'static str]),
}

impl Lane {
    pub(crate) fn steps(self) -> &'static [&'static str] {
        match self {
            Lane::Normal(steps) | Lane::Background(steps) => steps,
        }
    }

    pub(crate) fn niceness(self) -> u8 {
        if matches!(self, Lane::Background(_)) { 19 } else { 0 }
    }
}

/// Runs each step of a stage with `run`, and returns the results in the order of the lanes.
pub(crate) fn run_stage<T: Send>(stage: Stage, run: impl Fn(Lane, &'static str) -> T + Sync) -> Vec<T> {
    let run_lane = |lane: Lane| -> Vec<T> { lane.steps().iter().map(|step| run(lane, step)).collect() };
    thread::scope(|scope| {
        let lanes: Vec<_> = stage.iter().map(|lane| scope.spawn(|| run_lane(*lane))).collect();
        lanes
            .into_iter()
            .flat_map(|lane| lane.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
