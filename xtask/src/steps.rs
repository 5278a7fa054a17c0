//! `cargo xtask test`: the steps, and the totals of a run.
//!
//! Invariants: the last line is `N passed, N failed`, summed from the runners' output, even when a step fails; each
//! step installs its own prerequisites, so it can run alone with `--only`; no test is retried.

mod files;
mod lanes;
mod lint;
mod plan;
mod rust;
mod suites;

use crate::counts::{self, Count};
use crate::{apps, chaos, clock, compat, docs, fuzz, install, instructions, kube};
use Work::{Build, Split, Suite, Whole};
use anyhow::{Result, anyhow, ensure};
use clap::Args;
use files::Files;
use lanes::TOTALS;
use plan::Part;

#[derive(Args, Default)]
pub(crate) struct Options {
    /// Run only these folders or files of `tests`, such as `workers/resume` or `rooms/order`.
    #[arg(value_name = "PATH", conflicts_with_all = ["part", "only"])]
    paths: Vec<String>,
    /// Run the quick part: tests that need no root and no more system packages. This is the default.
    #[arg(long, group = "part")]
    quick: bool,
    /// Run what CI runs after the quick part: most other tests, and the linters.
    #[arg(long, group = "part")]
    rest: bool,
    /// Run the fault trials and the system tests that take too long for CI.
    #[arg(long, group = "part")]
    long: bool,
    /// Run all three parts.
    #[arg(long, group = "part")]
    all: bool,
    /// Run only this step (repeatable). Unless a part is named, it runs its tests of all parts.
    #[arg(long, value_name = "STEP")]
    only: Vec<String>,
    /// Print the steps and their parts, and stop. Unless a part is named, it prints those of all parts.
    #[arg(long)]
    list: bool,
    /// Go on after a step has failed, unless the later steps need what it builds.
    #[arg(long)]
    keep_going: bool,
}

impl Options {
    /// The options of `cargo xtask lint`.
    pub(crate) fn linters() -> Options {
        let steps = ["fmt", "tidy", "test-files", "ruff", "mypy", "deny", "eslint", plan::PACKAGES, "clippy"];
        Options { only: steps.map(str::to_owned).into(), keep_going: true, ..Options::default() }
    }

    fn names_tests(&self) -> bool {
        !self.only.is_empty() || !self.paths.is_empty()
    }

    fn parts(&self) -> &'static [Part] {
        if self.rest {
            &[Part::Rest]
        } else if self.long {
            &[Part::Long]
        } else if !self.quick && (self.all || self.list || self.names_tests()) {
            Part::ALL
        } else {
            &[Part::Quick]
        }
    }

    /// The steps that these options select.
    fn steps(&self) -> Result<Vec<&'static Step>> {
        let mut steps: Vec<&Step> = STEPS.iter().filter(|step| !step.parts(self.parts()).is_empty()).collect();
        for name in &self.only {
            ensure!(
                STEPS.iter().any(|step| step.name == name),
                "no step is called `{name}`: see `cargo xtask test --list`"
            );
            ensure!(steps.iter().any(|step| step.name == name), "the step `{name}` belongs to another part");
        }
        steps.retain(|step| self.only.is_empty() || self.only.iter().any(|name| name == step.name));
        if !self.paths.is_empty() {
            let wanted = files::steps_of(&self.paths)?;
            steps.retain(|step| wanted.contains(step.name));
        }
        Ok(steps)
    }
}

/// A step of `cargo xtask test`. `plan` defines when it runs.
struct Step {
    name: &'static str,
    /// What the step checks.
    description: &'static str,
    work: Work,
}

enum Work {
    /// Runs in one part.
    Whole(fn() -> Result<Count>),
    /// Runs in several parts, and does only the work of those that it receives.
    Split(fn(&[Part]) -> Result<Count>),
    /// Runs in every part, and does nothing if its output is up to date.
    Build(fn() -> Result<Count>),
    /// Runs the test files that `files` assigns to it.
    Suite(fn(&Files) -> Result<Count>),
}

impl Step {
    fn run(&self, options: &Options) -> Result<Count> {
        match self.work {
            Whole(run) | Build(run) => run(),
            Split(run) => run(options.parts()),
            Suite(run) => run(&Files::of(self.name, options.parts(), &options.paths)?),
        }
    }

    /// Those of these parts in which the step runs.
    fn parts(&self, parts: &[Part]) -> Vec<Part> {
        parts.iter().copied().filter(|part| part.steps().any(|name| name == self.name)).collect()
    }
}

const fn step(name: &'static str, description: &'static str, work: Work) -> Step {
    Step { name, description, work }
}

