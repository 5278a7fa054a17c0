//! Runs the steps of `cargo xtask test` concurrently, so that compilers use the CPU while end-to-end tests wait.
//!
//! The steps of one lane run one after another, each as a child process. The lanes of one stage run at the same time.
//!
//! Invariants: no stage starts after a step has failed; the output of steps is not interleaved, and that of a failed step
//! is printed last.

use crate::counts::{self, Count};
use crate::{binaries, clock, run};
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::path::PathBuf;
use std::thread;

/// A sequence of steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Installs the tools, and runs the checks that take seconds.
    Tools,
    /// Builds the binaries.
    Binaries,
    /// Steps that only compute. They run at the lowest priority, so that they do not delay tests that have timeouts.
    Compute,
    /// The suites of `xtask/e2e` for Node.js.
    Suites,
    /// All other tests that depend on real time.
    Processes,
    /// Trials that load the machine themselves, and check the product's own time limits. No other test runs beside them.
    Trials,
    /// The compiler's checks. They run at the lowest priority, in the time that the trials leave idle.
    Checks,
}

/// A stage starts when all lanes of the previous one have finished.
const STAGES: [&[Lane]; 3] =
    [&[Lane::Tools, Lane::Binaries], &[Lane::Compute, Lane::Suites, Lane::Processes], &[Lane::Trials, Lane::Checks]];

/// The result of one step.
pub(super) struct Outcome {
    pub(super) step: &'static str,
    pub(super) count: Count,
    /// The step's output if it failed. That of a step that passed is already printed.
    pub(super) failure: Option<String>,
}

/// Runs the steps in their lanes with `run_step`, and returns the outcomes of those that ran.
pub(super) fn run_all(
    steps: &[(&'static str, Lane)],
    run_step: impl Fn(&'static str, Lane) -> Outcome + Sync,
) -> Vec<Outcome> {
    let run_lane = |lane: Lane| -> Vec<Outcome> {
        steps.iter().filter(|(_, of)| *of == lane).map(|(step, _)| run_step(step, lane)).collect()
    };
    let mut outcomes: Vec<Outcome> = Vec::new();
    for stage in STAGES {
        if outcomes.iter().any(|outcome| outcome.failure.is_some()) {
            break;
        }
        thread::scope(|scope| {
            let lanes: Vec<_> = stage.iter().map(|lane| scope.spawn(|| run_lane(*lane))).collect();
            for lane in lanes {
                outcomes.extend(lane.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            }
        });
    }
    outcomes
}

/// Runs steps as `xtask test --only STEP`, with their output in a file each.
pub(super) struct Children {
    folder: PathBuf,
    /// A copy of this program, because the `build` step replaces the original.
    program: PathBuf,
}

impl Children {
    /// Creates the folder for the output.
    pub(super) fn new() -> Result<Children> {
        let folder = run::target().join("test-steps");
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let program = folder.join("xtask");
        fs::copy(std::env::current_exe()?, &program).with_context(|| format!("cannot write {}", program.display()))?;
        println!("the output of running steps is in {}", folder.display());
        Ok(Children { folder, program })
    }

    /// Runs one step. A step that cannot start, or ends without its counts, is one failure.
    pub(super) fn run(&self, step: &'static str, lane: Lane) -> Outcome {
        println!("--- {step} started");
        let start = clock::now();
        let (success, output) = self.output_of(step, lane).unwrap_or_else(|error| (false, format!("{error:#}\n")));
        let count = counts::xtask(&output).filter(|count| success == (count.failed == 0)).unwrap_or(Count::of(0, 1));
        if count.failed > 0 {
            println!("--- {step} FAILED after {:.0} s; its output follows at the end", start.elapsed().as_secs_f64());
            return Outcome { step, count, failure: Some(output) };
        }
        // The child's totals would read like those of the whole run.
        println!("{}", output.rsplit_once(super::TOTALS).map_or(&*output, |(own, _)| own));
        Outcome { step, count, failure: None }
    }

    fn output_of(&self, step: &str, lane: Lane) -> Result<(bool, String)> {
        let path = self.folder.join(step).with_extension("log");
        let log = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        let mut child = run::command("nice");
        child.args(["-n", if matches!(lane, Lane::Compute | Lane::Checks) { "19" } else { "0" }]).arg(&self.program);
        child.args(["test", "--only", step]).stdout(log.try_clone()?).stderr(log);
        if !STAGES[0].contains(&lane) {
            child.env(binaries::BUILT, "1");
        }
        let status = child.status().context("cannot start nice")?;
        Ok((status.success(), String::from_utf8_lossy(&fs::read(path)?).into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Barrier, Mutex};

    fn outcome(step: &'static str) -> Outcome {
        let failure = (step == "bad").then(String::new);
        Outcome { step, count: Count::ONE, failure }
    }

    #[test]
    fn lanes_run_at_the_same_time_and_after_the_previous_stage() {
        let steps = [("a", Lane::Compute), ("b", Lane::Suites), ("c", Lane::Processes), ("build", Lane::Binaries)];
        let (started, all_three) = (Mutex::new(Vec::new()), Barrier::new(3));
        let outcomes = run_all(&steps, |step, _| {
            started.lock().unwrap().push(step);
            if step != "build" {
                all_three.wait();
            }
            outcome(step)
        });
        assert_eq!(started.into_inner().unwrap()[0], "build");
        assert_eq!(outcomes.len(), 4);
    }

    #[test]
    fn a_failure_ends_the_run_after_its_stage() {
        let steps = [("good", Lane::Tools), ("bad", Lane::Tools), ("next", Lane::Tools), ("later", Lane::Suites)];
        let outcomes = run_all(&steps, |step, _| outcome(step));
        assert_eq!(outcomes.iter().map(|outcome| outcome.step).collect::<Vec<_>>(), ["good", "bad", "next"]);
    }
}
