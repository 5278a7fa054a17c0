//! Tests of resource exhaustion: a real node process with few file descriptors, or with a low memory limit.
//!
//! The process must stay alive and keep serving the admin port and its existing clients. Refused clients get an
//! explicit response. Load is shed in the documented order, and the node recovers when the shortage ends.

use std::time::Duration;

use crate::support::{
    holds_within, metric,
    node::Node,
    rejected, until,
    wire::{Connection, FRESH_WEBSOCKET, Frame, WebSocket, exchange, get, polling, post, upgrade},
};

/// The pause after each 800 KB of messages. The node samples its memory five times a second, so it takes about ten samples
/// in the 16 MiB between the first pressure level and the last.
const FLOOD_PAUSE: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[test]
fn a_node_short_of_descriptors_refuses_new_clients_serves_the_admin_port_and_recovers() {
    let node = Node::start_short_of_descriptors(80, &[("STARLING_SERVER__SHARDS", "2")]);
    let mut members = Vec::new();
    let refusal = loop {
        let mut connection = Connection::open(node.clients);
        connection.send(&upgrade(FRESH_WEBSOCKET, &[]));
        match connection.response() {
            Some(response) if response.status == 101 => members.push(connection),
            other => break other,
        }
        assert!(members.len() < 80, "more clients than descriptors");
    };
    let refusal = refusal.expect("a word");
    assert_eq!((refusal.status, refusal.header("retry-after")), (503, Some("5")));
    assert!(refusal.body.contains("descriptors"), "{}", refusal.body);
    assert!(members.len() >= 20, "{} clients fit", members.len());

    // The admin port must respond even while many more connections are opened and held.
    let extra: Vec<Connection> = (0..200).map(|_| Connection::open(node.clients)).collect();
    node.check().unwrap();
    until("the count", || rejected(&node, "descriptors") >= 100.0);
    drop(extra);
    drop(members);
    until("a recovery", || WebSocket::open(node.clients, FRESH_WEBSOCKET).is_ok());
    let mut socket = WebSocket::connected(node.clients);
    assert!(socket.call("room:join", r#"{"room":"r"}"#).contains("\"ok\":true"));
    node.check().unwrap();
    node.stop().unwrap();
}

#[test]
fn a_node_short_of_memory_sheds_load_in_order_and_stays_alive() {
    let node = Node::start_with(&[
        ("STARLING_LIMITS__MEMORY_BYTES", "80MiB"),
        ("STARLING_LIMITS__QUEUE_BYTES", "1GiB"),
        ("STARLING_STORE__KIND", "memory"),
        ("STARLING_STORE__MAX_BYTES", "4GiB"),
    ]);
    assert_eq!(metric(&node, "starling_memory_pressure"), 0.0);
    let query = polling(node.clients);
    assert_eq!(exchange(node.clients, &post(&query, b"40")).unwrap().body, "ok");
    assert_eq!(exchange(node.clients, &get(&query)).unwrap().status, 200);
    let mut laggard = WebSocket::connected(node.clients);
    assert!(laggard.call("room:join", r#"{"room":"r"}"#).contains("\"ok\":true"));
    let mut publisher = WebSocket::connected(node.clients);

    let flood = |room: &str, volatile: bool| {
        format!(r#"{{"room":"{room}","event":"e","volatile":{volatile},"args":["{}"]}}"#, "x".repeat(50_000))
    };
    let mut levels = vec![0];
    let mut refusals = Vec::new();
    for n in 0.. {
        // Publish to many rooms, so that memory keeps growing: the newest message of each room is always retained.
        // Other history is limited to a quarter of the memory, and the slow client's backlog is freed when it is
        // disconnected.
        let room = if n % 4 == 0 { "r".to_owned() } else { format!("r{n}") };
        let response = publisher.call("room:publish", &flood(&room, false));
        if response.contains("\"overloaded\"") {
            refusals.push(response);
        } else {
            assert!(response.contains("\"ok\":true"), "{response}");
        }
        if n % 16 > 0 && refusals.is_empty() {
            continue;
        }
        std::thread::sleep(FLOOD_PAUSE);
        #[expect(clippy::cast_possible_truncation, reason = "0 to 5")]
        let level = metric(&node, "starling_memory_pressure") as i64;
        // New connections are refused first. One large allocation can skip a level, so the level itself may vary.
        if levels == [0] && level > 0 {
            assert_refuses_connections(&node);
            assert!(publisher.call("room:publish", &flood("r", true)).contains("\"ok\":true"), "level {level}");
        }
        if level != levels[levels.len() - 1] {
            levels.push(level);
        }
        assert!(metric(&node, "process_resident_memory_bytes") < 128e6, "levels {levels:?}");
        if !refusals.is_empty() {
            break;
        }
    }
    assert!(refusals[0].contains("\"retry_ms\":"), "{}", refusals[0]);
    assert!(levels.ends_with(&[5]), "publishes are refused last: {levels:?}");

    assert_refuses_connections(&node);
    assert!(publisher.call("room:publish", &flood("r", true)).contains("\"overloaded\""));
    until("the end of the polling session", || {
        metric(&node, r#"starling_connections_closed_total{reason="overloaded"}"#) == 1.0
    });
    until("the laggard to be disconnected", || metric(&node, "starling_slow_consumers_closed_total") == 1.0);
    assert!(rejected(&node, "memory") >= 4.0);
    // Requests that need no memory still succeed.
    assert!(publisher.call("room:leave", r#"{"room":"r"}"#).contains("\"ok\":true"));
    node.check().unwrap();
    node.stop().unwrap();
}

#[test]
fn memory_pressure_returns_to_normal_after_the_load_ends() {
    /// The history TTL in this test.
    const TTL: &str = "15s";
    /// The time allowed after the load ends: the TTL, plus half a minute for the slots to sweep expired messages.
    const BACK_TO_NORMAL: Duration = Duration::from_secs(15 + 30);
    const PUBLISHES: usize = 50;
    // This configuration has no connection state recovery, which would retain messages for at least the recovery
    // window.
    let file = "[limits]\nmessages_per_second = 0\nbytes_per_second = \"0B\"\n\n[[namespace]]\nname = \"/\"\n\
                allow_publish = \"anonymous\"\n";
    // Derive the memory limit from an idle node's resident memory, because that varies: in a development build it is
    // mostly code, and the kernel decides how much of that it maps.
    let idle = Node::start_with(&[("STARLING_STORE__KIND", "memory")]);
    let limit = format!("{:.0}MiB", metric(&idle, "process_resident_memory_bytes") / f64::from(1 << 20) + 36.0);
    idle.stop().unwrap();
    let settings = [
        ("STARLING_LIMITS__MEMORY_BYTES", limit.as_str()),
        ("STARLING_STORE__KIND", "memory"),
        ("STARLING_STORE__HISTORY__TTL", TTL),
    ];
    let node = Node::start_with_file(file, &settings);
    let level = || metric(&node, "starling_memory_pressure");
    let resident = || metric(&node, "process_resident_memory_bytes");
    let before = resident();
    let mut publisher = WebSocket::connected(node.clients);
    let text = "x".repeat(1_000);
    for batch in 0.. {
        for n in 0..PUBLISHES {
            let room = batch * PUBLISHES + n;
            publisher.text(&format!(r#"420["room:publish",{{"room":"r{room}","event":"e","args":["{text}"]}}]"#));
        }
        for _ in 0..PUBLISHES {
            assert!(matches!(publisher.packet(), Frame::Text(ack) if ack.starts_with("430[")));
        }
        if level() > 0.0 {
            break;
        }
        assert!(resident() < 128e6, "the level is still normal");
    }
    assert_refuses_connections(&node);
    let full = resident();
    let normal = holds_within(BACK_TO_NORMAL, POLL_INTERVAL, || level() == 0.0);
    assert!(normal, "level {} with {} bytes resident, {full} at the highest", level(), resident());
    println!("{before} bytes before, {full} at the highest, {} when the level was normal again", resident());
    assert!(WebSocket::open(node.clients, FRESH_WEBSOCKET).is_ok(), "new connections are accepted again");
    node.stop().unwrap();
}

#[test]
fn memory_used_by_a_burst_is_returned_to_the_system() {
    let node = Node::start_with(&[("STARLING_STORE__KIND", "memory")]);
    let resident = || metric(&node, "process_resident_memory_bytes");
    let before = resident();
    // Each burst connection holds an incomplete message. The connections opened in between stay open, which fragments
    // the heap.
    let (mut burst, mut staying) = (Vec::new(), Vec::new());
    for _ in 0..400 {
        let mut socket = WebSocket::connected(node.clients);
        socket.raw(&[&b"\x81\xfe\xff\xff\0\0\0\0"[..], &[b'x'; 60_000]].concat());
        burst.push(socket);
        staying.push(WebSocket::connected(node.clients));
    }
    let needed = resident() - before;
    assert!(needed > 20e6, "the burst took only {needed} bytes");
    drop(burst);
    let returned = holds_within(Duration::from_secs(20), POLL_INTERVAL, || resident() - before < needed / 2.0);
    println!("{} of {needed} bytes are resident still", resident() - before);
    assert!(returned);
    drop(staying);
    node.stop().unwrap();
}

fn assert_refuses_connections(node: &Node) {
    let refusal = WebSocket::open(node.clients, FRESH_WEBSOCKET).err().flatten().expect("a refusal");
    assert_eq!((refusal.status, refusal.header("retry-after")), (503, Some("5")));
    assert!(refusal.body.contains("memory"), "{}", refusal.body);
}
