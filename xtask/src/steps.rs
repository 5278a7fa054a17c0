//! `cargo xtask test`: runs every check and test in order, times each step, and stops at the first that fails.
//!
//! Invariants: the last line is `N passed, N failed`, summed from the runners' output, even when a step fails; each
//! step installs its own prerequisites, so it can run alone with `--only`; no test is retried.

mod lint;
mod workers;

use crate::counts::{self, Count};
use crate::run::Finished;
use crate::{chaos, clock, docs, fuzz, install, instructions, kube, run, tidy};
use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::process::Command;

/// A step: its name on the command line, a description of what it checks, and its function.
struct Step {
    name: &'static str,
    description: &'static str,
    run: fn() -> Result<Count>,
}

const STEPS: [Step; 21] = [
    Step { name: "install", description: "what is missing is installed", run: installed },
    Step { name: "fmt", description: "the sources are formatted", run: fmt },
    Step { name: "clippy", description: "no lint warns", run: clippy },
    Step { name: "eslint", description: "JavaScript and TypeScript pass ESLint", run: lint::eslint },
    Step { name: "ruff", description: "Python passes Ruff's default rules", run: lint::ruff },
    Step { name: "fuzz-check", description: "the fuzz targets compile, which no other step does", run: fuzz::compiles },
    Step { name: "tidy", description: "the repository conventions hold", run: tidied },
    Step { name: "deny", description: "licences, sources and bans of the dependency tree", run: deny },
    Step { name: "nextest", description: "unit and integration tests of all crates", run: nextest },
    Step {
        name: "instructions",
        description: "no hot function is 10 % above its instruction baseline",
        run: instructions::check,
    },
    Step { name: "doctest", description: "examples in the documentation of the code", run: doctest },
    Step { name: "build", description: "the binaries that the next steps start", run: build },
    Step { name: "e2e-js", description: "the official JavaScript client on one and on three processes", run: e2e_js },
    Step { name: "client", description: "the client package loses no room messages, also in React", run: client },
    Step { name: "e2e-python", description: "python-socketio on one and on three processes", run: e2e_python },
    Step { name: "worker-js", description: "socket.io applications run behind real nodes", run: workers::js },
    Step { name: "worker-py", description: "python-socketio applications run behind real nodes", run: workers::python },
    Step {
        name: "chaos",
        description: "real nodes form a cluster, scale and are killed; all clients see one order, and nothing is lost",
        run: chaos::short,
    },
    Step {
        name: "browser",
        description: "the chat page, the demo, the Admin UI and a report in a headless browser",
        run: browser,
    },
    Step { name: "docs", description: "the commands in README.md and docs/ succeed", run: docs::run },
    Step { name: "k8s", description: "the manifests render, validate, agree with each other, and run", run: kube::run },
];

/// The suites that need a browser.
const BROWSER: [&str; 5] =
    ["admin_ui.test.mjs", "browser.test.mjs", "demo.test.mjs", "endings_browser.test.mjs", "report.test.mjs"];

/// Runs all steps, or those named; true when none failed.
pub(crate) fn test(only: &[String], list: bool) -> Result<bool> {
    if list {
        STEPS.iter().for_each(|step| println!("{:<12} {}", step.name, step.description));
        return Ok(true);
    }
    if let Some(unknown) = only.iter().find(|name| STEPS.iter().all(|step| step.name != **name)) {
        bail!("no step is called `{unknown}`: see `cargo xtask test --list`");
    }
    let chosen = STEPS.iter().filter(|step| only.is_empty() || only.iter().any(|name| name == step.name));
    let start = clock::now();
    let (total, failure) = run_all(chosen);
    if let Some((step, error)) = &failure {
        println!("\nstep `{step}` failed: {error:#}\nto run it alone: cargo xtask test --only {step}");
    }
    println!("\nall steps took {:.0} s", start.elapsed().as_secs_f64());
    println!("{} passed, {} failed", total.passed, total.failed);
    Ok(failure.is_none())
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

fn installed() -> Result<Count> {
    install::everything()?;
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
    if !tidy::command()? {
        bail!("the findings are above");
    }
    Ok(Count::ONE)
}

/// Runs cargo-deny without the advisory check, because the advisory database is not available everywhere. Instead,
/// `cargo xtask tidy` enforces minimum versions of crates with known flaws.
fn deny() -> Result<Count> {
    let mut deny = run::command(install::python()?.with_file_name("cargo-deny"));
    run::check(deny.args(["--locked", "check", "bans", "licenses", "sources"]))?;
    Ok(Count::ONE)
}

fn nextest() -> Result<Count> {
    install::nextest()?;
    let arguments = ["nextest", "run", "--locked", "--workspace", "--no-fail-fast", "--profile", "ci"];
    counted(&run::tee(&mut run::cargo(&arguments))?, counts::nextest)
}

fn doctest() -> Result<Count> {
    counted(&run::tee(&mut run::cargo(&["test", "--locked", "--workspace", "--doc"]))?, counts::libtest)
}

/// Builds the binaries with the same profile and packages as the tests, so that nothing is compiled twice. Fewer
/// packages would change the features of shared dependencies.
pub(crate) fn build() -> Result<Count> {
    run::check(&mut run::cargo(&["build", "--locked", "--workspace", "--bins", "--examples"]))?;
    Ok(Count::ONE)
}

/// Where `build` leaves the binaries.
pub(crate) fn binaries() -> PathBuf {
    run::target().join("debug")
}

/// Builds the binaries and passes their paths to the command, in the environment variables that the end-to-end suites
/// read.
pub(crate) fn with_binaries(command: &mut Command) -> Result<&mut Command> {
    build()?;
    let folder = binaries();
    Ok(command.env("STARLING_BIN", folder.join("starling")).env("LOADTEST_BIN", folder.join("loadtest")))
}

fn e2e_js() -> Result<Count> {
    install::npm()?;
    install::balancers()?;
    install::redis()?;
    install::prometheus()?;
    node_tests(|name| name.ends_with(".test.mjs") && !BROWSER.contains(&name))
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
    let mut files: Vec<PathBuf> = std::fs::read_dir(&folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<PathBuf>>>()?
        .into_iter()
        .filter(|path| path.file_name().is_some_and(|name| wanted(&name.to_string_lossy())))
        .collect();
    files.sort();
    let chromium = install::chromium()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-concurrency=2", "--test-reporter=spec"]).args(&files);
    node.current_dir(&folder).env("CHROMIUM", &chromium);
    counted(
        &run::tee(with_binaries(node.env("STARLING_SCREENSHOTS", run::target().join("screenshots")))?)?,
        counts::node,
    )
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
        Step { name, description: "something", run }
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
