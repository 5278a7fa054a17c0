//! Tests the checks of the Kubernetes manifests: the schema `xtask/k8s/policy.schema.yaml`, and the rules in
//! `relations`. Each test puts one mistake into valid objects, and a check must report it.

use super::{Installations, Report, name, relations, schema};
use anyhow::{Context, Result, bail};
use serde_json::Value;

/// Where the mistake goes as `KIND/NAME/PATH`, the new value as JSON (null removes the field), and a part of the
/// finding. A name that ends in `*` is a prefix. `POD` and `NODE` stand for the nodes' pod and their container.
type Mistake = (&'static str, &'static str, &'static str);

const POD: &str = "StatefulSet/starling/spec/template/spec";

const AGAINST_POLICY: &[Mistake] = &[
    ("StatefulSet/starling/kind", r#""ReplicaSet""#, "the installation"),
    ("Service/starling/metadata/labels", r#"{"app.kubernetes.io/name": "starling"}"#, "part-of"),
    ("Service/starling/kind", r#""Secret""#, "annotations"),
    ("Service/starling/spec/sessionAffinity", r#""ClientIP""#, "sessionAffinity"),
    ("Service/starling/spec/ports/0/targetPort", r#""web""#, "targetPort"),
    ("Service/starling-headless/spec/ports/0/protocol", r#""TCP""#, "targetPort"),
    ("Service/starling-headless/spec/publishNotReadyAddresses", "null", "publishNotReadyAddresses"),
    ("ConfigMap/starling-config-*/data/starling.toml", r#""\nlisten = \"0.0.0.0:3000\"""#, ":3000"),
    ("StatefulSet/starling/spec/podManagementPolicy", r#""Paralell""#, "podManagementPolicy"),
    ("StatefulSet/starling/spec/updateStrategy/type", r#""Rolling""#, "updateStrategy"),
    ("StatefulSet/starling/spec/persistentVolumeClaimRetentionPolicy/whenScaled", r#""Keep""#, "whenScaled"),
    ("POD/affinity", "null", "affinity"),
    ("POD/automountServiceAccountToken", "true", "automountServiceAccountToken"),
    ("POD/enableServiceLinks", "null", "enableServiceLinks"),
    ("POD/securityContext/runAsNonRoot", "false", "runAsNonRoot"),
    ("POD/securityContext/seccompProfile/type", r#""Unconfined""#, "seccompProfile"),
    ("NODE/securityContext/allowPrivilegeEscalation", "true", "allowPrivilegeEscalation"),
    ("NODE/securityContext/capabilities/drop", "[]", "capabilities"),
    ("NODE/securityContext/readOnlyRootFilesystem", "false", "readOnlyRootFilesystem"),
    ("NODE/terminationMessagePolicy", r#""File""#, "terminationMessagePolicy"),
    ("NODE/args", r#"["serve"]"#, "args"),
    ("NODE/volumeMounts", "[]", "volumeMounts"),
    ("NODE/ports/2/protocol", r#""TCP""#, "ports"),
    ("NODE/startupProbe/httpGet/port", r#""http""#, "startupProbe"),
    ("NODE/readinessProbe/httpGet/path", r#""/healthz""#, "readinessProbe"),
    ("NODE/livenessProbe", "null", "livenessProbe"),
    ("NODE/resources/requests/cpu", "null", "requests"),
    ("NODE/resources/limits/cpu", "1", "limits"),
    ("PodDisruptionBudget/starling/spec/maxUnavailable", "2", "maxUnavailable"),
    ("PodDisruptionBudget/starling/spec/minAvailable", "2", "minAvailable"),
    ("PodDisruptionBudget/starling/spec/unhealthyPodEvictionPolicy", r#""IfHealthyBudget""#, "AlwaysAllow"),
    ("NetworkPolicy/starling/spec/ingress/0/ports", "[]", "contains"),
    ("NetworkPolicy/starling/spec/egress/0/ports/0/port", r#""gossip""#, "egress"),
    ("HorizontalPodAutoscaler/starling/spec/metrics/0/pods/metric/name", r#""connections""#, "starling_connections"),
    ("HorizontalPodAutoscaler/starling/spec/behavior/scaleDown/stabilizationWindowSeconds", "3601", "maximum"),
    ("PodMonitor/starling/spec/podMetricsEndpoints/0/path", r#""/stats""#, "/metrics"),
    ("PodMonitor/starling/spec/podMetricsEndpoints/0/port", r#""http""#, "admin"),
    ("Deployment/starling-worker/spec/template/spec/securityContext", "null", "securityContext"),
    ("Pod/starling-test/spec/initContainers/0/securityContext", "null", "securityContext"),
];

const AGAINST_RELATIONS: &[Mistake] = &[
    ("StatefulSet/starling/spec/serviceName", r#""starling""#, "no headless Service"),
    ("Service/starling/spec/selector", "null", "selects no pod"),
    ("PodMonitor/starling/spec/selector/matchLabels/tier", r#""app""#, "selects no pod"),
    ("NetworkPolicy/starling/spec/podSelector/matchLabels/tier", r#""app""#, "selects no pod"),
    ("POD/topologySpreadConstraints/0/labelSelector/matchLabels/tier", r#""app""#, "selects no pod"),
    ("ConfigMap/starling-config-*/metadata/name", r#""settings""#, "no ConfigMap"),
    ("Ingress/starling/spec/rules/0/http/paths/0/backend/service/name", r#""other""#, "a route points"),
    ("HTTPRoute/starling/spec/rules/0/backendRefs/0/port", "81", "a route points"),
    ("Service/starling-headless/spec/ports/0/port", "3003", "the seeds"),
    ("HorizontalPodAutoscaler/starling/spec/scaleTargetRef/name", r#""other""#, "target"),
    ("StatefulSet/starling/spec/replicas", "null", "would scale below"),
    ("HorizontalPodAutoscaler/starling/spec/minReplicas", "1", "expected_nodes"),
    ("POD/terminationGracePeriodSeconds", "119", "drain.grace"),
    ("NODE/lifecycle/preStop/sleep/seconds", "6", "drain.grace"),
    ("NODE/image", r#""starling:latest""#, "does not end in"),
];

/// A mistake goes into the first of these installations that has its object.
const HOSTS: [&str; 4] = ["overlays/complete", "overlays/workers", "chart as base", "samples"];

pub(super) fn check(all: &Installations, report: &mut Report) -> Result<()> {
    let injected = |mistakes: &[Mistake]| -> Result<Vec<_>> {
        mistakes.iter().map(|(place, value, _)| inject(all, place, value)).collect()
    };
    let of_policy = schema::violations(&injected(AGAINST_POLICY)?)?;
    let of_relations = injected(AGAINST_RELATIONS)?.iter().map(|objects| relations::check(objects)).collect();
    for (mistakes, findings) in [(AGAINST_POLICY, of_policy), (AGAINST_RELATIONS, of_relations)] {
        for ((place, value, expected), findings) in mistakes.iter().zip(findings) {
            let missed = !findings.iter().any(|finding| finding.contains(expected));
            let finding = missed.then(|| format!("expected a finding with `{expected}`, got {findings:?}"));
            report.add(&format!("the mistake {place} = {value}"), 1, finding);
        }
    }
    Ok(())
}

/// An installation that has this value at `place`.
fn inject(all: &Installations, place: &str, value: &str) -> Result<Vec<Value>> {
    let place = place.replace("NODE", "POD/containers/0").replace("POD", POD);
    let steps: Vec<&str> = place.split('/').collect();
    let [kind, wanted, parents @ .., field] = steps.as_slice() else { bail!("{place} names no field") };
    let named = |name: &str| wanted.strip_suffix('*').map_or(name == *wanted, |prefix| name.starts_with(prefix));
    let position = |objects: &[Value]| objects.iter().position(|it| it["kind"] == *kind && named(name(it)));
    let found = HOSTS.iter().find_map(|host| Some((position(&all[*host])?, all[*host].clone())));
    let (index, mut objects) = found.with_context(|| format!("no installation has the object of {place}"))?;
    let parent = objects[index].pointer_mut(&parents.iter().flat_map(|step| ["/", step]).collect::<String>());
    let fields = parent.and_then(Value::as_object_mut).with_context(|| format!("{place} is in no object"))?;
    match serde_json::from_str(value)? {
        Some(value) => fields.insert((*field).to_owned(), value),
        None => fields.remove(*field),
    };
    Ok(objects)
}
