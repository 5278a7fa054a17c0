//! Tests of which names are listed.

use super::*;
use crate::metrics::{Format, Metrics};

struct Node(Metrics, Lookup);

impl Node {
    fn new() -> Node {
        let metrics = Metrics::new(&[]);
        let lookup = Lookup::new(metrics.events.clone());
        Node(metrics, lookup)
    }

    fn receive(&mut self, name: &str, sender: u64) {
        self.1.row(name.as_bytes(), Some(sender)).flow(Direction::In).add(1, 10);
    }

    fn send(&mut self, name: &str) {
        self.1.row(name.as_bytes(), None).flow(Direction::Out).add(1, 10);
    }

    /// Ends a second, and returns each listed name with its number of events.
    fn review(&self) -> Vec<String> {
        self.0.events.review().iter().for_each(|name| self.0.events.decide(name, false));
        self.0.events.listed().iter().map(|row| format!("{} {}", row.name(), row.events())).collect()
    }
}

#[test]
fn invented_names_are_not_listed_even_if_they_come_first_recur_and_are_echoed() {
    for names in [3, 300] {
        let mut node = Node::new();
        for _ in 0..70 {
            for name in (0..names).map(|n| format!("invented-{n}")) {
                node.receive(&name, 1);
                node.send(&name);
            }
            assert_eq!(node.review().len(), 1);
        }
        node.0.events.declare("save");
        node.receive("save", 1);
        node.send("saved");
        assert_eq!(node.review(), ["save 1", "saved 1", &format!("(other) {}", 140 * names)]);
    }
}

#[test]
fn names_of_several_connections_have_a_limit_of_their_own() {
    let mut node = Node::new();
    for name in (0..300).map(|n| format!("shared-{n}")) {
        node.receive(&name, 1);
        node.receive(&name, 2);
        node.review();
    }
    assert_eq!(node.review().len(), 32 + 1);
    node.0.events.declare("a");
    node.send("b");
    assert_eq!(node.review()[..2], ["a 0", "b 1"]);
}

#[test]
fn emitted_names_with_ids_leave_room_for_those_that_recur() {
    let mut node = Node::new();
    for n in 0..200 {
        node.send(&format!("reply-{n}"));
        node.review();
    }
    for _ in 0..3 {
        node.send("news");
        node.review();
    }
    let listed = node.review();
    assert_eq!((listed.len(), &*listed[0]), (64 + 2, "news 1"));
}

#[test]
fn a_client_cannot_hide_an_emitted_name_by_sending_it_once() {
    let mut node = Node::new();
    node.receive("news", 1);
    (0..60).for_each(|_| drop(node.review()));
    node.send("news");
    assert_eq!(node.review(), ["news 1", "(other) 1"]);
}

#[test]
fn idle_names_make_room_in_a_full_class() {
    let mut node = Node::new();
    (0..256).for_each(|n| drop(node.0.events.declare(&format!("old-{n}"))));
    assert_eq!(node.0.events.declare("new").name(), OTHER);
    for _ in 0..3_600 {
        node.receive("old-0", 1);
        node.0.events.review();
    }
    node.0.events.declare("new");
    assert_eq!(node.review(), ["new 0", "old-0 3600", "(other) 0"]);
}

#[test]
fn a_name_stays_inside_its_label() {
    let mut node = Node::new();
    for name in ["a\"} 1\\", "line\nbreak", "", &"x".repeat(101), OTHER] {
        node.0.events.declare(name);
        node.receive(name, 1);
    }
    for text in [Format::Prometheus, Format::OpenMetrics].map(|format| node.0.render(format)) {
        assert!(text.contains(r#"starling_events_total{event="a\"} 1\\",direction="received"} 1"#), "{text}");
        assert!(text.contains(r#"starling_events_total{event="(other)",direction="received"} 4"#), "{text}");
    }
}