const STEPS: &[Step] = &[
    step("fmt", "the sources are formatted", Whole(lint::fmt)),
    step("tidy", "the repository conventions hold", Whole(lint::tidied)),
    step("test-files", "each JavaScript and Python test file runs in exactly one part", Whole(files::check)),
    step("ruff", "Python passes Ruff", Whole(lint::ruff)),
    step("mypy", "the Python package and the Python examples type-check", Whole(lint::mypy)),
    step("deny", "licences, sources and bans of the dependency tree", Whole(lint::deny)),
    step("eslint", "JavaScript and TypeScript pass ESLint", Whole(lint::eslint)),
    step(plan::PACKAGES, "the npm packages type-check and build", Build(packages)),
    step("clippy", "no lint warns", Whole(lint::clippy)),
    step("install", "what is missing is installed", Split(prerequisites)),
    step(plan::BUILD, "the binaries that the tests start", Split(rust::build)),
    step("build-tests", "the Rust tests compile", Whole(rust::build_tests)),
    step("formats", "recorded packets decode, and the stores of earlier releases open", Whole(rust::formats)),
    step("nextest", "the unit and integration tests of all crates", Whole(rust::nextest)),
    step("nextest-slow", "bad input, floods, shortages and failing system calls", Whole(rust::slow)),
    step("simulation", "the simulators of replication and membership", Whole(rust::simulation)),
    step("instructions", "no hot function is 10 % above its instruction baseline", Whole(instructions::check)),
    step("doctest", "examples in the documentation of the code", Whole(rust::doctest)),
    step("fuzz-check", "the fuzz targets compile, which no other step checks", Whole(fuzz::compiles)),
    step("e2e-js", "the official JavaScript client on one and on three processes", Suite(suites::e2e_js)),
    step("k8s", "the chart and the manifests render, validate and agree with each other", Whole(kube::run)),
    step("compat", "no route, key, flag, metric, chart value or export of the release is gone", Whole(compat::names)),
    step("client", "the client package loses no room messages, also in React", Suite(suites::client)),
    step("e2e-python", "python-socketio on one and on three processes", Suite(suites::e2e_python)),
    step("worker-js", "socket.io applications run behind real nodes", Suite(suites::worker_js)),
    step("worker-py", "python-socketio applications run behind real nodes", Suite(suites::worker_py)),
    step("worker-newest", "the workers' quick tests on the newest Python", Whole(suites::worker_newest)),
    step("docs", "the commands in README.md and docs/ succeed", Whole(docs::run)),
    step("installs", "the npm packages and the wheels install without Rust and run a chat", Suite(suites::installs)),
    step("promises", "revocation, token expiry and reload meet their documented time limits", Suite(suites::promises)),
    step("browser", "the chat page, the demo, the Admin UI and a report in a headless browser", Suite(suites::browser)),
    step("chaos", "real nodes scale and are killed; clients see one order and lose nothing", Split(node_chaos)),
    step("worker-chaos", "three instances deploy and crash; clients lose nothing", Split(worker_chaos)),
    step("apps", "real applications deploy no worse than on a stock server", Whole(apps::short)),
    step("examples", "the examples type-check, start as their READMEs show, and deploy", Suite(suites::examples)),
];

/// Runs the parts in their lanes, or the named steps in sequence; true when none failed.
pub(crate) fn test(options: &Options) -> Result<bool> {
    let (parts, steps) = (options.parts(), options.steps()?);
    if options.list {
        for step in steps {
            let parts: Vec<&str> = step.parts(parts).into_iter().map(Part::name).collect();
            println!("{:<13} {:<17} {}", step.name, parts.join(", "), step.description);
        }
        return Ok(true);
    }
    let start = clock::now();
    let total = if options.names_tests() { run_in_sequence(&steps, options) } else { run_in_lanes(options)? };
    println!("{TOTALS} {:.0} s", start.elapsed().as_secs_f64());
    println!("{} passed, {} failed", total.passed, total.failed);
    Ok(total.failed == 0)
}

fn run_in_lanes(options: &Options) -> Result<Count> {
    // The build needs `make`, and does not wait for the `install` step.
    install::make()?;
    let children = lanes::Children::new()?;
    let outcomes = lanes::run_all(options.parts(), options.keep_going, |job| children.run(job));
    for outcome in &outcomes {
        if let Some(output) = &outcome.failure {
            println!("\n--- the output of the failed step {}\n{output}", outcome.job.step);
        }
    }
    println!("\n--- the elapsed time and the CPU time of each step; some ran at the same time");
    let mut total = Count::default();
    for outcome in &outcomes {
        println!("{outcome}");
        total += outcome.count;
    }
    for outcome in &outcomes {
        for line in outcome.failure.iter().flat_map(|output| counts::failures(output)) {
            println!("{}: {line:.200}", outcome.job.step);
        }
    }
    Ok(total)
}

/// Runs steps in this process, and returns their total. A step that cannot run counts as one failure.
fn run_in_sequence(steps: &[&Step], options: &Options) -> Count {
    let (mut total, mut failures) = (Count::default(), Vec::new());
    for step in steps {
        println!("\n=== {}: {}", step.name, step.description);
        let start = clock::now();
        let outcome = step.run(options);
        let seconds = start.elapsed().as_secs_f64();
        total += *outcome.as_ref().unwrap_or(&Count::of(0, 1));
        match outcome {
            Ok(Count { passed, failed: 0 }) => println!("=== {} ok: {passed} passed in {seconds:.1} s", step.name),
            Ok(Count { passed, failed }) => {
                failures.push((step.name, anyhow!("{passed} passed, {failed} failed in {seconds:.1} s")));
            }
            Err(error) => failures.push((step.name, error)),
        }
        if total.failed > 0 && !options.keep_going {
            break;
        }
    }
    let part = if let [part] = options.parts() { format!(" --{}", part.name()) } else { String::new() };
    for (step, error) in failures {
        println!("\nstep `{step}` failed: {error:#}\nto run it alone: cargo xtask test{part} --only {step}");
    }
    total
}

