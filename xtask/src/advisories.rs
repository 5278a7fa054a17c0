//! `cargo xtask advisories`: checks the Rust, npm and Python dependencies of a release for security advisories, with
//! cargo-deny, `npm audit` and pip-audit.
//!
//! Invariants: a lock or requirements file passes only if its tool printed a complete report without findings, so an
//! unreachable advisory database is a failure; one failure does not stop the other checks.

use crate::{install, run};
use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// The packages of a release, and the manual's site. `tests` is left out, because it locks old clients on purpose.
const NPM: [&str; 3] = ["client", "worker/js", "xtask/site"];
/// The pins of the worker package's tests include everything that it needs at run time.
const PYTHON: [&str; 1] = ["worker/python/requirements-dev.txt"];

#[derive(Args)]
pub(crate) struct Options {
    /// Seconds that each check may take, including the download of its database.
    #[arg(long, default_value_t = 120)]
    timeout: u32,
    /// The query URL of a mirror of the OSV database, for Python. npm uses its registry, and Rust `deny.toml`.
    #[arg(long, value_name = "URL")]
    osv_url: Option<String>,
}

/// Reads the number of findings from a tool's report. `None` if the text is no complete report.
type Reader = fn(&str) -> Option<u64>;

/// Returns true if every file was checked and has no advisory.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let deny = install::python()?.with_file_name("cargo-deny");
    let pip_audit = install::environment("audit-venv", &run::root().join("xtask/audit-requirements.txt"))?;
    let limited = |program: &Path| {
        let mut command = run::command("timeout");
        command.arg(options.timeout.to_string()).arg(program);
        command
    };
    let mut cargo = limited(&deny);
    cargo.args(["--locked", "--workspace", "--format", "json", "check", "advisories"]);
    let mut results = vec![("Cargo.lock".to_owned(), audit(&mut cargo, cargo_findings)?)];
    for folder in NPM {
        let mut command = limited(Path::new("npm"));
        command.args(["audit", "--package-lock-only", "--omit=dev", "--json", "--fetch-retries=0"]);
        let findings = audit(command.current_dir(run::root().join(folder)), npm_findings)?;
        results.push((format!("{folder}/package-lock.json"), findings));
    }
    for file in PYTHON {
        let mut command = limited(&pip_audit);
        command.args(["-m", "pip_audit", "--strict", "--no-deps", "--disable-pip", "--progress-spinner=off"]);
        command.args(["--format=json", "--vulnerability-service=osv", "--requirement", file]);
        command.args(options.osv_url.iter().map(|url| format!("--osv-url={url}")));
        results.push((file.to_owned(), audit(&mut command, python_findings)?));
    }
    println!();
    results.iter().for_each(|(file, findings)| println!("{file}: {}", verdict(*findings)));
    Ok(results.iter().all(|(_, findings)| *findings == Some(0)))
}

/// Runs a tool and returns its number of findings. Prints its output unless that is zero.
fn audit(command: &mut Command, read: Reader) -> Result<Option<u64>> {
    let output = command.output().context("cannot start `timeout`")?;
    let texts = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let findings = texts.iter().find_map(|text| read(text)).filter(|count| *count > 0 || output.status.success());
    if findings != Some(0) {
        println!("--- {command:?} ended with {}\n{}", output.status, texts.concat());
    }
    Ok(findings)
}

fn verdict(findings: Option<u64>) -> String {
    match findings {
        Some(0) => "no advisories".to_owned(),
        Some(count) => format!("FAILED, findings: {count} (see above)"),
        None => "NOT CHECKED: no advisory database was available, or the tool failed (see above)".to_owned(),
    }
}

fn cargo_findings(report: &str) -> Option<u64> {
    let mut lines = report.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.find(|line| line["type"] == "summary")?["fields"]["advisories"]["errors"].as_u64()
}

fn npm_findings(report: &str) -> Option<u64> {
    serde_json::from_str::<Value>(report).ok()?["metadata"]["vulnerabilities"]["total"].as_u64()
}

fn python_findings(report: &str) -> Option<u64> {
    let report: Value = serde_json::from_str(report).ok()?;
    report["dependencies"].as_array()?.iter().map(|package| Some(package["vulns"].as_array()?.len() as u64)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_counted_in_each_format() {
        let summary = r#"{"type":"summary","fields":{"advisories":{"errors":2,"warnings":1}}}"#;
        assert_eq!(cargo_findings(&format!("{{\"type\":\"diagnostic\"}}\n{summary}")), Some(2));
        assert_eq!(npm_findings(r#"{"metadata":{"vulnerabilities":{"total":3}}}"#), Some(3));
        assert_eq!(python_findings(r#"{"dependencies":[{"vulns":[]},{"vulns":[{"id":"a"}]}]}"#), Some(1));
    }

    #[test]
    fn an_error_or_a_skipped_package_is_no_report() {
        assert_eq!(cargo_findings(r#"{"type":"log","fields":{"message":"failed to fetch"}}"#), None);
        assert_eq!(npm_findings(r#"{"message":"audit endpoint returned an error"}"#), None);
        assert_eq!(python_findings(r#"{"dependencies":[{"vulns":[]},{"skip_reason":"not found"}]}"#), None);
    }

    #[test]
    fn a_tool_that_fails_after_an_empty_report_has_not_checked() {
        let mut tool = run::command("sh");
        tool.args(["-c", r#"echo '{"dependencies":[]}'; exit 1"#]);
        assert_eq!(audit(&mut tool, python_findings).unwrap(), None);
    }
}
