//! `cargo xtask test`: the steps, and the totals of a run.
//!
//! Invariants: the last line is `N passed, N failed`, summed from the runners' output, even when a step fails; each
//! step installs its own prerequisites, so it can run alone with `--only`; no test is retried.

mod examples;
mod files;
mod lanes;
mod lint;
mod plan;
mod rust;
mod workers;

use crate::binaries::with_binaries;
use crate::counts::{self, Count};
use crate::run::Finished;
use crate::{apps, chaos, clock, compat, dist, docs, fuzz, install, instructions, kube, run, tidy};
use Work::{Build, Split, Whole};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use plan::Part;
use std::process::Command;

#[derive(Args)]
pub(crate) struct Options {
    /// Run the quick part: linters, and tests that need no root and no more system packages. This is the default.
    #[arg(long, group = "part")]
    quick: bool,
    /// Run only the tests that the quick part leaves out.
    #[arg(long, group = "part")]
    rest: bool,
    /// Run the quick part, and then the rest.
    #[arg(long, group = "part")]
    all: bool,
    /// Run only this step (repeatable). Without --quick or --rest, it runs its tests of both parts.
    #[arg(long, value_name = "STEP")]
    only: Vec<String>,
    /// Print the steps and their parts, and stop. Without --quick or --rest, it prints those of both parts.
    #[arg(long)]
    list: bool,
}

impl Options {
    fn parts(&self) -> &'static [Part] {
        if self.rest {
            &[Part::Rest]
        } else if !self.quick && (self.all || self.list || !self.only.is_empty()) {
            Part::BOTH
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
            ensure!(steps.iter().any(|step| step.name == name), "the step `{name}` belongs to the other part");
        }
        steps.retain(|step| self.only.is_empty() || self.only.iter().any(|name| name == step.name));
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
    /// Runs in both parts, and does only the work of those that it receives.
    Split(fn(&[Part]) -> Result<Count>),
    /// Runs in both parts, and does nothing if its output is up to date.
    Build(fn() -> Result<Count>),
}

impl Step {
    /// Those of these parts in which the step runs.
    fn parts(&self, parts: &[Part]) -> Vec<Part> {
        parts.iter().copied().filter(|part| part.steps().any(|name| name == self.name)).collect()
    }
}

const fn step(name: &'static str, description: &'static str, work: Work) -> Step {
    Step { name, description, work }
}

const STEPS: &[Step] = &[
    step("fmt", "the sources are formatted", Whole(fmt)),
    step("tidy", "the repository conventions hold", Whole(tidied)),
    step("test-files", "each JavaScript and Python test file runs in exactly one part", Whole(files::check)),
    step("ruff", "Python passes Ruff", Whole(lint::ruff)),
    step("mypy", "the Python package and the Python examples type-check", Whole(lint::mypy)),
    step("deny", "licences, sources and bans of the dependency tree", Whole(deny)),
    step("eslint", "JavaScript and TypeScript pass ESLint", Whole(lint::eslint)),
    step("packages", "the npm packages type-check and build", Build(packages)),
    step("clippy", "no lint warns", Whole(clippy)),
    step("install", "what is missing is installed", Split(prerequisites)),
    step(plan::BUILD, "the Rust tests, and the binaries that the tests start", Build(rust::build)),
    step("nextest", "the unit and integration tests of all crates", Split(rust::nextest)),
    step("simulation", "the simulators of replication and membership", Whole(rust::simulation)),
    step("instructions", "no hot function is 10 % above its instruction baseline", Whole(instructions::check)),
    step("doctest", "examples in the documentation of the code", Whole(rust::doctest)),
    step("fuzz-check", "the fuzz targets compile, which no other step checks", Whole(fuzz::compiles)),
    step("e2e-js", "the official JavaScript client on one and on three processes", Split(e2e_js)),
    step("k8s", "the chart and the manifests render, validate and agree with each other", Whole(kube::run)),
    step("compat", "no route, key, flag, metric, chart value or export of the release is gone", Whole(compat::names)),
    step("rust-api", "programs that use the library crates of the release still compile", Whole(compat::rust_api)),
    step("client", "the client package loses no room messages, also in React", Whole(client)),
    step("e2e-python", "python-socketio on one and on three processes", Whole(e2e_python)),
    step("worker-js", "socket.io applications run behind real nodes", Split(workers::js)),
    step("worker-py", "python-socketio applications run behind real nodes", Split(workers::python)),
    step("docs", "the commands in README.md and docs/ succeed", Whole(docs::run)),
    step("installs", "the npm packages and the wheels install without Rust and run a chat", Whole(installs)),
    step("promises", "revocation, token expiry and reload meet their documented time limits", Whole(promises)),
    step("browser", "the chat page, the demo, the Admin UI and a report in a headless browser", Whole(browser)),
    step("chaos", "real nodes scale and are killed; clients see one order and lose nothing", Whole(chaos::short)),
    step("worker-chaos", "workers on three nodes deploy and crash; clients lose nothing", Split(workers::trials)),
    step("apps", "real applications deploy no worse than on a stock server", Whole(apps::short)),
    step("examples", "the examples type-check, start as their READMEs show, and deploy", Whole(examples::run)),
];

