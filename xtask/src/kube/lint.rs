//! Rules for rendered manifests that schemas cannot express: matching names, consistent timeouts, and project policies.
//!
//! Invariant: a rule is a pure function over all rendered objects, and has a test with a bad example.

mod cluster;
mod components;
mod pods;

use super::{array, is_hook, name, selects};
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) use pods::probe_paths;

/// How many rules `check` applies.
pub(super) const RULE_COUNT: usize = RULES.len();

type Rule = fn(&Set<'_>) -> Vec<String>;

/// Every rule by name.
const RULES: [(&str, Rule); 23] = [
    ("the governing service exists, is headless and publishes pods that are not ready", governing_service),
    ("every selector matches the pods", selectors),
    ("every named port exists", ports),
    ("drain.grace fits into the pod's grace period", grace),
    ("the file that the arguments name is in the mounted ConfigMap", config_file),
    ("the image is tagged with the version of the workspace", image),
    ("resources are requested, memory is limited, CPU is not", resources),
    ("the pod runs without privileges", privileges),
    ("no service has session affinity", affinity),
    ("policy fields have valid values", enums),
    ("no secret is in a manifest, and those that the node reads are mounted", secrets),
    ("adding the autoscaler keeps the pods, and its metric exists", components::autoscaler),
    ("a network policy covers every port of the pods", components::network),
    ("every ingress and route points to a port of a service", components::routes),
    ("metrics are read from where pods serve them", components::monitor),
    ("every probe requests a path that a node serves", pods::probes),
    ("a disruption budget allows one unavailable pod", pods::budget),
    ("every object has the name and part-of labels", pods::labels),
    ("the description of a failed pod shows the reason", pods::termination_message),
    ("the seeds name a service, also after a rename", cluster::seeds),
    ("nodes expect the smallest size of the cluster", cluster::expected_nodes),
    ("nodes listen on IPv4 and IPv6", cluster::dual_stack),
    ("production nodes do not share a machine", cluster::separate_machines),
];

/// Applies every rule to these objects.
///
/// `version` is the workspace's version, `metrics` the metrics reference page, and `paths` the probe paths that a node
/// serves.
pub(super) fn check(objects: &[Value], version: &str, metrics: &str, paths: &[String]) -> Vec<String> {
    let set = Set { objects, version, metrics, paths };
    RULES.iter().flat_map(|(name, rule)| rule(&set).into_iter().map(move |what| format!("{name}: {what}"))).collect()
}

/// The node's configuration as the ConfigMap holds it.
pub(super) fn config(objects: &[Value]) -> Option<&str> {
    let maps = objects.iter().filter(|object| object["kind"] == "ConfigMap");
    maps.filter_map(|map| map["data"]["starling.toml"].as_str()).next()
}

/// The pod specs of all StatefulSets.
fn pods(objects: &[Value]) -> impl Iterator<Item = &Value> {
    objects
        .iter()
        .filter(|object| object["kind"] == "StatefulSet")
        .map(|workload| &workload["spec"]["template"]["spec"])
}

/// The containers of all pods.
fn containers(objects: &[Value]) -> impl Iterator<Item = &Value> {
    pods(objects).flat_map(|pod| array(&pod["containers"]))
}

/// The mount paths of the pods' Secrets.
pub(super) fn secret_folders(objects: &[Value]) -> Vec<&str> {
    let volumes = pods(objects).flat_map(|pod| array(&pod["volumes"]));
    let secrets: Vec<&Value> = volumes.filter(|volume| volume["secret"].is_object()).map(|v| &v["name"]).collect();
    let mounts = containers(objects).flat_map(|container| array(&container["volumeMounts"]));
    mounts.filter(|mount| secrets.contains(&&mount["name"])).filter_map(|mount| mount["mountPath"].as_str()).collect()
}

struct Set<'a> {
    objects: &'a [Value],
    version: &'a str,
    metrics: &'a str,
    paths: &'a [String],
}

impl<'a> Set<'a> {
    fn of(&self, kind: &'static str) -> impl Iterator<Item = &'a Value> {
        self.objects.iter().filter(move |object| object["kind"] == kind)
    }

    fn workloads(&self) -> impl Iterator<Item = &'a Value> {
        self.of("StatefulSet")
    }

    /// Every pod or pod template: the nodes, the workers and the pod of `helm test`.
    fn templates(&self) -> impl Iterator<Item = &'a Value> {
        let workloads = self.workloads().chain(self.of("Deployment"));
        workloads.map(|workload| &workload["spec"]["template"]).chain(self.of("Pod"))
    }

    fn containers(&self) -> impl Iterator<Item = &'a Value> {
        containers(self.objects)
    }
}

