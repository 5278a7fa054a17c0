//! Checks of the chart alone: `helm lint`, the values that it must refuse, and its list of configuration keys.

use super::Report;
use super::render::{CHART, template};
use crate::{install, run};
use anyhow::Result;
use std::collections::BTreeSet;

/// The options that no kustomization has.
pub(super) const WORKERS: &str = "--set workers.enabled=true,workers.image=app:1,workers.port=8080 \
    --set workers.readyPort=3003,config.server.upstream=http://green-starling-worker \
    --set ingress.enabled=true,ingress.host=chat.example.com,ingress.tlsSecretName=chat,networkPolicy.enabled=true";
const KEYS: &str = "k8s/chart/files/config-keys.txt";
const REFERENCE: &str = "docs/reference/configuration-keys.md";

/// Mistakes in the values, each with a text that the error must contain.
const REFUSED: [(&str, &str); 26] = [
    ("replicaCount=3", "replicaCount"),
    ("replicas=three", "replicas"),
    ("image.tags=1", "tags"),
    ("image.repository=starling:0.8.0", "repository"),
    ("resources.limits.memroy=1Gi", "memroy"),
    ("persistence.size=10GB", "size"),
    ("workers.enable=true", "enable"),
    ("workers.image=app:1", "needs workers.enabled"),
    ("workers.port=8080,workers.readyPort=8080", "must differ"),
    ("application.port=80", "need application.image"),
    ("application.image=app:1,application.port=80", "needs application.command"),
    ("application.image=app:1,application.command={app}", "needs application.port"),
    ("application.image=app:1,application.command={app},application.port=17948", "which the node uses"),
    ("application.image=a,application.command={a},application.port=80,workers.enabled=true,workers.image=a", "either"),
    ("application.image=a,application.command={},application.port=80", "needs application.command"),
    ("config.limits.conections=5", "config.limits.conections is not a configuration key"),
    ("config.namespace[0].name=/,config.namespace[0].allow_joins=member", "config.namespace.allow_joins is not"),
    ("config.auth.jwt=true", "config.auth.jwt is a table"),
    ("config.drain.grace=10m", "use the value terminationGracePeriodSeconds"),
    ("preStopSeconds=70,terminationGracePeriodSeconds=70", "includes preStopSeconds"),
    ("config.drain.linger=2h", "must not linger"),
    ("application.flags={--linger=2h}", "must not linger"),
    ("extraEnv[0].name=STARLING_DRAIN__LINGER,extraEnv[0].value=2h", "must not linger"),
    ("service.type=LoadBalancer", "needs config.auth"),
    ("ingress.enabled=true,config.auth.anonymous=true", "needs ingress.host"),
    ("autoscaling.enabled=true,autoscaling.maxReplicas=2", "exceeds autoscaling.maxReplicas"),
];

pub(super) fn check(report: &mut Report) -> Result<()> {
    run::check(run::command(install::helm()?).args(["lint", "--strict", "--quiet", CHART]))?;
    report.checks += 1;
    for (values, expected) in REFUSED {
        let output = template("starling", "--set")?.arg(values).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        let refused = !output.status.success() && error.contains(expected);
        let finding = (!refused).then(|| format!("expected an error with `{expected}`, got `{}`", error.trim()));
        report.add(&format!("--set {values}"), 1, finding);
    }
    let read = |file: &str| std::fs::read_to_string(run::root().join(file));
    report.add(KEYS, 1, key_differences(&read(KEYS)?, &read(REFERENCE)?));
    report.add("restarts", 1, restarts()?);
    report.add("workers", 1, workers()?);
    Ok(())
}

/// Checks the workers' budget, spread and probes. Without `readyPort`, no probe may depend on the worker package.
fn workers() -> Result<Vec<String>> {
    const PARTS: [&str; 6] = [
        "kind: PodDisruptionBudget",
        "topologySpreadConstraints:",
        "name: STARLING_READY_PORT value: \"3003\"",
        "readinessProbe: httpGet: path: / port: 3003",
        "readinessProbe: tcpSocket: port: http",
        "startupProbe: tcpSocket: port: http",
    ];
    let mut findings = Vec::new();
    for (values, expected) in [
        ("workers.replicas=2", [true, true, false, false, false, false]),
        ("workers.port=8080", [true, true, false, false, true, false]),
        ("workers.readyPort=3003", [true, true, true, true, false, false]),
        ("workers.port=8080,workers.readyPort=3003", [true, true, true, true, false, true]),
    ] {
        let mut helm = template("starling", &format!("--set workers.enabled=true,workers.image=app:1,{values}"))?;
        let yaml = run::output(helm.args(["--show-only", "templates/workers.yaml"]))?;
        let words = yaml.split_whitespace().collect::<Vec<_>>().join(" ");
        for (part, expected) in PARTS.iter().zip(expected) {
            if words.contains(part) != expected {
                findings.push(format!("with {values}, `{part}` is {}", if expected { "missing" } else { "present" }));
            }
        }
    }
    Ok(findings)
}

/// Checks that a changed configuration restarts the pods, and that scaling does not.
fn restarts() -> Result<Vec<String>> {
    let pods = |arguments: &str| -> Result<String> {
        let yaml = run::output(template("starling", arguments)?.args(["--show-only", "templates/statefulset.yaml"]))?;
        Ok(yaml.lines().filter(|line| !line.starts_with("  replicas:")).collect())
    };
    let before = pods("")?;
    let mut findings = Vec::new();
    if pods("--set config.limits.connections=5")? == before {
        findings.push("a changed configuration does not change the pods".to_owned());
    }
    if pods("--set replicas=1")? != before {
        findings.push("scaling changes the pods".to_owned());
    }
    Ok(findings)
}

/// Compares the keys that the chart accepts with the generated reference page.
fn key_differences(list: &str, reference: &str) -> Vec<String> {
    let listed: BTreeSet<&str> = list.lines().collect();
    let rows = reference.lines().filter_map(|row| row.strip_prefix("| `")?.split_once('`'));
    let known: BTreeSet<&str> = rows.map(|(key, _)| key).collect();
    let missing = known.difference(&listed).map(|key| format!("add the line `{key}`"));
    missing.chain(listed.difference(&known).map(|key| format!("remove the line `{key}`"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_and_a_removed_one_are_found() {
        let reference = "| Key | Type |\n| `a.kept` | number |\n| `a.new` | string |\n";
        assert_eq!(key_differences("a.kept\na.new\n", reference), Vec::<String>::new());
        assert_eq!(key_differences("a.kept\na.old\n", reference), ["add the line `a.new`", "remove the line `a.old`"]);
    }
}
