//! The steps of `cargo xtask test` that run JavaScript and Python test files against real nodes.
//!
//! Invariant: a step installs system packages only for files outside the quick part.

use super::files::Files;
use super::plan::Part;
use crate::binaries::with_binaries;
use crate::counts::{self, Count, counted};
use crate::{dist, install, run};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

/// Two files run at a time, because each mostly waits for its own nodes.
const TWO_FILES: &str = "--test-concurrency=2";
const ONE_FILE: &str = "--test-concurrency=1";

pub(super) fn e2e_js(files: &Files) -> Result<Count> {
    files.may_need(install::balancers)?;
    files.may_need(install::redis)?;
    files.may_need(install::prometheus)?;
    files.may_need(install::machines)?;
    files.may_need(install::worker_js)?;
    browser(files)
}

pub(super) fn browser(files: &Files) -> Result<Count> {
    run_node(with_browser(&mut node(files, &[TWO_FILES])?, files)?)
}

pub(super) fn promises(files: &Files) -> Result<Count> {
    run_node(&mut node(files, &[ONE_FILE])?)
}

pub(super) fn client(files: &Files) -> Result<Count> {
    run_node(node(files, &[ONE_FILE])?.current_dir(install::client()?))
}

pub(super) fn worker_js(files: &Files) -> Result<Count> {
    files.may_need(install::agents)?;
    files.may_need(install::machines)?;
    files.may_need(install::openssl)?;
    files.may_need(install::balancers)?;
    files.may_need(install::redis)?;
    files.may_need(install::postgres)?;
    run_node(with_browser(&mut worker_node(files, &install::worker_python()?)?, files)?)
}

/// Repeats the workers' quick tests on the newest Python, because the Python worker package uses private members of
/// Python's runtime.
pub(super) fn worker_newest() -> Result<Count> {
    let python = install::newest_python()?;
    let quick = |step| Files::of(step, &[Part::Quick], &[]);
    let mut count = run_node(&mut worker_node(&quick("worker-js")?, &python)?)?;
    count += run_pytest(&quick("worker-py")?, &python)?;
    Ok(count)
}

/// All examples share the pinned packages of `tests/examples`, and nothing is written to `examples`.
pub(super) fn examples(files: &Files) -> Result<Count> {
    install::npm_of(&install::tests().join("examples"))?;
    install::worker_js()?;
    files.may_need(install::redis)?;
    run_node(with_browser(node(files, &[ONE_FILE])?.env("EXAMPLES_PYTHON", install::examples_python()?), files)?)
}

/// The step has a single file, which `dist` also runs on a release.
pub(super) fn installs(_: &Files) -> Result<Count> {
    counted(&dist::test_packages()?, counts::node)
}

pub(super) fn e2e_python(files: &Files) -> Result<Count> {
    install::npm()?;
    files.may_need(install::openssl)?;
    let mut python = run::command(install::python()?);
    python.args(["-B", "-m", "unittest", "-v"]).args(files.paths()).current_dir(install::tests());
    python.env("PYTHONPATH", std::env::join_paths(["support", "transports"].map(|name| install::tests().join(name)))?);
    counted(&run::tee(with_binaries(&mut python)?)?, counts::unittest)
}

pub(super) fn worker_py(files: &Files) -> Result<Count> {
    files.may_need(install::redis)?;
    run_pytest(files, &install::worker_python()?)
}

fn run_pytest(files: &Files, python: &Path) -> Result<Count> {
    let mut pytest = run::command(python);
    pytest.args(["-B", "-m", "pytest", "-q"]).args(files.paths()).current_dir(run::root().join("worker/python"));
    // Each process that imports aiohttp or Tornado would read all public authorities several times.
    pytest.env("SSL_CERT_FILE", "/dev/null").env_remove("NODE_EXTRA_CA_CERTS");
    counted(&run::tee(with_binaries(&mut pytest)?)?, counts::pytest)
}

fn worker_node(files: &Files, python: &Path) -> Result<Command> {
    // Use a long timeout, because the comparisons with stock servers take minutes.
    let mut node = node(files, &[TWO_FILES, "--test-timeout=900000"])?;
    node.current_dir(install::worker_js()?).env("WORKER_PYTHON", python);
    Ok(node)
}

fn node(files: &Files, flags: &[&str]) -> Result<Command> {
    install::npm()?;
    let mut node = run::command("node");
    node.args(["--test", "--test-reporter=spec"]).args(flags).args(files.paths()).current_dir(install::tests());
    // Only npm needs the machine's extra authorities, and reading them can triple the time that Node.js takes to start.
    node.env_remove("NODE_EXTRA_CA_CERTS").envs(std::env::var_os("NODE_EXTRA_CA_CERTS").map(|it| ("REGISTRY_CA", it)));
    Ok(node)
}

fn with_browser<'a>(node: &'a mut Command, files: &Files) -> Result<&'a mut Command> {
    node.envs(files.may_need(install::chromium)?.map(|chromium| ("CHROMIUM", chromium)));
    Ok(node.env("STARLING_SCREENSHOTS", run::target().join("screenshots")))
}

fn run_node(node: &mut Command) -> Result<Count> {
    counted(&run::tee(with_binaries(node)?)?, counts::node)
}