fn governing_service(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    for workload in set.workloads() {
        let wanted = workload["spec"]["serviceName"].as_str().unwrap_or_default();
        match set.of("Service").find(|service| name(service) == wanted) {
            None => findings.push(format!("service `{wanted}` does not exist")),
            Some(service) if service["spec"]["clusterIP"] != "None" => {
                findings.push(format!("`{wanted}` is not headless"));
            }
            Some(service) if service["spec"]["publishNotReadyAddresses"] != true => {
                findings.push(format!("`{wanted}` hides pods that are not ready: a cold start would never finish"));
            }
            Some(_) => {}
        }
    }
    if set.workloads().next().is_none() {
        findings.push("there is no StatefulSet".to_owned());
    }
    findings
}

fn selectors(set: &Set<'_>) -> Vec<String> {
    let mut wanted: Vec<(String, &Value)> = Vec::new();
    for (kind, place) in [
        ("Service", "/spec/selector"),
        ("PodDisruptionBudget", "/spec/selector/matchLabels"),
        ("NetworkPolicy", "/spec/podSelector/matchLabels"),
        ("PodMonitor", "/spec/selector/matchLabels"),
    ] {
        wanted.extend(set.of(kind).map(|it| (name(it).to_owned(), it.pointer(place).unwrap_or(&Value::Null))));
    }
    for workload in set.workloads() {
        wanted.push((name(workload).to_owned(), &workload["spec"]["selector"]["matchLabels"]));
        for spread in array(&workload["spec"]["template"]["spec"]["topologySpreadConstraints"]) {
            wanted.push((format!("spread of {}", name(workload)), &spread["labelSelector"]["matchLabels"]));
        }
    }
    let matches = |selector: &Value| set.templates().any(|pod| selects(selector, &pod["metadata"]["labels"]));
    wanted.iter().filter(|(_, selector)| !matches(selector)).map(|(of, _)| format!("`{of}` selects no pod")).collect()
}

fn ports(set: &Set<'_>) -> Vec<String> {
    let mut known: BTreeMap<&str, &str> = BTreeMap::new();
    for port in set.containers().flat_map(|container| array(&container["ports"])) {
        known.insert(port["name"].as_str().unwrap_or_default(), port["protocol"].as_str().unwrap_or("TCP"));
    }
    let mut findings = Vec::new();
    let mut check_port = |of: &str, target: &Value, protocol: &str| {
        if let Some(target) = target.as_str().filter(|target| known.get(target) != Some(&protocol)) {
            findings.push(format!("`{of}` names port `{target}` ({protocol}), which no container has"));
        }
    };
    for service in set.of("Service") {
        for port in array(&service["spec"]["ports"]) {
            check_port(name(service), &port["targetPort"], port["protocol"].as_str().unwrap_or("TCP"));
        }
    }
    for policy in set.of("NetworkPolicy") {
        let rules = ["ingress", "egress"].into_iter().flat_map(|way| array(&policy["spec"][way]));
        for port in rules.flat_map(|rule| array(&rule["ports"])) {
            check_port(name(policy), &port["port"], port["protocol"].as_str().unwrap_or("TCP"));
        }
    }
    for monitor in set.of("PodMonitor") {
        array(&monitor["spec"]["podMetricsEndpoints"])
            .iter()
            .for_each(|end| check_port(name(monitor), &end["port"], "TCP"));
    }
    for container in set.containers() {
        for probe in pods::PROBES {
            if container[probe].is_null() {
                check_port(probe, &Value::from("a missing probe"), "TCP");
            }
            check_port(probe, &container[probe]["httpGet"]["port"], "TCP");
        }
    }
    findings
}

