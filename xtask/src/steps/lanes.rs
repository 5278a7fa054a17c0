//! Runs the stages of `cargo xtask test`, with each step as a child process.
//!
//! Invariants:
//! - No stage starts after a build has failed. Without `--keep-going`, none starts after any step has failed.
//! - The output of different steps is not interleaved. A failed step's output is printed after the last stage.

use super::plan::{self, Part};
use crate::counts::{self, Count};
use crate::lanes::{Lane, run_stage};
use crate::timed::{Times, Xtask};
use crate::{binaries, run};
use anyhow::Result;
use std::fmt;

/// Starts the last two lines of a run.
pub(super) const TOTALS: &str = "\nall steps took";

/// A step, and how the plan runs it.
#[derive(Clone, Copy)]
pub(super) struct Job {
    pub(super) step: &'static str,
    part: Part,
    lane: Lane,
    /// Whether an earlier stage has built the binaries.
    is_after_build: bool,
}

/// The result of one step. It displays as a row of the table of times.
pub(super) struct Outcome {
    pub(super) job: Job,
    pub(super) count: Count,
    times: Times,
    /// The step's output if it failed. That of a step that passed is already printed.
    pub(super) failure: Option<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Job { step, part, .. }, Count { passed, failed }) = (self.job, self.count);
        write!(f, "{:<6} {step:<13} {} {passed:>5} ok", part.name(), self.times)?;
        if failed > 0 { write!(f, ", {failed} FAILED") } else { Ok(()) }
    }
}

/// Runs the stages of these parts with `run_job`, and returns the outcomes of the steps that ran.
pub(super) fn run_all(parts: &[Part], keep_going: bool, run_job: impl Fn(Job) -> Outcome + Sync) -> Vec<Outcome> {
    let mut outcomes: Vec<Outcome> = Vec::new();
    let is_fatal = |step| !keep_going || [plan::BUILD, plan::PACKAGES].contains(&step);
    for &part in parts {
        let mut is_after_build = false;
        for stage in part.stages() {
            outcomes.extend(run_stage(stage, |lane, step| run_job(Job { step, part, lane, is_after_build })));
            if outcomes.iter().any(|outcome| outcome.failure.is_some() && is_fatal(outcome.job.step)) {
                return outcomes;
            }
            is_after_build |= stage.iter().any(|lane| lane.steps().contains(&plan::BUILD));
        }
    }
    outcomes
}

/// Runs steps as `xtask test --PART --only STEP`, with their output in a file each.
pub(super) struct Children {
    xtask: Xtask,
}

impl Children {
    /// Creates the folder for the output.
    pub(super) fn new() -> Result<Children> {
        let folder = run::target().join("test-steps");
        let xtask = Xtask::copy_to(&folder)?;
        println!("the output of running steps is in {}", folder.display());
        Ok(Children { xtask })
    }

    /// Runs one step. A step that cannot start, or ends without its counts, is one failure.
    pub(super) fn run(&self, job: Job) -> Outcome {
        println!("--- {} started", job.step);
        let (success, times, output) =
            self.output_of(job).unwrap_or_else(|error| (false, Times::default(), format!("{error:#}\n")));
        let count = counts::xtask(&output).filter(|count| success == (count.failed == 0)).unwrap_or(Count::of(0, 1));
        if count.failed > 0 {
            println!("--- {} FAILED; its output follows at the end", job.step);
            return Outcome { job, count, times, failure: Some(output) };
        }
        // The child's totals would read like those of the whole run.
        println!("{}", output.rsplit_once(TOTALS).map_or(&*output, |(own, _)| own));
        Outcome { job, count, times, failure: None }
    }

    fn output_of(&self, Job { step, part, lane, is_after_build }: Job) -> Result<(bool, Times, String)> {
        self.xtask.run(&format!("{}-{step}", part.name()), lane.niceness(), |child| {
            child.args(["test", &format!("--{}", part.name()), "--only", step]);
            child.envs(is_after_build.then_some((binaries::BUILT, "1")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    /// Runs all parts with one step that fails, and returns the jobs that ran.
    fn jobs(failing: &str, keep_going: bool, before: impl Fn(Job) + Sync) -> Vec<Job> {
        let outcomes = run_all(Part::ALL, keep_going, |job| {
            before(job);
            Outcome {
                job,
                count: Count::ONE,
                times: Times::default(),
                failure: (job.step == failing).then(String::new),
            }
        });
        outcomes.iter().map(|outcome| outcome.job).collect()
    }

    #[test]
    fn the_lanes_of_a_stage_run_at_the_same_time() {
        let both = Barrier::new(2);
        let jobs = jobs("", false, |job| {
            if ["install", plan::BUILD].contains(&job.step) {
                both.wait();
            }
        });
        assert_eq!(jobs.len(), Part::ALL.iter().flat_map(|part| part.steps()).count());
    }

    #[test]
    fn a_failure_ends_the_run_after_its_stage() {
        assert_eq!(jobs("e2e-js", false, drop).last().unwrap().step, "worker-js");
    }

    #[test]
    fn with_keep_going_only_a_failed_build_ends_the_run() {
        assert_eq!(jobs("e2e-js", true, drop).len(), jobs("", false, drop).len());
        for build in [plan::BUILD, plan::PACKAGES] {
            assert!(jobs(build, true, drop).iter().all(|job| !job.is_after_build), "{build}");
        }
    }

    #[test]
    fn each_part_builds_before_its_tests() {
        for job in jobs("", false, drop) {
            match job.step {
                "packages" | "install" | plan::BUILD => assert!(!job.is_after_build, "{}", job.step),
                "nextest" | "e2e-js" | "worker-chaos" => assert!(job.is_after_build, "{}", job.step),
                _ => {}
            }
        }
    }
}
