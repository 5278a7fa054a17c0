//! One valid set of objects, and an invalid change to it for each rule.
//!
//! Invariant: the valid set has no finding, so every finding is caused by the change.

use super::*;
use serde_json::json;

const METRICS: &str = "| `starling_connections` | | open connections |";

fn paths() -> [String; 1] {
    ["/livez".to_owned()]
}

/// The labels of every object.
fn labels() -> Value {
    json!({"app.kubernetes.io/name": "starling", "app.kubernetes.io/part-of": "starling"})
}

fn good() -> Vec<Value> {
    let mut objects = unlabelled();
    objects.iter_mut().for_each(|object| object["metadata"]["labels"] = labels());
    objects
}

fn unlabelled() -> Vec<Value> {
    let labels = json!({"app.kubernetes.io/name": "starling"});
    let probe = json!({"httpGet": {"port": "http", "path": "/livez"}});
    let container = json!({
        "name": "starling", "image": "starling:1.2.3", "args": ["serve", "--config", "/etc/starling/starling.toml"],
        "ports": [{"name": "http", "containerPort": 3000}, {"name": "mesh", "containerPort": 3002, "protocol": "UDP"}],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "env": [
            {"name": "STARLING_CLUSTER__SEEDS", "value": "mesh:3002"},
            {"name": "STARLING_CLUSTER__EXPECTED_NODES", "value": "3"},
            {"name": "STARLING_CLUSTER__MESH_LISTEN", "value": "[::]:3002"},
            {"name": "STARLING_SERVER__LISTEN", "value": "[::]:3000"},
            {"name": "STARLING_SERVER__ADMIN_LISTEN", "value": "[::]:3001"}
        ],
        "startupProbe": probe, "readinessProbe": probe, "livenessProbe": probe,
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
        "resources": {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "1Gi"}},
        "securityContext": {
            "readOnlyRootFilesystem": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}
        },
        "volumeMounts": [{"name": "config", "mountPath": "/etc/starling"}, {"name": "keys", "mountPath": "/keys"}]
    });
    let pod = json!({
        "terminationGracePeriodSeconds": 55, "automountServiceAccountToken": false, "enableServiceLinks": false,
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}}
        ]}},
        "topologySpreadConstraints": [{"labelSelector": {"matchLabels": labels}}],
        "containers": [container], "volumes": [{"name": "config", "configMap": {"name": "settings"}}, {"name": "keys", "secret": {}}]
    });
    let workload = json!({
        "replicas": 3,
        "serviceName": "mesh", "podManagementPolicy": "Parallel", "updateStrategy": {"type": "RollingUpdate"},
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}
    });
    let headless = json!({
        "clusterIP": "None", "sessionAffinity": "None", "publishNotReadyAddresses": true, "selector": labels,
        "ports": [{"name": "udp", "port": 3002, "targetPort": "mesh", "protocol": "UDP"}]
    });
    vec![
        json!({"kind": "StatefulSet", "metadata": {"name": "starling"}, "spec": workload}),
        json!({"kind": "Service", "metadata": {"name": "mesh"}, "spec": headless}),
        json!({"kind": "PodDisruptionBudget", "metadata": {"name": "budget"},
            "spec": {"selector": {"matchLabels": labels}, "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow"}}),
        json!({"kind": "ConfigMap", "metadata": {"name": "settings"},
            "data": {"starling.toml": "[cluster]\nkey_file = \"/keys/a.key\"\n[drain]\ngrace = \"50s\"\n"}}),
        json!({"kind": "HorizontalPodAutoscaler", "metadata": {"name": "scaler"}, "spec": {
            "scaleTargetRef": {"name": "starling"}, "metrics": [{"pods": {"metric": {"name": "starling_connections"}}}],
            "minReplicas": 3, "behavior": {"scaleDown": {"stabilizationWindowSeconds": 3600}}
        }}),
        json!({"kind": "NetworkPolicy", "metadata": {"name": "policy"}, "spec": {
            "podSelector": {"matchLabels": labels},
            "ingress": [{"ports": [{"port": "http"}]}, {"ports": [{"port": "mesh", "protocol": "UDP"}]}]
        }}),
        json!({"kind": "PodMonitor", "metadata": {"name": "monitor"}, "spec": {
            "selector": {"matchLabels": labels}, "podMetricsEndpoints": [{"port": "http", "path": "/metrics"}]
        }}),
        json!({"kind": "Ingress", "metadata": {"name": "ingress"}, "spec": {"rules": [{"http": {"paths": [
            {"backend": {"service": {"name": "mesh", "port": {"name": "udp"}}}}
        ]}}]}}),
        json!({"kind": "HTTPRoute", "metadata": {"name": "route"}, "spec": {"rules": [
            {"backendRefs": [{"name": "mesh", "port": 3002}]}
        ]}}),
    ]
}

