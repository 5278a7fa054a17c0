//! Checks the alerts with `promtool`, and that each has a test case in which it fires, one in which it does not, and a
//! runbook section.
//!
//! Invariant: the list of metrics comes from the reference page, which another test compares with what a node serves.

use super::array;
use super::render::objects;
use crate::{install, run};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::Path;

const RULES: &str = "k8s/chart/files/alerts.yaml";
const CASES: &str = "k8s/components/podmonitor/alerts.test.yaml";
const RUNBOOK: &str = "docs/how-to/runbook.md";

/// Checks the alerts and runs their test cases in `folder`. Returns the number of cases.
pub(super) fn check(folder: &Path, metrics: &str) -> Result<usize> {
    let (rules, cases) = (objects(&[run::root().join(RULES)])?, objects(&[run::root().join(CASES)])?);
    let rules = &rules.first().context("no rules")?["spec"];
    // The test cases refer to this file name. JSON is valid YAML.
    std::fs::write(folder.join("alerts.json"), rules.to_string())?;
    std::fs::copy(run::root().join(CASES), folder.join("alerts.test.yaml"))?;
    let promtool = install::prometheus()?.with_file_name("promtool");
    run::check(run::command(&promtool).args(["check", "rules", "alerts.json"]).current_dir(folder))?;
    run::check(run::command(&promtool).args(["test", "rules", "alerts.test.yaml"]).current_dir(folder))?;
    let cases = array(&cases.first().context("no cases")?["tests"]);
    let findings = lint(rules, cases, &std::fs::read_to_string(run::root().join(RUNBOOK))?, metrics);
    findings.iter().for_each(|finding| println!("{RULES}: {finding}"));
    ensure!(findings.is_empty(), "{} findings in the alerts", findings.len());
    Ok(cases.len())
}

/// Checks what `promtool` does not: each alert's test cases, runbook section and link, severity and metric names.
fn lint(rules: &Value, cases: &[Value], runbook: &str, metrics: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for rule in array(&rules["groups"]).iter().flat_map(|group| array(&group["rules"])) {
        let name = rule["alert"].as_str().unwrap_or_default();
        let mut want = |good: bool, what: String| {
            if !good {
                findings.push(format!("{name}: {what}"));
            }
        };
        for (verb, fires) in [("fires", true), ("is quiet", false)] {
            let start = format!("{name} {verb}: ");
            let case = cases.iter().find(|case| case["name"].as_str().is_some_and(|title| title.starts_with(&start)));
            let samples = case.map(|case| array(&case["promql_expr_test"][0]["exp_samples"]).len());
            want(samples == Some(usize::from(fires)), format!("no case in which it {verb}"));
        }
        want(runbook.lines().any(|line| line == format!("## {name}")), format!("no section in {RUNBOOK}"));
        let link = format!("{RUNBOOK}#{}", name.to_lowercase());
        want(rule["annotations"]["runbook"] == link, format!("its runbook is not {link}"));
        let severity = rule["labels"]["severity"].as_str().unwrap_or_default();
        want(["critical", "warning"].contains(&severity), "its severity is neither critical nor warning".to_owned());
        for metric in metric_names(rule["expr"].as_str().unwrap_or_default()) {
            want(metrics.contains(&format!("`{metric}`")), format!("no node serves {metric}"));
        }
    }
    findings
}

/// The Starling and process metrics in a query. The suffix `_bucket` of a histogram is removed.
fn metric_names(query: &str) -> impl Iterator<Item = &str> {
    let words = query.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let ours = words.filter(|word| word.starts_with("starling_") || word.starts_with("process_"));
    // `starling_cluster` is a label that the PodMonitor adds.
    let ours = ours.filter(|word| *word != "starling_cluster");
    ours.map(|word| word.strip_suffix("_bucket").unwrap_or(word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const RUNBOOK_TEXT: &str = "# Runbook\n\n## Late\n\nIt is late.\n";
    const METRICS: &str = "| `starling_lag` |";

    fn rules() -> Value {
        json!({"groups": [{"rules": [{
            "alert": "Late", "expr": "max(starling_lag{a=\"b\"}) > 1", "labels": {"severity": "warning"},
            "annotations": {"runbook": "docs/how-to/runbook.md#late"}
        }]}]})
    }

    fn cases() -> Vec<Value> {
        let case = |name: &str, samples: Value| json!({"name": name, "promql_expr_test": [{"exp_samples": samples}]});
        vec![case("Late fires: it is late", json!([{"value": 1}])), case("Late is quiet: it is not", json!([]))]
    }

    #[test]
    fn a_complete_alert_has_no_finding() {
        assert_eq!(lint(&rules(), &cases(), RUNBOOK_TEXT, METRICS), Vec::<String>::new());
    }

    #[test]
    fn a_missing_case_and_one_without_samples_are_found() {
        assert_eq!(lint(&rules(), &cases()[..1], RUNBOOK_TEXT, METRICS), ["Late: no case in which it is quiet"]);
        let mut cases = cases();
        cases[0]["promql_expr_test"][0]["exp_samples"] = json!([]);
        assert_eq!(lint(&rules(), &cases, RUNBOOK_TEXT, METRICS), ["Late: no case in which it fires"]);
    }

    #[test]
    fn a_missing_section_link_severity_or_metric_is_found() {
        assert_eq!(lint(&rules(), &cases(), "## Later\n", METRICS).len(), 1);
        assert_eq!(lint(&rules(), &cases(), RUNBOOK_TEXT, ""), ["Late: no node serves starling_lag"]);
        for place in ["/annotations/runbook", "/labels/severity"] {
            let mut rules = rules();
            *rules["groups"][0]["rules"][0].pointer_mut(place).unwrap() = json!("elsewhere");
            assert_eq!(lint(&rules, &cases(), RUNBOOK_TEXT, METRICS).len(), 1, "{place}");
        }
    }
}
