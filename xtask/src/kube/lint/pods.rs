//! Rules for the pods' probes, termination message, disruption budget and labels.
//!
//! Invariant: the valid probe paths are determined by querying a real node, not by a list in this file.

use super::{Set, name};
use serde_json::Value;

/// The kinds of probe that a container can have.
pub(super) const PROBES: [&str; 3] = ["startupProbe", "readinessProbe", "livenessProbe"];
/// The recommended labels by which operators and tools find all objects of an application.
const LABELS: [&str; 2] = ["app.kubernetes.io/name", "app.kubernetes.io/part-of"];

pub(super) fn probes(set: &Set<'_>) -> Vec<String> {
    let probes = set.containers().flat_map(|container| PROBES.map(|probe| (probe, &container[probe])));
    let probe_paths = probes.filter_map(|(probe, how)| Some((probe, path(how)?)));
    let lost = probe_paths.filter(|(_, path)| !set.paths.iter().any(|known| known == path));
    lost.map(|(probe, path)| format!("`{probe}` requests {path}, which no node serves")).collect()
}

pub(super) fn termination_message(set: &Set<'_>) -> Vec<String> {
    let silent = set.containers().filter(|container| container["terminationMessagePolicy"] != "FallbackToLogsOnError");
    silent.map(|container| format!("{} does not fall back to its log", container["name"])).collect()
}

/// The path of a probe; `None` if it is not an HTTP probe.
pub(super) fn path(probe: &Value) -> Option<&str> {
    let request = probe.get("httpGet")?;
    Some(request["path"].as_str().unwrap_or("/"))
}

/// Checks that the disruption budget allows exactly one unavailable pod. Allowing two could take down both copies of a
/// room, and allowing none would block node drains.
pub(super) fn budget(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    for budget in set.of("PodDisruptionBudget") {
        let spec = &budget["spec"];
        for replicas in replicas(set) {
            let away = match (&spec["maxUnavailable"], &spec["minAvailable"]) {
                (away, Value::Null) => away.as_u64(),
                (Value::Null, stay) => stay.as_u64().map(|stay| replicas.saturating_sub(stay)),
                _ => None,
            };
            if away != Some(1) {
                let away = away.map_or_else(|| "an unknown number".to_owned(), |away| away.to_string());
                findings
                    .push(format!("`{}` allows {away} of {replicas} pods to be unavailable, not one", name(budget)));
                break;
            }
        }
    }
    findings
}

/// The fixed replica count, or the autoscaler's minimum and maximum.
pub(super) fn replicas(set: &Set<'_>) -> Vec<u64> {
    let scaled = set
        .of("HorizontalPodAutoscaler")
        .flat_map(|scaler| ["minReplicas", "maxReplicas"].map(|of| &scaler["spec"][of]));
    let fixed = set.workloads().map(|workload| &workload["spec"]["replicas"]);
    let counts: Vec<u64> = scaled.chain(fixed).filter_map(Value::as_u64).collect();
    if counts.is_empty() { vec![1] } else { counts }
}

pub(super) fn labels(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    let mut require = |of: String, labels: &Value, wanted: &[&str]| {
        let missing: Vec<&str> = wanted.iter().copied().filter(|label| !labels[*label].is_string()).collect();
        if !missing.is_empty() {
            findings.push(format!("{of} has no {}", missing.join(" and no ")));
        }
    };
    for object in set.objects {
        let kind = object["kind"].as_str().unwrap_or_default();
        require(format!("{kind} `{}`", name(object)), &object["metadata"]["labels"], &LABELS);
    }
    for workload in set.workloads() {
        // Pods need only the name label: it is in the immutable selector, while `part-of` may change.
        let labels = &workload["spec"]["template"]["metadata"]["labels"];
        require(format!("a pod of `{}`", name(workload)), labels, &LABELS[..1]);
    }
    findings
}

/// The paths of all HTTP probes in these objects.
pub(in super::super) fn probe_paths(objects: &[Value]) -> impl Iterator<Item = &str> {
    super::containers(objects).flat_map(|container| PROBES.map(|probe| &container[probe])).filter_map(path)
}
