//! Checks what the options for workers, their pages and the replica count render.

use super::render::Renderer;
use super::{Installations, Report, compare, name, pod};
use anyhow::Result;
use serde_json::{Value, json};

pub(super) fn check(renderer: &Renderer, all: &Installations, report: &mut Report) -> Result<()> {
    let values = "--set workers.enabled=true,workers.image=application,workers.readyPort=3003";
    let [kustomized, chart] = [all["overlays/workers"].clone(), renderer.release("starling", values)?]
        .map(|objects| Vec::from_iter(objects.into_iter().filter(|object| name(object) == "starling-worker")));
    let differences = compare::differences([&kustomized, &chart], &[Value::Null, Value::Null]);
    report.add("the workers and the chart's", 1, differences);

    let variables = pod::environment(&field(&all["c-workers"], "Deployment", ""), "10.0.0.1");
    let url = variables.into_iter().find(|(name, _)| name == "STARLING_URL").map(|(_, url)| url);
    let replicas = |objects: Vec<Value>| field(&objects, "StatefulSet", "/spec/replicas");
    let autoscaled =
        |value| renderer.release("starling", &format!("--set autoscaling.enabled=true,{value}")).map(replicas);
    let omitted = json!({"components": ["../starling/k8s/components/omit-replicas"]});
    let (upstream, pages) = (&all["release with workers"], &all["the guide's workers"]);
    let egress = |objects: &[Value]| field(objects, "NetworkPolicy", "/spec/egress/2/ports");
    let portless = "--set workers.enabled=true,config.workers.serve_http=true,networkPolicy.enabled=true";
    for (subject, found, expected) in [
        ("the URL of renamed workers", json!(url), json!("http://c-starling-headless:3001")),
        ("the upstream's route", field(upstream, "Ingress", "/spec/rules/0/http/paths/0/path"), json!("/")),
        ("the upstream's egress", egress(upstream), json!([{"port": 8080, "protocol": "TCP"}])),
        ("the route of serve_http", field(pages, "Ingress", "/spec/rules/0/http/paths/0/path"), json!("/")),
        ("the egress of serve_http", egress(pages), json!([{"port": 8080, "protocol": "TCP"}])),
        ("that egress without a port", egress(&renderer.release("starling", portless)?), json!([{"protocol": "TCP"}])),
        (
            "that egress with kustomize",
            egress(&all["components/worker-pages"]),
            json!([{"port": "http", "protocol": "TCP"}]),
        ),
        ("autoscaling from five nodes", autoscaled("replicas=5")?, json!(5)),
        ("autoscaling.omitReplicas", autoscaled("autoscaling.omitReplicas=true")?, Value::Null),
        ("components/omit-replicas", replicas(renderer.overlay("omitted", "overlays/complete", omitted)?), Value::Null),
    ] {
        report.add(subject, 1, (found != expected).then(|| format!("expected {expected}, got {found}")));
    }
    Ok(())
}

/// A field of the first object of this kind, or null.
pub(super) fn field(objects: &[Value], kind: &str, pointer: &str) -> Value {
    let object = objects.iter().find(|object| object["kind"] == kind);
    object.and_then(|object| object.pointer(pointer)).cloned().unwrap_or_default()
}
