//! Compares a kustomization with the chart. This finds what the rendered files cannot show: a mistake in a
//! `kustomization.yaml`, or a part of the chart that no file is rendered from.
//!
//! Invariant: every field is compared, except those that `is_ignored` and `fields` name.

use super::{is_hook, name};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The path of each scalar, and its value.
type Fields = BTreeMap<String, String>;

/// Lists the differences between the objects of a kustomization and a release, and between their nodes' settings.
pub(super) fn differences(objects: [&[Value]; 2], settings: &[Value; 2]) -> Vec<String> {
    let [kustomized, chart] = [0, 1].map(|side| fields(objects[side], &settings[side]));
    let paths: BTreeSet<&String> = kustomized.keys().chain(chart.keys()).collect();
    let show = |fields: &Fields, path: &str| {
        fields.get(path).map_or_else(|| "absent".to_owned(), |value| value.chars().take(60).collect())
    };
    let different = paths.into_iter().filter(|path| kustomized.get(*path) != chart.get(*path));
    different
        .map(|path| format!("{path} is {}, but {} in the chart", show(&kustomized, path), show(&chart, path)))
        .collect()
}

fn fields(objects: &[Value], settings: &Value) -> Fields {
    let mut fields = Fields::new();
    flatten("settings", settings, &mut fields);
    for object in objects.iter().filter(|object| !is_hook(object)) {
        // The settings stand for the node's ConfigMap, whose name has a hash only with kustomize.
        if object["data"]["starling.toml"].is_null() {
            flatten(&format!("{}/{}", object["kind"].as_str().unwrap_or_default(), name(object)), object, &mut fields);
        }
    }
    fields.retain(|path, value| !is_ignored(path, value));
    fields
}

/// Whether the chart and the kustomizations differ in this field on purpose.
fn is_ignored(path: &str, value: &str) -> bool {
    const ENDINGS: [&str; 9] = [
        "/metadata/namespace",
        "/labels/app.kubernetes.io/instance",
        "/labels/app.kubernetes.io/managed-by",
        "/labels/helm.sh/chart",
        "/annotations/checksum/config",
        "/annotations/starling-nodes",
        "/volumes/config/configMap/name",
        // The chart always selects by this label. The `isolation` module checks it.
        "elector/starling-cluster",
        "elector/matchLabels/starling-cluster",
    ];
    ENDINGS.iter().any(|ending| path.ends_with(ending))
        || path.ends_with("/volumeClaimTemplates/0/metadata/labels/starling-cluster")
        || (path.ends_with("/imagePullPolicy") && value == "\"IfNotPresent\"")
        // The settings include the effect of these variables.
        || path.contains("/env/STARLING_")
        // Production has a second Secret, whose keys the chart keeps in the first.
        || path.contains("/volumes/auth/")
        || path.contains("/volumeMounts/auth/")
}

/// Adds the scalars below `value`. List items that have a name are identified by it, because patches reorder them.
fn flatten(path: &str, value: &Value, fields: &mut Fields) {
    if let Some(object) = value.as_object() {
        object.iter().for_each(|(key, inner)| flatten(&format!("{path}/{key}"), inner, fields));
    } else if let Some(items) = value.as_array() {
        for (index, item) in items.iter().enumerate() {
            let key = item["name"].as_str().map_or_else(|| index.to_string(), str::to_owned);
            flatten(&format!("{path}/{key}"), item, fields);
        }
    } else {
        fields.insert(path.to_owned(), value.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn service(labels: &Value, ports: &Value) -> [Value; 1] {
        [json!({"kind": "Service", "metadata": {"name": "a", "labels": labels}, "spec": {"ports": ports}})]
    }

    #[test]
    fn helm_labels_and_the_order_of_named_items_are_no_difference() {
        let kustomized = service(&json!({}), &json!([{"name": "x"}, {"name": "y"}]));
        let chart = service(&json!({"helm.sh/chart": "starling-1"}), &json!([{"name": "y"}, {"name": "x"}]));
        assert_eq!(differences([&kustomized, &chart], &[json!({}), json!({})]), Vec::<String>::new());
    }

    #[test]
    fn a_changed_field_a_missing_object_and_another_setting_are_found() {
        let [one, other] = [80, 81].map(|port| service(&json!({}), &json!([{"port": port}])));
        let found = differences([&one, &other], &[json!({"shards": 1}), json!({})]);
        let expected = ["Service/a/spec/ports/0/port is 80, but 81", "settings/shards is 1, but absent"];
        assert_eq!(found, expected.map(|start| format!("{start} in the chart")));
        assert!(!differences([&one, &[]], &[json!({}), json!({})]).is_empty());
    }
}