/// Checks that `drain.grace` plus the `preStop` delay fits into the pod's grace period. The node itself checks that its
/// drain fits into `drain.grace`.
fn grace(set: &Set<'_>) -> Vec<String> {
    let Some(configured) = config(set.objects).and_then(configured_grace) else {
        return vec!["the configuration has no drain.grace in seconds".to_owned()];
    };
    let mut findings = Vec::new();
    for workload in set.workloads() {
        let pod = &workload["spec"]["template"]["spec"];
        let stops = array(&pod["containers"]).iter().map(|c| c["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64());
        let pre_stop = stops.max().flatten().unwrap_or(0);
        let grace = pod["terminationGracePeriodSeconds"].as_u64().unwrap_or(30);
        if configured + pre_stop > grace {
            let name = name(workload);
            findings
                .push(format!("`{name}` has {grace} s, {pre_stop} of them preStop, but drain.grace is {configured} s"));
        }
    }
    findings
}

fn configured_grace(config: &str) -> Option<u64> {
    let config: toml::Table = config.parse().ok()?;
    config.get("drain")?.get("grace")?.as_str()?.strip_suffix('s')?.parse().ok()
}

fn config_file(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    for workload in set.workloads() {
        let pod = &workload["spec"]["template"]["spec"];
        let volumes = array(&pod["volumes"]);
        for container in array(&pod["containers"]) {
            let arguments = array(&container["args"]).iter().filter_map(Value::as_str);
            let Some(file) = arguments.skip_while(|word| *word != "--config").nth(1) else {
                findings.push("no `--config FILE` in the arguments".to_owned());
                continue;
            };
            let mounted = array(&container["volumeMounts"]).iter().any(|mount| {
                let key = mount["mountPath"].as_str().and_then(|at| file.strip_prefix(at)?.strip_prefix('/'));
                let volume = volumes.iter().find(|volume| volume["name"] == mount["name"]);
                let map = volume.map_or(&Value::Null, |volume| &volume["configMap"]["name"]);
                let holds = |key: &str| set.of("ConfigMap").any(|m| *map == name(m) && m["data"][key].is_string());
                key.is_some_and(holds)
            });
            if !mounted {
                findings.push(format!("`{file}` is in no mounted ConfigMap"));
            }
        }
    }
    findings
}

fn image(set: &Set<'_>) -> Vec<String> {
    let images = set.containers().map(|container| container["image"].as_str().unwrap_or_default());
    let wrong = images.filter(|image| image.rsplit_once(':').map(|(_, tag)| tag) != Some(set.version));
    wrong.map(|image| format!("`{image}` is not tagged {}", set.version)).collect()
}

fn resources(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    for resources in set.containers().map(|container| &container["resources"]) {
        if resources["requests"]["cpu"].is_null() || resources["requests"]["memory"].is_null() {
            findings.push("a container requests no CPU or no memory".to_owned());
        }
        if resources["limits"]["memory"].is_null() || !resources["limits"]["cpu"].is_null() {
            findings.push("limit the memory and not the CPU (throttling is tail latency)".to_owned());
        }
    }
    findings
}

fn privileges(set: &Set<'_>) -> Vec<String> {
    let mut findings = Vec::new();
    let mut want = |good: bool, what: &str| {
        if !good {
            findings.push(what.to_owned());
        }
    };
    for pod in set.templates().map(|template| &template["spec"]) {
        want(pod["securityContext"]["runAsNonRoot"] == true, "runAsNonRoot is not true");
        want(pod["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault", "no seccomp profile");
        want(pod["automountServiceAccountToken"] == false, "the service account's token is mounted");
        want(pod["enableServiceLinks"] == false, "service links would add STARLING_ variables");
        for container in array(&pod["initContainers"]).iter().chain(array(&pod["containers"])) {
            let security = &container["securityContext"];
            // A worker is the user's application, which may need to write files.
            let read_only = security["readOnlyRootFilesystem"] == true || container["name"] == "worker";
            want(read_only, "the root filesystem can be written");
            want(security["allowPrivilegeEscalation"] == false, "privileges can be raised");
            want(security["capabilities"]["drop"] == serde_json::json!(["ALL"]), "capabilities are kept");
        }
    }
    findings
}

/// Reports services with session affinity. Any node can serve any request, so affinity only unbalances the load.
fn affinity(set: &Set<'_>) -> Vec<String> {
    let sticks = |service: &&Value| service["spec"]["sessionAffinity"] == "ClientIP";
    set.of("Service").filter(sticks).map(|service| format!("`{}` has an affinity", name(service))).collect()
}

fn secrets(set: &Set<'_>) -> Vec<String> {
    // The chart's hook generates its keys during the installation.
    let mut findings: Vec<String> = set
        .of("Secret")
        .filter(|secret| !is_hook(secret))
        .map(|secret| format!("Secret `{}` is readable in the manifests", name(secret)))
        .collect();
    let folders = secret_folders(set.objects);
    let variables = set.containers().flat_map(|container| array(&container["env"]));
    let texts = config(set.objects).into_iter().flat_map(|config| config.split('"'));
    let read = texts.chain(variables.filter_map(|variable| variable["value"].as_str()));
    for file in read.filter(|text| [".key", ".crt"].iter().any(|end| text.ends_with(end))) {
        if !folders.iter().any(|folder| file.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))) {
            findings.push(format!("`{file}` is in no Secret that is mounted"));
        }
    }
    findings
}

fn enums(set: &Set<'_>) -> Vec<String> {
    const ALLOWED: [(&str, &[&str]); 4] = [
        ("/spec/podManagementPolicy", &["OrderedReady", "Parallel"]),
        ("/spec/updateStrategy/type", &["RollingUpdate", "OnDelete"]),
        ("/spec/persistentVolumeClaimRetentionPolicy/whenDeleted", &["Retain", "Delete"]),
        ("/spec/persistentVolumeClaimRetentionPolicy/whenScaled", &["Retain", "Delete"]),
    ];
    let mut findings = Vec::new();
    for (workload, (place, allowed)) in set.workloads().flat_map(|w| ALLOWED.iter().map(move |rule| (w, rule))) {
        let value = workload.pointer(place).and_then(Value::as_str).unwrap_or("(nothing)");
        if !allowed.contains(&value) {
            findings.push(format!("{place} is `{value}`, not one of {}", allowed.join(", ")));
        }
    }
    for budget in set.of("PodDisruptionBudget") {
        if budget["spec"]["unhealthyPodEvictionPolicy"] != "AlwaysAllow" {
            findings.push("a budget that keeps unhealthy pods blocks node drains indefinitely".to_owned());
        }
    }
    findings
}

#[cfg(test)]
mod tests;
