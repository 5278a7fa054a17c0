//! Tests of timeouts for clients that do not finish a request or a close, against a real node process.
//!
//! An unfinished operation must not hold its socket forever, and must not affect other clients or its own session.

use std::{thread::sleep, time::Duration};

use crate::support::{
    descriptors,
    node::Node,
    wire::{Connection, Frame, WebSocket, exchange, get, polling, post},
};

/// The number of WebSockets that the server closes while the client keeps the TCP connection open.
const CLOSED: u32 = 20;

#[test]
fn a_closed_websocket_is_released_even_if_the_client_keeps_sending() {
    let node = Node::start_with(&[]);
    let before = descriptors(&node);
    let mut sockets = Vec::new();
    for n in 0..CLOSED {
        let mut socket = if n % 2 == 0 {
            let (mut socket, _) = WebSocket::session(node.clients);
            socket.text("9");
            socket
        } else {
            let query = polling(node.clients).replace("transport=polling", "transport=websocket");
            let mut candidate = WebSocket::open(node.clients, &query).expect("a candidate");
            candidate.text("4too early");
            candidate
        };
        assert!(matches!(socket.next(), Frame::Close(_)));
        sockets.push(socket);
    }
    assert!(
        descriptors(&node) >= before + f64::from(CLOSED),
        "the node held no closed socket, so the test proves nothing"
    );
    let mut seconds = 0;
    while descriptors(&node) >= before + f64::from(CLOSED / 2) {
        assert!(seconds < 15, "closed WebSockets were not released");
        // Keep sending, so that an idle timeout cannot be what releases the sockets.
        sockets.iter_mut().for_each(|socket| socket.text("4x"));
        sleep(Duration::from_secs(1));
        seconds += 1;
    }
    node.stop().unwrap();
}

#[test]
fn an_incomplete_body_times_out_and_its_session_stays_open() {
    let node = Node::start_with(&[("STARLING_SOCKETIO__CONNECT_TIMEOUT", "60s")]);
    let query = polling(node.clients);
    let mut slow = Connection::open(node.clients);
    let request = post(&query, &[b'4'; 1_000]);
    slow.send(&request[..request.len() - 1]);
    let response = slow.response().expect("a response before the connection ends");
    assert_eq!(response.status, 408);
    assert!(slow.response().is_none(), "the connection stayed open after an incomplete body");
    assert_eq!(exchange(node.clients, &post(&query, b"40")).unwrap().body, "ok");
    assert!(exchange(node.clients, &get(&query)).unwrap().body.starts_with("40{"));
    node.stop().unwrap();
}

#[test]
fn a_polling_session_that_misses_a_deadline_between_two_polls_is_closed_once() {
    let node = Node::start_with(&[("STARLING_LIMITS__ASSEMBLY_TIMEOUT", "200ms"), ("STARLING_SERVER__SHARDS", "1")]);
    let query = polling(node.clients);
    let body = b"40\x1e451-[\"x\",{\"_placeholder\":true,\"num\":0}]";
    assert_eq!(exchange(node.clients, &post(&query, body)).unwrap().body, "ok");
    crate::support::until("the deadline", || crate::support::rejected(&node, "assembly") > 0.0);
    assert_eq!(crate::support::rejected(&node, "assembly"), 1.0);
    assert!(exchange(node.clients, &get(&query)).unwrap().body.starts_with("40{"));
    assert_eq!(exchange(node.clients, &get(&query)).unwrap().body, "1");
    node.stop().unwrap();
}