/// The findings after the value at JSON pointer `place` in object number `object` is replaced by `value`.
fn after(object: usize, place: &str, value: Value) -> Vec<String> {
    let mut objects = good();
    *objects[object].pointer_mut(place).unwrap_or_else(|| panic!("nothing at {place}")) = value;
    check(&objects, "1.2.3", METRICS, &paths())
}

fn one(findings: &[String], rule: Rule) -> bool {
    let (name, _) = RULES.iter().find(|(_, other)| std::ptr::fn_addr_eq(*other, rule)).unwrap();
    findings.len() == 1 && findings[0].starts_with(name)
}

const POD: &str = "/spec/template/spec";

fn pod(place: &str) -> String {
    format!("{POD}{place}")
}

fn container(place: &str) -> String {
    format!("{POD}/containers/0{place}")
}

#[test]
fn the_good_set_has_no_finding() {
    assert_eq!(check(&good(), "1.2.3", METRICS, &paths()), Vec::<String>::new());
}

#[test]
fn a_governing_service_that_does_not_serve_is_found() {
    assert!(one(&after(0, "/spec/serviceName", json!("nowhere")), governing_service));
    assert!(one(&after(1, "/spec/clusterIP", json!("")), governing_service));
    assert!(one(&after(1, "/spec/publishNotReadyAddresses", json!(false)), governing_service));
}

#[test]
fn a_selector_that_selects_nothing_is_found() {
    let other = json!({"app.kubernetes.io/name": "other"});
    assert!(one(&after(1, "/spec/selector", other.clone()), selectors));
    assert!(one(&after(1, "/spec/selector", json!({})), selectors));
    assert!(one(&after(2, "/spec/selector/matchLabels", other.clone()), selectors));
    assert!(one(&after(0, &pod("/topologySpreadConstraints/0/labelSelector/matchLabels"), other), selectors));
}

#[test]
fn a_port_that_no_container_has_is_found() {
    assert!(one(&after(1, "/spec/ports/0/targetPort", json!("gossip")), ports));
    assert!(one(&after(1, "/spec/ports/0/protocol", json!("TCP")), ports));
    assert!(one(&after(0, &container("/livenessProbe/httpGet/port"), json!("admin")), ports));
    assert!(one(&after(0, &container("/livenessProbe"), Value::Null), ports));
}

#[test]
fn a_grace_period_that_is_one_second_short_is_found() {
    assert!(one(&after(0, &pod("/terminationGracePeriodSeconds"), json!(54)), grace));
    assert!(one(&after(0, &container("/lifecycle/preStop/sleep/seconds"), json!(6)), grace));
    assert!(one(&after(3, "/data/starling.toml", json!("[drain]\ngrace = \"51s\"\n")), grace));
    assert!(one(&after(3, "/data/starling.toml", json!("")), grace));
}

#[test]
fn a_secret_in_the_open_and_one_that_is_not_there_are_found() {
    assert!(one(&after(2, "", json!({"kind": "Secret", "metadata": {"name": "key", "labels": labels()}})), secrets));
    let elsewhere = "[auth]\njwt = {key_file = \"/else/b.key\"}\n[drain]\ngrace = \"50s\"\n";
    assert!(one(&after(3, "/data/starling.toml", json!(elsewhere)), secrets));
    assert!(one(&after(0, &container("/volumeMounts/1/mountPath"), json!("/key")), secrets));
}

#[test]
fn an_autoscaler_that_would_not_scale_is_found() {
    assert!(one(&after(4, "/spec/scaleTargetRef/name", json!("other")), components::autoscaler));
    assert!(one(&after(4, "/spec/metrics/0/pods/metric/name", json!("connections")), components::autoscaler));
    let window = "/spec/behavior/scaleDown/stabilizationWindowSeconds";
    assert!(one(&after(4, window, json!(3601)), components::autoscaler));
    assert!(one(&after(0, "/spec/replicas", Value::Null), components::autoscaler));
}

#[test]
fn a_network_policy_that_forgets_a_port_is_found() {
    assert!(one(&after(5, "/spec/ingress/0/ports", json!([])), components::network));
    assert!(one(&after(5, "/spec/podSelector/matchLabels", json!({"a": "b"})), selectors));
    assert!(one(&after(5, "/spec/ingress/1/ports/0/protocol", json!("TCP")), ports));
}

#[test]
fn a_monitor_with_a_wrong_target_is_found() {
    assert!(one(&after(6, "/spec/podMetricsEndpoints/0/path", json!("/stats")), components::monitor));
    assert!(one(&after(6, "/spec/podMetricsEndpoints/0/port", json!("admin")), ports));
    assert!(one(&after(6, "/spec/selector/matchLabels", json!({"a": "b"})), selectors));
}

#[test]
fn a_route_to_a_missing_service_port_is_found() {
    let service = "/spec/rules/0/http/paths/0/backend/service";
    assert!(one(&after(7, &format!("{service}/name"), json!("other")), components::routes));
    assert!(one(&after(7, &format!("{service}/port/name"), json!("tcp")), components::routes));
    assert!(one(&after(8, "/spec/rules/0/backendRefs/0/port", json!(80)), components::routes));
}

