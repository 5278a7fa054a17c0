//! Rules for optional components and samples: autoscaler, network policy, pod monitor, ingress and routes.
//!
//! Invariant: an absent component violates no rule.

use super::{Set, array, name};
use serde_json::Value;

/// The longest stabilization window that the API server accepts, in seconds.
const STABILIZATION_SECONDS_MAX: u64 = 3600;

pub(super) fn autoscaler(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    for scaler in set.of("HorizontalPodAutoscaler") {
        let (of, spec) = (name(scaler), &scaler["spec"]);
        match set.workloads().find(|workload| spec["scaleTargetRef"]["name"] == name(workload)) {
            None => findings.push(format!("the target of `{of}` does not exist")),
            // Kubernetes resets a count that is no longer set to 1.
            Some(target)
                if target["spec"]["replicas"].as_u64().unwrap_or(1) < spec["minReplicas"].as_u64().unwrap_or(1) =>
            {
                findings.push(format!("adding `{of}` would scale `{}` below its minimum", name(target)));
            }
            Some(_) => {}
        }
        for metric in array(&spec["metrics"]) {
            let wanted = metric["pods"]["metric"]["name"].as_str().unwrap_or_default();
            if !set.metrics.contains(&format!("`{wanted}`")) {
                findings.push(format!("`{of}` uses `{wanted}`, which no node serves"));
            }
        }
        for way in ["scaleUp", "scaleDown"] {
            let window = spec["behavior"][way]["stabilizationWindowSeconds"].as_u64().unwrap_or(0);
            if window > STABILIZATION_SECONDS_MAX {
                findings.push(format!(
                    "`{of}` has a stabilization window of {window} s, at most {STABILIZATION_SECONDS_MAX} are allowed"
                ));
            }
        }
    }
    findings
}

pub(super) fn network(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    for policy in set.of("NetworkPolicy") {
        let open: Vec<_> = array(&policy["spec"]["ingress"]).iter().flat_map(|rule| array(&rule["ports"])).collect();
        for port in set.containers().flat_map(|container| array(&container["ports"])) {
            if !open.iter().any(|open| open["port"] == port["name"] || open["port"] == port["containerPort"]) {
                findings.push(format!("`{}` blocks all traffic to port {}", name(policy), port["name"]));
            }
        }
    }
    findings
}

pub(super) fn monitor(set: &Set<'_>) -> Vec<String> {
    let ends = set.of("PodMonitor").flat_map(|monitor| {
        array(&monitor["spec"]["podMetricsEndpoints"]).iter().map(move |end| (name(monitor), &end["path"]))
    });
    ends.filter(|(_, path)| **path != "/metrics")
        .map(|(of, path)| format!("`{of}` scrapes {path}, not /metrics"))
        .collect()
}

pub(super) fn routes(set: &Set<'_>) -> Vec<String> {
    let mut ends: Vec<(&str, &Value, &Value)> = Vec::new();
    for ingress in set.of("Ingress") {
        let paths = array(&ingress["spec"]["rules"]).iter().flat_map(|rule| array(&rule["http"]["paths"]));
        for service in paths.map(|path| &path["backend"]["service"]) {
            let port =
                if service["port"]["name"].is_null() { &service["port"]["number"] } else { &service["port"]["name"] };
            ends.push((name(ingress), &service["name"], port));
        }
    }
    for route in set.of("HTTPRoute") {
        let backends = array(&route["spec"]["rules"]).iter().flat_map(|rule| array(&rule["backendRefs"]));
        ends.extend(backends.map(|backend| (name(route), &backend["name"], &backend["port"])));
    }
    let exists = |wanted: &Value, port: &Value| {
        let mut ports =
            set.of("Service").filter(|service| wanted == name(service)).flat_map(|s| array(&s["spec"]["ports"]));
        ports.any(|known| known["name"] == *port || known["port"] == *port)
    };
    let lost = ends.iter().filter(|(_, service, port)| !exists(service, port));
    lost.map(|(of, service, port)| format!("`{of}` points to {service}, port {port}, which does not exist")).collect()
}
