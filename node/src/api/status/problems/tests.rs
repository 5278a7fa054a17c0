//! Tests the list of problems with `table.json`. `tests/workers/monitoring/problems_browser.test.mjs` shows its rows in
//! `starling status` and in the console.

use serde_json::{Map, Value, json};

use super::*;
use crate::api::cluster::{LinkReport, MemberReport, OpenReport};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    name: String,
    /// The values that this test case overwrites in the JSON of a healthy cluster, keyed by JSON pointer.
    set: Map<String, Value>,
    problems: Vec<Problem>,
}

fn table() -> Vec<Row> {
    serde_json::from_str(include_str!("table.json")).unwrap()
}

/// The status input of a healthy cluster, as JSON: three instances with one process each, as node `a` sees them.
fn healthy() -> Value {
    let member = |(name, ordinal)| MemberReport {
        connections: Some(0),
        open: Some(OpenReport::default()),
        ..MemberReport::alive(name, ordinal)
    };
    let link = |node: &str| LinkReport { node: node.to_owned(), rtt_us: 200, state: LinkState::Up };
    let members = [("a", 0), ("b", 1), ("c", 2)].map(member).to_vec();
    let cluster = ClusterReport { members, links: vec![link("b"), link("c")], copies: 2, ..ClusterReport::default() };
    let instance = |name: &str| {
        let worker = json!({
            "id": format!("w{name}"), "name": "chat", "state": "active", "transport": "local", "connections": 1,
            "queued_bytes": 0,
        });
        let application = json!({"adapter": {"mode": "replace", "name": null}});
        json!({"node": name, "ordinal": 0, "admin": "127.0.0.1:1", "workers": [worker], "application": application})
    };
    let peer = |name: &str| json!([name, {"facts": {"node": name}}]);
    json!({
        "own": {"node": "a"},
        "peers": [peer("b"), peer("c")],
        "cluster": cluster,
        "workers": {"enabled": true, "nodes": [instance("a"), instance("b"), instance("c")]},
    })
}

fn facts_of(row: &Row) -> Facts {
    let mut facts = healthy();
    for (pointer, value) in &row.set {
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        match facts.pointer_mut(pointer) {
            Some(old) => *old = value.clone(),
            None => facts.pointer_mut(parent).unwrap()[key] = value.clone(),
        }
    }
    let facts: Facts = serde_json::from_value(facts).unwrap();
    Facts { cluster: facts.cluster.summarize(), ..facts }
}

#[test]
fn each_cluster_state_in_the_table_yields_exactly_its_expected_problems() {
    for row in table() {
        assert_eq!(list(&facts_of(&row)), row.problems, "{}", row.name);
    }
}

#[test]
fn each_kind_has_a_row_and_a_line_in_the_reference_and_each_failure_has_an_alert() {
    let (reference, alerts) = (
        include_str!("../../../../../docs/reference/problems.md"),
        include_str!("../../../../../k8s/chart/files/alerts.yaml"),
    );
    let selectors = alerts.split("starling_problems{kind=").skip(1).filter_map(|rest| rest.split('"').nth(1));
    let alerted: BTreeSet<&str> = selectors.flat_map(|kinds| kinds.split('|')).collect();
    let known: BTreeSet<&str> = Kind::ALL.iter().map(|kind| kind.as_str()).collect();
    assert!(alerted.is_subset(&known), "{alerted:?}");
    let problems = Vec::from_iter(table().into_iter().flat_map(|row| row.problems));
    let (failures, warnings) = reference.split_once("## Warnings").unwrap();
    for kind in Kind::ALL {
        let (word, is_failure) = (kind.as_str(), Severity::of(*kind) == Severity::Failure);
        assert!(problems.iter().any(|problem| problem.is(*kind)), "table.json has no row for {word}");
        let section = if is_failure { failures } else { warnings };
        assert!(section.contains(&format!("\n| `{word}` |")), "problems.md has no line for {word}");
        assert!(!is_failure || alerted.contains(word), "alerts.yaml has no rule for {word}");
    }
}

#[test]
fn the_metric_leaves_out_what_a_peer_counts_itself() {
    let is_counted = |kind, node| Problem::new(kind, node, String::new()).is_counted_at("a", kind);
    assert_eq!([Some("a"), Some("b"), None].map(|node| is_counted(Kind::BridgeDown, node)), [true, false, true]);
    assert!(is_counted(Kind::NodeDown, Some("b")));
}
