//! Tests of a member that does not read, in a room with many volatile messages, against a real node process.
//!
//! The slow member misses only volatile messages, and stays connected while the room's log still holds its position.
//! Members that read miss nothing.

use crate::support::{
    metric,
    node::Node,
    until,
    wire::{WebSocket, exchange, get, polling, post},
};

/// The number of messages to publish. At `BYTES` each, they exceed a member's send queue limit.
const MESSAGES: usize = 400;
const BYTES: usize = 16 * 1024;
/// One in this many messages is not volatile.
const ORDERED_EVERY: usize = 50;
const JOIN: &str = r#"420["room:join",{"room":"r"}]"#;

/// Publishes all messages from a member that reads. The last message goes to the whole namespace.
fn publish_all(node: &Node) {
    let mut publisher = WebSocket::connected(node.clients);
    publisher.call("room:join", r#"{"room":"r"}"#);
    let filler = "x".repeat(BYTES);
    for n in 0..MESSAGES {
        let volatile = !n.is_multiple_of(ORDERED_EVERY);
        let publish =
            format!(r#"{{"room":"r","event":"m","args":[{n},"{filler}"],"volatile":{volatile},"echo":true}}"#);
        publisher.text(&format!(r#"42["room:publish",{publish}]"#));
        assert_eq!(number(&publisher.packet().into_text()), Some(n));
    }
    publisher.call("room:publish", &format!(r#"{{"event":"m","args":[{MESSAGES},"{filler}"]}}"#));
}

fn number(packet: &str) -> Option<usize> {
    packet.strip_prefix(r#"42["m","#)?.split(',').next()?.parse().ok()
}

/// Publishes the messages, then reads the slow member's packets with `next` and checks that only volatile ones are
/// missing.
fn assert_misses_only_volatile(node: &Node, mut next: impl FnMut() -> String) {
    publish_all(node);
    let mut got = Vec::new();
    while got.last() != Some(&MESSAGES) {
        got.extend(next().split('\u{1e}').filter_map(number));
    }
    let ordered = got.iter().copied().filter(|n| n.is_multiple_of(ORDERED_EVERY));
    assert!(got.is_sorted_by(|a, b| a < b) && ordered.eq((0..=MESSAGES).step_by(ORDERED_EVERY)), "{got:?}");
    assert!(got.contains(&1) && got.len() < MESSAGES / 2, "{got:?}");
    let missed = f64::from(u32::try_from(MESSAGES + 1 - got.len()).unwrap());
    until("the count", || metric(node, r#"starling_dropped_total{reason="volatile"}"#) == missed);
    node.stop().unwrap();
}

#[test]
fn a_websocket_with_a_full_queue_misses_volatile_messages_with_or_without_recovery() {
    for connect in ["40", r#"40{"recovery":true}"#] {
        let node = Node::start_with(&[]);
        let (mut laggard, _) = WebSocket::session(node.clients);
        for packet in [connect, JOIN] {
            laggard.text(packet);
            laggard.packet().into_text();
        }
        assert_misses_only_volatile(&node, || laggard.packet().into_text());
    }
}

#[test]
fn a_client_that_does_not_poll_misses_volatile_messages() {
    let node = Node::start_with(&[]);
    let query = polling(node.clients);
    let poll = || exchange(node.clients, &get(&query)).unwrap().body;
    for packet in ["40", JOIN] {
        exchange(node.clients, &post(&query, packet.as_bytes())).unwrap();
        poll();
    }
    assert_misses_only_volatile(&node, poll);
}
