//! Builds a copy of the tree, and runs the test that must detect an injected bug. Each function returns a description
//! if the test fails.

use super::TreeCopy;
use crate::{counts, install, run};
use anyhow::{Context, Result, bail};
use std::process::Command;

/// Runs a test of `node`, given by its path, or an end-to-end test, given as `SUITE.test.mjs NAME PATTERN`.
pub(super) fn in_node(copy: &TreeCopy, test: &str) -> Result<Option<String>> {
    let Some((suite, name)) = test.split_once(".test.mjs ") else { return unit_fails(copy, "node", test) };
    run::check(&mut copy.cargo(&["build", "--quiet", "--locked", "-p", "node", "--bins", "--examples"]))?;
    let mut node = node_test(suite, name);
    node.current_dir(install::tests()).env("STARLING_BIN", copy.target().join("debug/starling"));
    run_test(node, test, counts::node)
}

/// Runs a test of a worker package that needs no node, given as `SUITE.test.mjs NAME PATTERN` or `FILE.py NAME`.
pub(super) fn in_worker(copy: &TreeCopy, test: &str) -> Result<Option<String>> {
    let tests = copy.tree().join("tests");
    let Some((suite, name)) = test.split_once(".test.mjs ") else {
        let mut pytest = run::command(install::worker_python()?);
        pytest.args(["-B", "-m", "pytest", "-q", &test.replacen(' ', "::", 1)]).current_dir(tests);
        return run_test(pytest, test, counts::pytest);
    };
    copy.share("tests/node_modules")?;
    copy.share("worker/js/node_modules")?;
    run::check(run::command("npx").args(["--no", "tsc"]).current_dir(copy.tree().join("worker/js")))?;
    let mut node = node_test(suite, name);
    node.current_dir(tests);
    run_test(node, test, counts::node)
}

/// Runs a crate's unit test by its path.
pub(crate) fn unit_fails(copy: &TreeCopy, package: &str, test: &str) -> Result<Option<String>> {
    let unit = ["test", "--quiet", "--locked", "-p", package, "--lib", test, "--", "--exact"];
    run::check(&mut copy.cargo(&[&unit[..6], &["--no-run"]].concat()))?;
    run_test(copy.cargo(&unit), test, counts::libtest)
}

fn node_test(suite: &str, name: &str) -> Command {
    let mut node = run::command("node");
    node.args(["--test", "--test-reporter=spec", "--test-name-pattern", name, &format!("{suite}.test.mjs")]);
    node
}

fn run_test(mut command: Command, test: &str, count: fn(&str) -> Result<counts::Count>) -> Result<Option<String>> {
    let output = command.output().with_context(|| format!("cannot run {test}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    match count(&text).with_context(|| text.clone())? {
        counts::Count { passed: 0, failed: 0 } => bail!("no test is called {test}"),
        counts::Count { failed: 0, .. } => Ok(None),
        counts::Count { failed, .. } => Ok(Some(format!("{failed} failed: {test}"))),
    }
}
