//! The rules that a schema cannot express, because each compares two values: a name with the object that it refers to,
//! or one number with another.
//!
//! Invariant: a rule is a pure function over an installation's objects, and has a bad example in `mistakes`.

use super::{array, name, pod, selects};
use serde_json::Value;

type Rule = fn(&[Value]) -> Vec<String>;

pub(super) const RULES: [Rule; 9] =
    [governing_service, selectors, config_map, routes, seeds, autoscaler, expected_nodes, grace, image];

/// Applies every rule to the objects of an installation.
pub(super) fn check(objects: &[Value]) -> Vec<String> {
    RULES.iter().flat_map(|rule| rule(objects)).collect()
}

fn of<'a>(objects: &'a [Value], kind: &'static str) -> impl Iterator<Item = &'a Value> {
    objects.iter().filter(move |object| object["kind"] == kind)
}

/// The StatefulSet, or null.
fn nodes(objects: &[Value]) -> &Value {
    of(objects, "StatefulSet").next().unwrap_or(&Value::Null)
}

fn node_pod(objects: &[Value]) -> &Value {
    &nodes(objects)["spec"]["template"]["spec"]
}

/// The value that the first node uses for a configuration key. A variable overrides the file.
fn setting(objects: &[Value], section: &str, key: &str) -> Option<String> {
    let variable = format!("STARLING_{section}__{key}").to_uppercase();
    let environment = pod::environment(nodes(objects), "10.0.0.1");
    environment.into_iter().find(|(name, _)| *name == variable).map(|(_, value)| value).or_else(|| {
        let file: toml::Table = pod::config(objects)?.parse().ok()?;
        let value = file.get(section)?.get(key)?;
        value.as_str().map(str::to_owned).or_else(|| value.as_integer().map(|number| number.to_string()))
    })
}

/// The finding, unless the rule holds.
fn unless(holds: bool, finding: String) -> Vec<String> {
    if holds { Vec::new() } else { vec![finding] }
}

fn governing_service(objects: &[Value]) -> Vec<String> {
    let wanted = &nodes(objects)["spec"]["serviceName"];
    let found = of(objects, "Service").any(|it| wanted == name(it) && it["spec"]["clusterIP"] == "None");
    unless(found, format!("{wanted} is no headless Service"))
}

fn selectors(objects: &[Value]) -> Vec<String> {
    let pods: Vec<&Value> = objects.iter().map(pod::labels).collect();
    let selects_a_pod = |selector: &Value| pods.iter().any(|labels| selects(selector, labels));
    let lost = objects.iter().filter(|object| !super::selectors(object).all(selects_a_pod));
    lost.map(|object| format!("{} `{}` selects no pod", object["kind"], name(object))).collect()
}

fn config_map(objects: &[Value]) -> Vec<String> {
    let volume = array(&node_pod(objects)["volumes"]).iter().find(|volume| volume["name"] == "config");
    let wanted = volume.map_or(&Value::Null, |volume| &volume["configMap"]["name"]);
    let found = of(objects, "ConfigMap").any(|it| wanted == name(it) && it["data"]["starling.toml"].is_string());
    unless(found, format!("{wanted} is no ConfigMap with starling.toml"))
}

fn routes(objects: &[Value]) -> Vec<String> {
    let rules = |kind| of(objects, kind).flat_map(|object| array(&object["spec"]["rules"]));
    let ingresses = rules("Ingress").flat_map(|rule| array(&rule["http"]["paths"])).map(|path| {
        let service = &path["backend"]["service"];
        (&service["name"], service["port"].get("name").unwrap_or(&service["port"]["number"]))
    });
    let routes = rules("HTTPRoute").flat_map(|rule| array(&rule["backendRefs"])).map(|it| (&it["name"], &it["port"]));
    let exists = |service: &Value, port: &Value| {
        let named = of(objects, "Service").filter(|it| service == name(it));
        named.flat_map(|it| array(&it["spec"]["ports"])).any(|known| known["name"] == *port || known["port"] == *port)
    };
    let lost = ingresses.chain(routes).filter(|(service, port)| !exists(service, port));
    lost.map(|(service, port)| format!("a route points to {service}, port {port}, which does not exist")).collect()
}

fn seeds(objects: &[Value]) -> Vec<String> {
    let seeds = setting(objects, "cluster", "seeds").unwrap_or_default();
    let found = of(objects, "Service").any(|service| {
        array(&service["spec"]["ports"]).iter().any(|port| format!("{}:{}", name(service), port["port"]) == seeds)
    });
    unless(found, format!("the seeds `{seeds}` are no port of a Service"))
}

/// The replica count of a StatefulSet that does not set one is 1.
fn replicas(objects: &[Value]) -> u64 {
    nodes(objects)["spec"]["replicas"].as_u64().unwrap_or(1)
}

fn autoscaler(objects: &[Value]) -> Vec<String> {
    let Some(spec) = of(objects, "HorizontalPodAutoscaler").next().map(|it| &it["spec"]) else { return Vec::new() };
    let (target, minimum) = (&spec["scaleTargetRef"]["name"], spec["minReplicas"].as_u64().unwrap_or(1));
    let mut findings = unless(target == name(nodes(objects)), format!("the autoscaler's target {target} is missing"));
    findings.extend(unless(replicas(objects) >= minimum, format!("an apply would scale below {minimum} nodes")));
    findings
}

/// Checks that nodes expect the smallest size of the cluster, but at most three nodes.
fn expected_nodes(objects: &[Value]) -> Vec<String> {
    let minimums = of(objects, "HorizontalPodAutoscaler").filter_map(|it| it["spec"]["minReplicas"].as_u64());
    let wanted = minimums.fold(replicas(objects).min(3), u64::min).to_string();
    let found = setting(objects, "cluster", "expected_nodes").unwrap_or_else(|| "unset".to_owned());
    unless(found == wanted, format!("cluster.expected_nodes is {found}, not {wanted}"))
}

/// Checks that `drain.grace` plus the `preStop` delay fits into the pod's grace period. The node itself checks that its
/// drain fits into `drain.grace`.
fn grace(objects: &[Value]) -> Vec<String> {
    let pod = node_pod(objects);
    let pre_stop = pod["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64().unwrap_or(0);
    let left = pod["terminationGracePeriodSeconds"].as_u64().unwrap_or(30).saturating_sub(pre_stop);
    let grace = setting(objects, "drain", "grace").and_then(|it| it.strip_suffix('s')?.parse::<u64>().ok());
    unless(grace.is_some_and(|grace| grace <= left), format!("drain.grace must be in seconds, and at most {left}s"))
}

fn image(objects: &[Value]) -> Vec<String> {
    let pod = node_pod(objects);
    let containers = pod.get("initContainers").unwrap_or(&pod["containers"]);
    let (image, tag) = (&containers[0]["image"], concat!(":", env!("CARGO_PKG_VERSION")));
    unless(image.as_str().is_some_and(|image| image.ends_with(tag)), format!("{image} does not end in `{tag}`"))
}
