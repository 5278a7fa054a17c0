//! `cargo xtask test`: the steps, and the totals of a run.
//!
//! Invariants: the last line is `N passed, N failed`, summed from the runners' output, even when a step fails; each
//! step installs its own prerequisites, so it can run alone with `--only`; no test is retried.

mod lanes;
mod lint;
mod workers;

use crate::binaries::{self, with_binaries};
use crate::counts::{self, Count};
use crate::run::Finished;
use crate::{apps, chaos, clock, compat, docs, fuzz, install, instructions, kube, run, tidy};
use anyhow::{Context, Result, bail, ensure};
use lanes::Lane::{self, Binaries, Checks, Compute, Processes, Suites, Tools, Trials};

/// A step of `cargo xtask test`.
struct Step {
    name: &'static str,
    lane: Lane,
    /// What the step checks.
    description: &'static str,
    run: fn() -> Result<Count>,
}

const fn step(name: &'static str, lane: Lane, description: &'static str, run: fn() -> Result<Count>) -> Step {
    Step { name, lane, description, run }
}

const STEPS: [Step; 27] = [
    step("fmt", Tools, "the sources are formatted", fmt),
    step("install", Tools, "what is missing is installed", || install::everything().map(|()| Count::ONE)),
    step("tidy", Tools, "the repository conventions hold", tidied),
    step("eslint", Tools, "JavaScript and TypeScript pass ESLint", lint::eslint),
    step("ruff", Tools, "Python passes Ruff's default rules", lint::ruff),
    step("deny", Tools, "licences, sources and bans of the dependency tree", deny),
    step("packages", Tools, "the npm packages type-check and build", packages),
    step("build", Binaries, "the binaries that the tests start", || binaries::build().map(|()| Count::ONE)),
    step("simulation", Compute, "the Rust tests that use no real time: codecs and simulators", || {
        rust_tests("simulation")
    }),
    step("clippy", Checks, "no lint warns", clippy),
    step("instructions", Compute, "no hot function is 10 % above its instruction baseline", instructions::check),
    step("doctest", Compute, "examples in the documentation of the code", doctest),
    step("fuzz-check", Checks, "the fuzz targets compile, which no other step checks", fuzz::compiles),
    step("e2e-js", Suites, "the official JavaScript client on one and on three processes", e2e_js),
    step("k8s", Suites, "the chart and the manifests render, validate and agree with each other", kube::run),
    step("compat", Suites, "no route, key, flag, metric, chart value or export of the release is gone", compat::quick),
    step("client", Processes, "the client package loses no room messages, also in React", client),
    step("e2e-python", Processes, "python-socketio on one and on three processes", e2e_python),
    step("worker-js", Processes, "socket.io applications run behind real nodes", workers::js),
    step("worker-py", Processes, "python-socketio applications run behind real nodes", workers::python),
    step("docs", Processes, "the commands in README.md and docs/ succeed", docs::run),
    step("nextest", Processes, "the other unit and integration tests of all crates", || rust_tests("ci")),
    step("promises", Trials, "revocation, token expiry and reload meet their documented time limits", promises),
    step("browser", Trials, "the chat page, the demo, the Admin UI and a report in a headless browser", browser),
    step("chaos", Trials, "real nodes scale and are killed; clients see one order and lose nothing", chaos::short),
    step("worker-chaos", Trials, "workers deploy and crash; clients lose nothing", chaos::workers::short),
    step("apps", Trials, "real applications deploy no worse than on a stock server", apps::short),
];

/// Starts the last two lines of a run.
const TOTALS: &str = "\nall steps took";

/// The suites that need a browser.
const BROWSER: [&str; 5] =
    ["admin_ui.test.mjs", "browser.test.mjs", "demo.test.mjs", "endings_browser.test.mjs", "report.test.mjs"];

/// The suite that needs an idle machine.
const PROMISES: &str = "promises.test.mjs";

/// Runs all steps in their lanes, or the named ones in sequence; true when none failed.
pub(crate) fn test(only: &[String], list: bool) -> Result<bool> {
    if list {
        STEPS.iter().for_each(|step| println!("{:<12} {}", step.name, step.description));
        return Ok(true);
    }
    if let Some(unknown) = only.iter().find(|name| STEPS.iter().all(|step| step.name != **name)) {
        bail!("no step is called `{unknown}`: see `cargo xtask test --list`");
    }
    let start = clock::now();
    let total = if only.is_empty() {
        run_in_lanes()?
    } else {
        let (total, failure) = run_all(STEPS.iter().filter(|step| only.iter().any(|name| name == step.name)));
        if let Some((step, error)) = &failure {
            println!("\nstep `{step}` failed: {error:#}\nto run it alone: cargo xtask test --only {step}");
        }
        total
    };
    println!("{TOTALS} {:.0} s", start.elapsed().as_secs_f64());
    println!("{} passed, {} failed", total.passed, total.failed);
    Ok(total.failed == 0)
}

