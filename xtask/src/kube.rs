//! The `k8s` step: checks that the kustomize files are those that the chart renders, and validates the chart and the
//! kustomizations against schemas, each other and the binary. It also checks the alerts. It needs no cluster.
//!
//! Invariant: the checks apply to the output of `helm template` and `kubectl kustomize`, never to a single source file.

mod alerts;
mod application;
mod chart;
mod compare;
pub(crate) mod generated;
mod isolation;
mod mistakes;
mod options;
mod pod;
mod relations;
mod render;
mod schema;

use crate::counts::Count;
use crate::run;
use anyhow::{Context, Result, bail, ensure};
use render::Renderer;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The oldest supported Kubernetes version, an intermediate one, and the newest with published schemas.
const VERSIONS: [&str; 3] = ["1.30", "1.33", "1.37"];
/// The kustomizations of the tree, each with the Helm arguments that must install the same.
const TWINS: [(&str, &str); 4] = [
    ("base", ""),
    ("overlays/local", "-f k8s/chart/values-local.yaml"),
    ("overlays/production", "-f k8s/chart/values-production.yaml"),
    (
        "overlays/complete",
        "-f k8s/chart/values-production.yaml \
         --set autoscaling.enabled=true,tls.secretName=starling-tls,monitoring.enabled=true",
    ),
];
/// The installations that are rendered for one namespace.
const NEIGHBOURS: [&str; 7] =
    ["unrenamed", "prefix", "suffix", "c-workers", "d-workers", "release blue", "release with workers"];

/// Rendered objects, by the name of their installation.
type Installations = BTreeMap<String, Vec<Value>>;

/// Counts the checks, and collects what they find.
struct Report {
    checks: usize,
    findings: Vec<String>,
}

impl Report {
    fn add(&mut self, subject: &str, checks: usize, findings: impl IntoIterator<Item = String>) {
        self.checks += checks;
        self.findings.extend(findings.into_iter().map(|finding| format!("{subject}: {finding}")));
    }
}

/// Runs all checks. Each schema, rule, pod configuration, comparison, mistake and alert case counts as a test.
pub(crate) fn run() -> Result<Count> {
    let stale = generated::check()?;
    ensure!(stale.is_empty(), "{}", stale.join("\n"));
    let folder = run::target().join("k8s-static");
    let renderer = Renderer::new(&folder)?;
    let installations = render_all(&renderer)?;
    let applications = application::render(&renderer)?;
    schema::kubernetes(&installations.clone().into_iter().chain(applications.clone()).collect(), &folder)?;
    let mut report = Report { checks: 1 + VERSIONS.len(), findings: Vec::new() };

    let files = pod::Files::create(&folder.join("pod"))?;
    let policy = schema::violations(installations.values())?;
    for ((name, objects), violations) in installations.iter().zip(policy) {
        report.add(name, 1, violations);
        report.add(name, relations::RULES.len(), relations::check(objects));
        files.check(objects).with_context(|| format!("a pod of {name} would not start"))?;
        report.checks += 1;
    }
    for (name, _) in TWINS {
        let (kustomized, chart) = (&installations[name], &installations[&format!("chart as {name}")]);
        let settings = [files.settings(kustomized)?, files.settings(chart)?];
        report.add(&format!("{name} and the chart"), 1, compare::differences([kustomized, chart], &settings));
    }
    let neighbours = NEIGHBOURS.map(|name| installations[name].as_slice());
    report.add("one namespace", 1, isolation::crossed_selectors(&neighbours));
    mistakes::check(&installations, &mut report)?;
    chart::check(&mut report)?;
    options::check(&renderer, &installations, &mut report)?;
    application::check(&applications, &files, &mut report)?;
    if !report.findings.is_empty() {
        bail!("{} findings in the chart and the manifests:\n{}", report.findings.len(), report.findings.join("\n"));
    }
    let metrics = std::fs::read_to_string(run::root().join("docs/reference/metrics.md"))?;
    Ok(Count::passed(report.checks + alerts::check(&folder, &metrics)?))
}

fn render_all(renderer: &Renderer) -> Result<Installations> {
    let mut all = Installations::new();
    for (name, arguments) in TWINS {
        all.insert(name.to_owned(), renderer.kustomization(name)?);
        all.insert(format!("chart as {name}"), renderer.release("starling", arguments)?);
    }
    let shared = ["../starling/k8s/components/shared-namespace"];
    let overlays = [
        ("unrenamed", json!({"components": shared})),
        ("prefix", json!({"components": shared, "namePrefix": "a-"})),
        ("suffix", json!({"components": shared, "nameSuffix": "-b"})),
    ];
    for (name, fields) in overlays {
        all.insert(name.to_owned(), renderer.overlay(name, "overlays/complete", fields)?);
    }
    for prefix in ["c-", "d-"] {
        let (name, fields) = (format!("{prefix}workers"), json!({"components": shared, "namePrefix": prefix}));
        all.insert(name.clone(), renderer.overlay(&name, "overlays/workers", fields)?);
    }
    let [kustomized, chart, workers] = renderer.guide()?;
    let pages = ["networkpolicy", "worker-pages"].map(|name| format!("../starling/k8s/components/{name}"));
    let others = [
        ("overlays/workers", renderer.kustomization("overlays/workers")?),
        ("components/worker-pages", renderer.overlay("pages", "overlays/workers", json!({"components": pages}))?),
        ("the guide's kustomization", kustomized),
        ("the guide's values", chart),
        ("the guide's workers", workers),
        ("release blue", renderer.release("blue", "-f k8s/chart/values-production.yaml --set existingSecret=keys")?),
        ("release with workers", renderer.release("green", chart::WORKERS)?),
        ("release of one node", renderer.release("starling", "--set replicas=1")?),
        // The sample ingress manifests refer to objects of the base.
        ("samples", [render::samples()?, all["base"].clone()].concat()),
    ];
    all.extend(others.map(|(name, objects)| (name.to_owned(), objects)));
    Ok(all)
}

/// The elements of a JSON array; empty for any other value.
fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or("(no name)")
}

/// Whether Helm creates the object as a hook, outside the release.
fn is_hook(object: &Value) -> bool {
    object["metadata"]["annotations"]["helm.sh/hook"].is_string()
}

/// The labels by which an object selects pods. Its own selector comes first, and then those that spread its pods.
fn selectors(object: &Value) -> impl Iterator<Item = &Value> {
    let (spec, pod) = (&object["spec"], &object["spec"]["template"]["spec"]);
    let main = match object["kind"].as_str() {
        Some("Service") => Some(&spec["selector"]),
        Some("NetworkPolicy") => Some(&spec["podSelector"]["matchLabels"]),
        Some("StatefulSet" | "Deployment" | "PodDisruptionBudget" | "PodMonitor") => {
            Some(&spec["selector"]["matchLabels"])
        }
        _ => None,
    };
    let apart = &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let scheduling = array(&pod["topologySpreadConstraints"]).iter().chain(array(apart));
    main.into_iter().chain(scheduling.map(|rule| &rule["labelSelector"]["matchLabels"]))
}

/// Whether a selector's labels are not empty, and are all among `labels`.
fn selects(selector: &Value, labels: &Value) -> bool {
    selector.as_object().is_some_and(|all| !all.is_empty() && all.iter().all(|(key, value)| labels[key] == *value))
}