fn prerequisites(parts: &[Part]) -> Result<Count> {
    if parts == [Part::Quick] {
        install::npm()?;
        install::worker_python()?;
    } else {
        install::everything(parts.contains(&Part::Long))?;
    }
    Ok(Count::ONE)
}

fn packages() -> Result<Count> {
    install::client()?;
    install::worker_js()?;
    Ok(Count::ONE)
}

/// The rest kills one node. The long part runs all short scenarios, which include that round.
fn node_chaos(parts: &[Part]) -> Result<Count> {
    chaos::short(if parts.contains(&Part::Long) { &chaos::SHORT } else { &[chaos::ONE_KILL] })
}

/// The quick part deploys to all instances, and the rest stops and kills them. The long part runs the short trials.
fn worker_chaos(parts: &[Part]) -> Result<Count> {
    let mut sum = Count::default();
    for part in parts {
        sum += chaos::workers::short(match part {
            // The test sends at a fixed rate even on a slow machine. With this tick, half a core is enough for its
            // three instances.
            Part::Quick => &["--level", "recover", "--kinds", "deploy", "--tick", "300"],
            Part::Rest => &["--level", "default", "--kinds", "restart-node,kill-worker,kill-node"],
            Part::Long => &[],
        })?;
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    fn options(words: &str) -> Options {
        Cli::parse_from(["test"].into_iter().chain(words.split_whitespace())).options
    }

    fn step(name: &'static str, run: fn() -> Result<Count>) -> Step {
        super::step(name, "something", Whole(run))
    }

    #[test]
    fn the_plan_runs_each_step_and_repeats_no_work() {
        for step in STEPS {
            let runs = [Part::Quick, Part::Rest, Part::Long]
                .map(|part| part.steps().filter(|name| *name == step.name).count());
            match step.work {
                Whole(_) => assert_eq!(runs.iter().sum::<usize>(), 1, "{}", step.name),
                Suite(_) => {
                    let has_files =
                        [Part::Quick, Part::Rest, Part::Long].map(|part| Files::of(step.name, &[part], &[]).is_ok());
                    assert_eq!(runs, has_files.map(usize::from), "{}", step.name);
                }
                Split(_) => assert!(matches!(runs, [0 | 1, 1, 1]), "{}", step.name),
                Build(_) => assert_eq!(runs, [1, 1, 1], "{}", step.name),
            }
        }
        for name in Part::ALL.iter().flat_map(|part| part.steps()) {
            assert!(STEPS.iter().any(|step| step.name == name), "{name}");
        }
    }

    #[test]
    fn the_flags_select_the_parts() {
        for words in ["", "--quick", "--quick --only e2e-js"] {
            assert_eq!(options(words).parts(), [Part::Quick], "{words}");
        }
        for words in ["--all", "--list", "--only nextest"] {
            assert_eq!(options(words).parts(), Part::ALL, "{words}");
        }
        assert_eq!(options("--rest --only nextest").parts(), [Part::Rest]);
        assert_eq!(options("--all").steps().unwrap().len(), STEPS.len());
    }

    #[test]
    fn the_first_step_that_fails_ends_the_run_and_is_counted() {
        let steps = [
            &step("good", || Ok(Count::of(3, 0))),
            &step("bad", || Ok(Count::of(1, 2))),
            &step("later", || Ok(Count::of(100, 0))),
        ];
        assert_eq!(run_in_sequence(&steps, &options("")), Count::of(4, 2));
        assert_eq!(run_in_sequence(&steps, &options("--keep-going")), Count::of(104, 2));
    }

    #[test]
    fn a_step_that_cannot_run_counts_as_one_failure() {
        let steps = [&step("good", || Ok(Count::ONE)), &step("broken", || Err(anyhow!("no compiler")))];
        assert_eq!(run_in_sequence(&steps, &options("")), Count::of(1, 1));
    }

    #[test]
    fn paths_select_the_steps_of_their_files() {
        let steps = options("workers/resume transports/client_test.py").steps().unwrap();
        assert_eq!(steps.iter().map(|step| step.name).collect::<Vec<_>>(), ["e2e-python", "worker-js"]);
        assert!(options("workers/resume workers/res").steps().is_err());
    }

    #[test]
    fn the_linters_run_in_the_rest_and_only_the_package_build_in_the_quick_part() {
        for step in Options::linters().steps().unwrap() {
            assert!(step.parts(Part::ALL) == [Part::Rest] || step.name == plan::PACKAGES, "{}", step.name);
        }
    }

    #[test]
    fn an_unknown_step_or_one_of_another_part_is_refused() {
        assert!(options("--only nonsense").steps().is_err());
        assert!(options("--quick --only browser").steps().is_err());
    }
}
