//! Tests that WebSocket input is handled correctly however TCP splits or coalesces it, against a real node process.
//!
//! Every message must be processed once and in order.

use crate::support::{
    node::Node,
    wire::{Connection, FRESH_WEBSOCKET, Frame, WebSocket, frame, upgrade},
};

/// The frame of an event that requests an ack with this id.
fn leave(id: usize) -> Vec<u8> {
    frame(0x81, format!(r#"42{id}["room:leave",{{"room":"{}"}}]"#, "r".repeat(id)).as_bytes())
}

fn expect_acks(socket: &mut WebSocket, count: usize) {
    for id in 1..=count {
        assert_eq!(socket.packet(), Frame::Text(format!(r#"43{id}[{{"ok":true}}]"#)));
    }
}

#[test]
fn frames_sent_with_the_upgrade_request_are_processed() {
    let node = Node::start_with(&[]);
    let mut connection = Connection::open(node.clients);
    let (whole, half) = (leave(1), leave(2));
    let (start, end) = half.split_at(half.len() / 2);
    connection.send(&[&upgrade(FRESH_WEBSOCKET, &[]), &frame(0x81, b"40")[..], &whole, start].concat());
    let mut socket = WebSocket::upgraded(connection).expect("a WebSocket");
    socket.raw(end);
    assert!(matches!(socket.packet(), Frame::Text(open) if open.starts_with("0{")));
    assert!(matches!(socket.packet(), Frame::Text(welcome) if welcome.starts_with("40{")));
    expect_acks(&mut socket, 2);
    node.stop().unwrap();
}

#[test]
fn messages_may_come_byte_by_byte_and_all_at_once() {
    let node = Node::start_with(&[]);
    let mut socket = WebSocket::connected(node.clients);
    let messages: Vec<u8> = (1..=3).flat_map(leave).collect();
    messages.iter().for_each(|byte| socket.raw(&[*byte]));
    expect_acks(&mut socket, 3);
    let messages: Vec<u8> = (1..=200).flat_map(leave).collect();
    socket.raw(&messages);
    expect_acks(&mut socket, 200);
    node.stop().unwrap();
}

#[test]
fn a_ping_between_fragments_does_not_disturb_the_messages() {
    let node = Node::start_with(&[]);
    let mut socket = WebSocket::connected(node.clients);
    socket.raw(&frame(0x01, br#"421["room:lea"#));
    socket.raw(&frame(0x89, b"still there?"));
    assert_eq!(socket.packet(), Frame::Pong(b"still there?".to_vec()));
    socket.raw(&[frame(0x80, br#"ve",{"room":"r"}]"#), leave(2), leave(3)].concat());
    expect_acks(&mut socket, 3);
    node.stop().unwrap();
}