/// Starts the last two lines of a run.
const TOTALS: &str = "\nall steps took";

/// Runs the parts in their lanes, or the named steps in sequence; true when none failed.
pub(crate) fn test(options: &Options) -> Result<bool> {
    let (parts, steps) = (options.parts(), options.steps()?);
    if options.list {
        for step in steps {
            let parts: Vec<&str> = step.parts(parts).into_iter().map(Part::name).collect();
            println!("{:<13} {:<12} {}", step.name, parts.join(", "), step.description);
        }
        return Ok(true);
    }
    let start = clock::now();
    let total = if options.only.is_empty() {
        run_in_lanes(parts)?
    } else {
        let (total, failure) = run_all(steps.into_iter(), parts);
        if let Some((step, error)) = &failure {
            let part = if let [part] = parts { format!(" --{}", part.name()) } else { String::new() };
            println!("\nstep `{step}` failed: {error:#}\nto run it alone: cargo xtask test{part} --only {step}");
        }
        total
    };
    println!("{TOTALS} {:.0} s", start.elapsed().as_secs_f64());
    println!("{} passed, {} failed", total.passed, total.failed);
    Ok(total.failed == 0)
}

fn run_in_lanes(parts: &[Part]) -> Result<Count> {
    // Clippy and the build need `make`, and do not wait for the `install` step.
    install::make()?;
    let children = lanes::Children::new()?;
    let outcomes = lanes::run_all(parts, |job| children.run(job));
    for outcome in &outcomes {
        if let Some(output) = &outcome.failure {
            println!("\n--- the output of the failed step {}\n{output}", outcome.job.step);
        }
    }
    println!("\n--- the time of each step; some ran at the same time");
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

/// Runs steps until one fails. Returns the total test count, and the name and error of the failed step, if any.
fn run_all<'a>(steps: impl Iterator<Item = &'a Step>, parts: &[Part]) -> (Count, Option<(&'a str, anyhow::Error)>) {
    let mut total = Count::default();
    for step in steps {
        println!("\n=== {}: {}", step.name, step.description);
        let start = clock::now();
        let outcome = match step.work {
            Whole(run) | Build(run) => run(),
            Split(run) => run(parts),
        };
        let seconds = start.elapsed().as_secs_f64();
        match outcome {
            Ok(count) if count.failed == 0 => {
                println!("=== {} ok: {} passed in {seconds:.1} s", step.name, count.passed);
                total += count;
            }
            Ok(count) => {
                total += count;
                let error = anyhow::anyhow!("{} passed, {} failed in {seconds:.1} s", count.passed, count.failed);
                return (total, Some((step.name, error)));
            }
            Err(error) => {
                total += Count::of(0, 1);
                return (total, Some((step.name, error)));
            }
        }
    }
    (total, None)
}

fn prerequisites(parts: &[Part]) -> Result<Count> {
    if parts.contains(&Part::Rest) {
        install::everything()?;
    } else {
        install::npm()?;
        install::nextest()?;
    }
    Ok(Count::ONE)
}

fn packages() -> Result<Count> {
    install::client()?;
    install::worker_js()?;
    Ok(Count::ONE)
}

fn installs() -> Result<Count> {
    counted(&dist::test_packages()?, counts::node)
}

fn fmt() -> Result<Count> {
    run::check(&mut run::cargo(&["fmt", "--all", "--check"])).context("format with `cargo fmt --all`")?;
    Ok(Count::ONE)
}

fn clippy() -> Result<Count> {
    let arguments = ["clippy", "--locked", "--workspace", "--all-targets", "--", "-D", "warnings"];
    run::check(&mut run::cargo(&arguments))?;
    Ok(Count::ONE)
}

fn tidied() -> Result<Count> {
    ensure!(tidy::command()?, "the findings are above");
    Ok(Count::ONE)
}

/// Runs cargo-deny without the advisory check, because the advisory database is not available everywhere. Instead,
/// `cargo xtask tidy` enforces minimum versions of crates with known flaws.
fn deny() -> Result<Count> {
    let mut deny = run::command(install::python()?.with_file_name("cargo-deny"));
    run::check(deny.args(["--locked", "check", "bans", "licenses", "sources"]))?;
    Ok(Count::ONE)
}

fn e2e_js(parts: &[Part]) -> Result<Count> {
    let mut node = node_tests("e2e-js", parts)?;
    if parts.contains(&Part::Rest) {
        install::balancers()?;
        install::redis()?;
        install::prometheus()?;
        with_browser(&mut node)?;
    }
    run_node(&mut node)
}

fn promises() -> Result<Count> {
    run_node(&mut node_tests("promises", Part::BOTH)?)
}

fn browser() -> Result<Count> {
    run_node(with_browser(&mut node_tests("browser", Part::BOTH)?)?)
}

fn client() -> Result<Count> {
    install::npm()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=1", "--test-reporter=spec"]).args(files::of("client", Part::BOTH)?);
    run_node(node.current_dir(install::client()?))
}

/// The command for a step's files in `tests`. Two files run at a time, because each mostly waits for its own server
/// processes.
fn node_tests(step: &str, parts: &[Part]) -> Result<Command> {
    install::npm()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=2", "--test-reporter=spec"]).args(files::of(step, parts)?);
    node.current_dir(install::tests());
    Ok(node)
}

fn with_browser(node: &mut Command) -> Result<&mut Command> {
    Ok(node.env("CHROMIUM", install::chromium()?).env("STARLING_SCREENSHOTS", run::target().join("screenshots")))
}

fn run_node(node: &mut Command) -> Result<Count> {
    counted(&run::tee(with_binaries(node)?)?, counts::node)
}

fn e2e_python() -> Result<Count> {
    install::npm()?;
    install::openssl()?;
    let files = files::of("e2e-python", Part::BOTH)?;
    let mut python = run::command(install::python()?);
    python.args(["-m", "unittest", "-v"]).args(files);
    python.env("PYTHONPATH", std::env::join_paths(["support", "transports"].map(|name| install::tests().join(name)))?);
    counted(&run::tee(with_binaries(python.current_dir(install::tests()))?)?, counts::unittest)
}

/// Parses a test runner's counts. A runner that reports no failure but exits non-zero is an error.
fn counted(finished: &Finished, read: fn(&str) -> Result<Count>) -> Result<Count> {
    let count = read(&finished.output)?;
    if !finished.success && count.failed == 0 {
        bail!("the runner exited with an error after {} tests passed", count.passed);
    }
    Ok(count)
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
            let runs = [Part::Quick, Part::Rest].map(|part| part.steps().filter(|name| *name == step.name).count());
            match step.work {
                Whole(_) => assert_eq!(runs[0] + runs[1], 1, "{}", step.name),
                Split(_) | Build(_) => assert_eq!(runs, [1, 1], "{}", step.name),
            }
        }
        for name in Part::BOTH.iter().flat_map(|part| part.steps()) {
            assert!(STEPS.iter().any(|step| step.name == name), "{name}");
        }
    }

    #[test]
    fn the_flags_select_the_parts() {
        for words in ["", "--quick", "--quick --only nextest"] {
            assert_eq!(options(words).parts(), [Part::Quick], "{words}");
        }
        for words in ["--all", "--list", "--only nextest"] {
            assert_eq!(options(words).parts(), Part::BOTH, "{words}");
        }
        assert_eq!(options("--rest --only nextest").parts(), [Part::Rest]);
        assert_eq!(options("--all").steps().unwrap().len(), STEPS.len());
    }

    #[test]
    fn the_first_step_that_fails_ends_the_run_and_is_counted() {
        let steps = [
            step("good", || Ok(Count::of(3, 0))),
            step("bad", || Ok(Count::of(1, 2))),
            step("never", || Ok(Count::of(100, 0))),
        ];
        let (total, failure) = run_all(steps.iter(), Part::BOTH);
        assert_eq!(total, Count::of(4, 2));
        assert_eq!(failure.unwrap().0, "bad");
    }

    #[test]
    fn a_step_that_cannot_run_counts_as_one_failure() {
        let steps = [step("good", || Ok(Count::ONE)), step("broken", || bail!("no compiler"))];
        let (total, failure) = run_all(steps.iter(), Part::BOTH);
        assert_eq!(total, Count::of(1, 1));
        assert_eq!(failure.unwrap().0, "broken");
    }

    #[test]
    fn a_runner_that_dies_after_its_summary_does_not_pass() {
        let mut dies = run::command("sh");
        dies.args(["-c", "echo 'test result: ok. 3 passed; 0 failed'; exit 1"]);
        assert!(counted(&run::tee(&mut dies).unwrap(), counts::libtest).is_err());
    }

    #[test]
    fn an_unknown_step_or_one_of_the_other_part_is_refused() {
        assert!(options("--only nonsense").steps().is_err());
        assert!(options("--quick --only browser").steps().is_err());
    }
}