#[test]
fn a_config_file_that_is_not_mounted_is_found() {
    assert!(one(&after(0, &container("/args/2"), json!("/etc/starling/other.toml")), config_file));
    assert!(one(&after(0, &pod("/volumes/0/configMap/name"), json!("elsewhere")), config_file));
    assert!(one(&after(0, &container("/args"), json!(["serve"])), config_file));
}

#[test]
fn an_image_with_another_tag_is_found() {
    assert!(one(&after(0, &container("/image"), json!("starling:latest")), image));
    assert!(one(&after(0, &container("/image"), json!("starling")), image));
}

#[test]
fn missing_resources_and_a_cpu_limit_are_found() {
    assert!(one(&after(0, &container("/resources/requests"), json!({"cpu": "1"})), resources));
    assert!(one(&after(0, &container("/resources/limits"), json!({"cpu": "1", "memory": "1Gi"})), resources));
}

#[test]
fn each_privilege_is_found() {
    for place in ["/securityContext/runAsNonRoot", "/automountServiceAccountToken", "/enableServiceLinks"] {
        assert!(one(&after(0, &pod(place), Value::Null), privileges), "{place}");
    }
    for place in ["/readOnlyRootFilesystem", "/allowPrivilegeEscalation", "/capabilities/drop"] {
        assert!(one(&after(0, &container(&format!("/securityContext{place}")), Value::Null), privileges), "{place}");
    }
}

#[test]
fn a_service_that_keeps_clients_on_one_pod_is_found() {
    assert!(one(&after(1, "/spec/sessionAffinity", json!("ClientIP")), affinity));
}

#[test]
fn misspelt_policies_are_found() {
    assert!(one(&after(0, "/spec/podManagementPolicy", json!("Paralell")), enums));
    assert!(one(&after(0, "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted", json!("Keep")), enums));
    assert!(one(&after(2, "/spec/unhealthyPodEvictionPolicy", json!("IfHealthyBudget")), enums));
}

#[test]
fn a_probe_path_that_no_node_serves_is_found() {
    let with_probe = |probe: Value| after(0, &container("/readinessProbe"), probe);
    assert!(one(&with_probe(json!({"httpGet": {"port": "http", "path": "/healthz"}})), pods::probes));
    assert!(one(&with_probe(json!({"httpGet": {"port": "http"}})), pods::probes));
    assert_eq!(with_probe(json!({"tcpSocket": {"port": "http"}})), Vec::<String>::new());
}

#[test]
fn a_budget_that_lets_none_or_two_go_is_found() {
    assert!(one(&after(2, "/spec/maxUnavailable", json!(0)), pods::budget));
    assert!(one(&after(2, "/spec/maxUnavailable", json!(2)), pods::budget));
    assert!(one(&after(2, "/spec/maxUnavailable", json!("50%")), pods::budget));
    // `minAvailable: 2` allows one of three pods to be unavailable, but eight of ten.
    let mut objects = good();
    objects[2]["spec"]["maxUnavailable"] = Value::Null;
    objects[2]["spec"]["minAvailable"] = json!(2);
    assert_eq!(check(&objects, "1.2.3", METRICS, &paths()), Vec::<String>::new());
    objects[4]["spec"]["maxReplicas"] = json!(10);
    assert!(one(&check(&objects, "1.2.3", METRICS, &paths()), pods::budget));
}

#[test]
fn an_object_without_its_labels_is_found() {
    assert!(one(&after(3, "/metadata/labels", json!({"app.kubernetes.io/name": "starling"})), pods::labels));
    assert!(one(&after(8, "/metadata/labels", Value::Null), pods::labels));
}

#[test]
fn a_container_that_hides_why_it_failed_is_found() {
    assert!(one(&after(0, &container("/terminationMessagePolicy"), json!("File")), pods::termination_message));
}

#[test]
fn stale_seeds_a_wrong_size_and_an_ipv4_listener_are_found() {
    assert!(one(&after(0, &container("/env/0/value"), json!("starling-headless:3002")), cluster::seeds));
    assert!(one(&after(0, &container("/env/1/value"), json!("0")), cluster::expected_nodes));
    assert!(one(&after(4, "/spec/minReplicas", json!(1)), cluster::expected_nodes));
    assert!(one(&after(0, &container("/env/2/value"), json!("0.0.0.0:3002")), cluster::dual_stack));
}

#[test]
fn production_pods_that_may_share_a_machine_are_found() {
    let mut objects = good();
    objects[3]["data"]["starling.toml"] = json!("auth.jwt.key_file = \"/keys/a.key\"\ndrain.grace = \"50s\"\n");
    assert_eq!(check(&objects, "1.2.3", METRICS, &paths()), Vec::<String>::new());
    objects[0]["spec"]["template"]["spec"]["affinity"] = Value::Null;
    assert!(one(&check(&objects, "1.2.3", METRICS, &paths()), cluster::separate_machines));
}