fn run_in_lanes() -> Result<Count> {
    // The build needs `make`, and starts at the same time as the `install` step.
    install::make()?;
    let children = lanes::Children::new()?;
    let mut total = Count::default();
    for outcome in lanes::run_all(&STEPS.map(|step| (step.name, step.lane)), |step, lane| children.run(step, lane)) {
        total += outcome.count;
        if let Some(output) = outcome.failure {
            println!("\n--- the output of the failed step {}\n{output}", outcome.step);
        }
    }
    Ok(total)
}

/// Runs steps until one fails. Returns the total test count, and the name and error of the failed step, if any.
fn run_all<'a>(steps: impl Iterator<Item = &'a Step>) -> (Count, Option<(&'a str, anyhow::Error)>) {
    let mut total = Count::default();
    for step in steps {
        println!("\n=== {}: {}", step.name, step.description);
        let start = clock::now();
        let outcome = (step.run)();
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

fn packages() -> Result<Count> {
    install::client()?;
    install::worker_js()?;
    Ok(Count::ONE)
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

/// Runs the tests that a profile of `.config/nextest.toml` selects.
fn rust_tests(profile: &str) -> Result<Count> {
    install::nextest()?;
    let arguments = ["nextest", "run", "--locked", "--workspace", "--no-fail-fast", "--profile", profile];
    counted(&run::tee(&mut run::cargo(&arguments))?, counts::nextest)
}

fn doctest() -> Result<Count> {
    counted(&run::tee(&mut run::cargo(&["test", "--locked", "--workspace", "--doc"]))?, counts::libtest)
}

fn e2e_js() -> Result<Count> {
    install::npm()?;
    install::balancers()?;
    install::redis()?;
    install::prometheus()?;
    node_tests(|name| name.ends_with(".test.mjs") && !BROWSER.contains(&name) && name != PROMISES)
}

fn promises() -> Result<Count> {
    install::npm()?;
    node_tests(|name| name == PROMISES)
}

fn client() -> Result<Count> {
    install::npm()?;
    let folder = install::client()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=1", "--test-reporter=spec", "test/"]).current_dir(&folder);
    counted(&run::tee(with_binaries(&mut node)?)?, counts::node)
}

fn browser() -> Result<Count> {
    install::npm()?;
    node_tests(|name| BROWSER.contains(&name))
}

/// Runs the end-to-end suites whose file name matches. Two files run at a time, because each mostly waits for its own
/// server processes.
fn node_tests(wanted: impl Fn(&str) -> bool) -> Result<Count> {
    let folder = install::e2e();
    let mut files = run::list(&folder)?;
    files.retain(|path| path.file_name().is_some_and(|name| wanted(&name.to_string_lossy())));
    let chromium = install::chromium()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=2", "--test-reporter=spec"]).args(&files);
    node.current_dir(&folder).env("CHROMIUM", &chromium).env("STARLING_SCREENSHOTS", run::target().join("screenshots"));
    counted(&run::tee(with_binaries(&mut node)?)?, counts::node)
}

fn e2e_python() -> Result<Count> {
    install::npm()?;
    let program = install::python()?;
    let mut python = run::command(&program);
    python.args(["-m", "unittest", "discover", "-v", "-p", "*_test.py"]).current_dir(install::e2e());
    counted(&run::tee(with_binaries(&mut python)?)?, counts::unittest)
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

    fn step(name: &'static str, run: fn() -> Result<Count>) -> Step {
        super::step(name, Tools, "something", run)
    }

    #[test]
    fn the_first_step_that_fails_ends_the_run_and_is_counted() {
        let steps = [
            step("good", || Ok(Count::of(3, 0))),
            step("bad", || Ok(Count::of(1, 2))),
            step("never", || Ok(Count::of(100, 0))),
        ];
        let (total, failure) = run_all(steps.iter());
        assert_eq!(total, Count::of(4, 2));
        assert_eq!(failure.unwrap().0, "bad");
    }

    #[test]
    fn a_step_that_cannot_run_counts_as_one_failure() {
        let steps = [step("good", || Ok(Count::ONE)), step("broken", || bail!("no compiler"))];
        let (total, failure) = run_all(steps.iter());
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
    fn an_unknown_step_is_refused_before_anything_runs() {
        assert!(test(&["nonsense".to_owned()], false).is_err());
    }
}
