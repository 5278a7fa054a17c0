//! Tests of the Engine.IO and Socket.IO rules for timing, ordering and closing, on real sockets: handshake, heartbeat,
//! upgrade, close, namespaces and legacy clients. Malformed input is tested in `bad_input`.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use crate::support::{
    node::Node,
    timed,
    wire::{Connection, FRESH_WEBSOCKET, Frame, Response, WebSocket, exchange, get, polling, post},
};
use serde_json::Value;

/// A long connect timeout, so that it does not interfere with the tests.
const RELAXED: [(&str, &str); 1] = [("STARLING_SOCKETIO__CONNECT_TIMEOUT", "60s")];
/// A short ping interval, with a timeout that a client on a loaded machine can meet.
const FAST_HEARTBEAT: [(&str, &str); 3] =
    [RELAXED[0], ("STARLING_SOCKETIO__PING_INTERVAL", "300ms"), ("STARLING_SOCKETIO__PING_TIMEOUT", "2s")];
/// The margin added to each expected deadline, to allow for a loaded machine.
const SLACK: Duration = Duration::from_secs(3);

fn poll(to: SocketAddr, query: &str) -> Response {
    exchange(to, &get(query)).expect("an answer to a poll")
}

fn send(to: SocketAddr, query: &str, body: &str) -> Response {
    exchange(to, &post(query, body.as_bytes())).expect("an answer to a POST")
}

/// Starts a poll and returns its connection. A few POSTs follow on other connections, so that the shard has received
/// the poll when this returns.
fn open_poll(to: SocketAddr, query: &str) -> Connection {
    let mut connection = Connection::open(to);
    connection.send(&get(query));
    for _ in 0..5 {
        assert_eq!(send(to, query, "3").body, "ok");
        std::thread::sleep(Duration::from_millis(20));
    }
    connection
}

fn is_unknown(response: &Response) -> bool {
    response.status == 400 && response.body == r#"{"code":1,"message":"Session ID unknown"}"#
}

/// The JSON object that a packet carries.
fn object(packet: &str) -> Value {
    serde_json::from_str(&packet[packet.find('{').expect("an object")..]).unwrap()
}

/// An event that is acknowledged immediately, with ack id `n`.
fn acked_event(n: usize) -> String {
    format!(r#"42{n}["room:leave",{{"room":"never joined"}}]"#)
}

fn number_of(ack: &str) -> usize {
    let digits = ack.strip_prefix("43").unwrap_or_else(|| panic!("wanted an ack, saw {ack}"));
    digits[..digits.find('[').unwrap()].parse().unwrap()
}

// Tests of HTTP responses and the Engine.IO open packet.

#[test]
fn the_open_packet_has_five_keys_and_responses_have_the_reference_headers() {
    let node = Node::start_with(&RELAXED);
    let open = poll(node.clients, "EIO=4&transport=polling&t=abc&b64=1&mine=2");
    let keys: BTreeSet<String> = object(&open.body).as_object().unwrap().keys().cloned().collect();
    assert_eq!(keys, ["maxPayload", "pingInterval", "pingTimeout", "sid", "upgrades"].map(str::to_owned).into());
    assert_eq!(object(&open.body)["upgrades"], serde_json::json!(["websocket"]));
    assert_eq!(open.header("content-type"), Some("text/plain; charset=UTF-8"));
    assert_eq!(open.header("cache-control"), Some("no-store"));
    let query = format!("EIO=4&transport=polling&sid={}", object(&open.body)["sid"].as_str().unwrap());
    let response = send(node.clients, &query, "40");
    assert_eq!((response.body.as_str(), response.header("content-type")), ("ok", Some("text/html")));
    let mut socket = WebSocket::open(node.clients, FRESH_WEBSOCKET).unwrap();
    assert_eq!(object(&socket.next().into_text())["upgrades"], serde_json::json!([]));
    node.stop().unwrap();
}

// Tests of the heartbeat.

#[test]
fn pings_come_300_ms_after_each_pong_and_time_out_after_two_seconds() {
    let node = Node::start_with(&FAST_HEARTBEAT);
    let mut socket = WebSocket::connected(node.clients);
    assert_eq!(socket.next().into_text(), "2");
    // Each measurement starts before the pong, so that a pause of this thread cannot shorten it.
    let next_ping = |socket: &mut WebSocket| {
        let (ping, waited) = timed(|| {
            socket.text("3");
            socket.next().into_text()
        });
        assert_eq!(ping, "2");
        assert!(waited > Duration::from_millis(250), "a pong did not restart the interval: {waited:?}");
        assert!(waited < Duration::from_millis(300) + SLACK, "{waited:?}");
        waited
    };
    let fastest = (0..3).map(|_| next_ping(&mut socket)).min().unwrap();
    assert!(fastest < Duration::from_millis(1_800), "{fastest:?}");
    let (end, waited) = timed(|| {
        next_ping(&mut socket);
        socket.next()
    });
    assert!(matches!(end, Frame::Close(None)), "{end:?}");
    assert!(waited > Duration::from_millis(2_200) && waited < Duration::from_millis(2_300) + SLACK, "{waited:?}");
    node.stop().unwrap();
}

#[test]
fn a_poll_returns_the_ping_and_an_unresponsive_session_is_closed() {
    let node = Node::start_with(&FAST_HEARTBEAT);
    let silent = polling(node.clients);
    let query = polling(node.clients);
    for _ in 0..3 {
        assert_eq!(poll(node.clients, &query).body, "2");
        assert_eq!(send(node.clients, &query, "3").body, "ok");
    }
    assert_eq!(poll(node.clients, &query).body, "2");
    assert_eq!(poll(node.clients, &query).body, "1", "the pending poll receives the close packet");
    assert!(is_unknown(&poll(node.clients, &query)));
    // The silent session was due 900 ms before the other one. A poll would return its ping if it were still open.
    std::thread::sleep(Duration::from_millis(1_500));
    assert!(is_unknown(&poll(node.clients, &silent)));
    node.stop().unwrap();
}

// Tests of the upgrade from polling to WebSocket.

#[test]
fn probe_and_upgrade_back_to_back_release_the_open_poll() {
    let node = Node::start_with(&RELAXED);
    let query = polling(node.clients);
    let mut open = open_poll(node.clients, &query);
    let mut socket = WebSocket::open(node.clients, &query.replace("polling", "websocket")).unwrap();
    socket.text("2probe");
    socket.text("5");
    socket.text("40");
    assert_eq!(socket.next().into_text(), "3probe");
    assert_eq!(open.response().map(|response| (response.status, response.body)), Some((200, "6".to_owned())));
    assert!(socket.next().into_text().starts_with("40{"));
    for late in [poll(node.clients, &query), send(node.clients, &query, "3")] {
        assert_eq!((late.status, late.body.as_str()), (400, r#"{"code":3,"message":"Bad request"}"#));
    }
    let mut second = WebSocket::open(node.clients, &query.replace("polling", "websocket")).unwrap();
    assert!(matches!(second.next(), Frame::Close(_) | Frame::End));
    socket.text(&acked_event(7));
    assert_eq!(number_of(&socket.next().into_text()), 7, "the session lives on");
    node.stop().unwrap();
}

#[test]
fn a_poll_that_comes_while_probing_is_released_soon() {
    let node = Node::start_with(&RELAXED);
    let query = polling(node.clients);
    let mut socket = WebSocket::open(node.clients, &query.replace("polling", "websocket")).unwrap();
    socket.text("2probe");
    assert_eq!(socket.next().into_text(), "3probe");
    for _ in 0..3 {
        let (response, waited) = timed(|| poll(node.clients, &query));
        assert_eq!(response.body, "6");
        assert!(waited < Duration::from_millis(100) + SLACK, "{waited:?}");
    }
    node.stop().unwrap();
}

/// Events are sent by POST before the upgrade and by WebSocket after it. Their acks must arrive in order across both
/// transports.
#[test]
fn the_switch_loses_and_reorders_nothing_in_either_direction() {
    const BEFORE: usize = 40;
    const AFTER: usize = 40;
    let node = Node::start_with(&RELAXED);
    for turn in 0..4 {
        let query = polling(node.clients);
        assert_eq!(send(node.clients, &query, "40").body, "ok");
        assert!(poll(node.clients, &query).body.starts_with("40{"));
        let mut socket = WebSocket::open(node.clients, &query.replace("polling", "websocket")).unwrap();
        let mut seen = Vec::new();
        for n in 0..BEFORE {
            assert_eq!(send(node.clients, &query, &acked_event(n)).body, "ok");
            if n == turn * 10 {
                socket.text("2probe");
            }
            // Some acks are fetched by polling; the others wait for the upgrade.
            if n % 7 == turn {
                seen.extend(poll(node.clients, &query).body.split('\x1e').filter(|it| *it != "6").map(number_of));
            }
        }
        socket.text("5");
        (BEFORE..BEFORE + AFTER).for_each(|n| socket.text(&acked_event(n)));
        assert_eq!(socket.next().into_text(), "3probe");
        while seen.len() < BEFORE + AFTER {
            seen.push(number_of(&socket.next().into_text()));
        }
        assert_eq!(seen, (0..BEFORE + AFTER).collect::<Vec<_>>(), "turn {turn}");
    }
    node.stop().unwrap();
}

// Tests of overlapping requests and of closing a session.

#[test]
fn a_close_packet_releases_the_open_poll_with_a_noop() {
    let node = Node::start_with(&RELAXED);
    let query = polling(node.clients);
    let mut open = open_poll(node.clients, &query);
    assert_eq!(send(node.clients, &query, "1").body, "ok");
    assert_eq!(open.response().map(|response| (response.status, response.body)), Some((200, "6".to_owned())));
    assert!(is_unknown(&poll(node.clients, &query)) && is_unknown(&send(node.clients, &query, "3")));
    node.stop().unwrap();
}

#[test]
fn a_second_poll_is_refused_and_ends_the_session_and_the_first_with_a_close() {
    let node = Node::start_with(&RELAXED);
    for _ in 0..30 {
        let query = polling(node.clients);
        // Two connections are not ordered, so either poll may arrive second and be refused.
        let mut polls = [Connection::open(node.clients), Connection::open(node.clients)];
        polls.iter_mut().for_each(|poll| poll.send(&get(&query)));
        let mut responses = polls.map(|mut poll| poll.response().map(|response| (response.status, response.body)));
        responses.sort();
        assert_eq!(responses, [(200, "1"), (400, "")].map(|(status, body)| Some((status, body.to_owned()))));
        assert!(is_unknown(&poll(node.clients, &query)));
    }
    node.stop().unwrap();
}

#[test]
fn a_server_that_closes_gives_the_open_poll_what_is_queued_and_then_the_close() {
    let node = Node::start_with(&RELAXED);
    let query = polling(node.clients);
    let mut open = open_poll(node.clients, &query);
    send(node.clients, &query, "40\x1e49");
    let last = open.response().expect("an answer").body;
    assert!(last.starts_with("40{") && !last.contains('\x1e'), "{last}");
    assert_eq!(poll(node.clients, &query).body, "1");
    assert!(is_unknown(&poll(node.clients, &query)));
    let query = polling(node.clients);
    send(node.clients, &query, "40\x1e49");
    std::thread::sleep(Duration::from_millis(300));
    let last = poll(node.clients, &query).body;
    assert!(last.starts_with("40{") && !last.contains('\x1e'), "without an open poll it waits for one: {last}");
    assert_eq!(poll(node.clients, &query).body, "1");
    assert!(is_unknown(&poll(node.clients, &query)));
    node.stop().unwrap();
}

#[test]
fn the_server_closes_a_websocket_with_a_close_frame_and_no_packet() {
    let node = Node::start_with(&RELAXED);
    let mut socket = WebSocket::connected(node.clients);
    socket.text("49");
    assert!(matches!(socket.next(), Frame::Close(Some(1002))));
    node.stop().unwrap();
}

// Tests of joining and leaving namespaces.

#[test]
fn every_namespace_has_its_own_public_id_and_none_is_the_session_id() {
    let node = Node::start_with(&RELAXED);
    let (mut socket, sid) = WebSocket::session(node.clients);
    let mut ids = BTreeSet::from([sid]);
    for (connect, start) in [("40", "40{"), ("40/a", "40/a,{"), ("40/b?token=x,", "40/b,{"), ("40/c,{}", "40/c,{")] {
        socket.text(connect);
        let response = socket.next().into_text();
        assert!(response.starts_with(start), "{connect}: {response}");
        let response = object(&response);
        assert_eq!(response.as_object().unwrap().len(), 1, "a sid and nothing else");
        assert!(ids.insert(response["sid"].as_str().unwrap().to_owned()), "an id twice");
    }
    // Leaving a namespace gets no reply and does not affect the others. Joining again gives a new id.
    for (leave, again) in [("41/a", "40/a"), ("41/b,", "40/b,")] {
        socket.text(leave);
        socket.text(again);
        assert!(ids.insert(object(&socket.next().into_text())["sid"].as_str().unwrap().to_owned()), "{leave}");
    }
    socket.text(&acked_event(3));
    assert_eq!(number_of(&socket.next().into_text()), 3);
    node.stop().unwrap();
}

#[test]
fn a_protocol_violation_in_one_namespace_closes_the_whole_connection() {
    let node = Node::start_with(&RELAXED);
    for bad in [r#"42/other,["x"]"#, "40/a", r#"44/a,{"message":"x"}"#, "41/other", "43/other,1[]", "450-[\"x\"]", "4"]
    {
        let mut socket = WebSocket::connected(node.clients);
        socket.text("40/a");
        assert!(socket.next().into_text().starts_with("40/a,{"));
        socket.text(bad);
        assert!(matches!(socket.next(), Frame::Close(Some(1002))), "{bad}");
        assert_eq!(socket.next(), Frame::End, "{bad}");
    }
    node.stop().unwrap();
}

// Tests of Socket.IO 1 and 2 clients, which derive their socket id from their session id.

#[test]
fn a_legacy_client_is_reachable_by_its_own_id_and_has_a_different_public_id() {
    let node = Node::start_example("verbs", &[RELAXED[0], ("STARLING_SOCKETIO__ALLOW_EIO3", "true")]);
    let mut old = WebSocket::open(node.clients, "EIO=3&transport=websocket&user=ada").unwrap();
    let sid = object(&old.next().into_text())["sid"].as_str().unwrap().to_owned();
    old.text("40/members");
    let mut other = WebSocket::connected(node.clients);
    other.text(r#"40/members,{"user":"bob"}"#);
    for namespace in ["", "/members,"] {
        assert_eq!(old.next().into_text(), format!("40{namespace}"));
        // The example's handler sends each socket its id and its user.
        let hello = old.next().into_text();
        assert!(hello.starts_with(&format!(r#"42{namespace}["hello",""#)) && hello.ends_with(r#"","ada"]"#), "{hello}");
        assert!(!hello.contains(&sid), "the socket id must not contain the secret session id");
    }
    for (namespace, name) in [("", sid.clone()), ("/members,", format!("/members#{sid}"))] {
        other.text(&format!(r#"42{namespace}["to one","{name}"]"#));
        assert_eq!(old.next().into_text(), format!(r#"42{namespace}["news","{name}"]"#));
    }
    node.stop().unwrap();
}

#[test]
fn a_legacy_client_gets_no_recovery_token_even_if_recovery_is_always_on() {
    let file = "[[namespace]]\nname = \"/\"\nrecovery = \"always\"\nallow_join = \"anonymous\"\nallow_publish = \"anonymous\"\n";
    let node = Node::start_with_file(file, &[RELAXED[0], ("STARLING_SOCKETIO__ALLOW_EIO3", "true")]);
    let mut old = WebSocket::open(node.clients, "EIO=3&transport=websocket").unwrap();
    assert!(old.next().into_text().starts_with("0{"));
    assert_eq!(old.next().into_text(), "40");
    assert!(old.call("room:join", r#"{"room":"r"}"#).contains("\"ok\":true"));
    old.text(r#"42["room:publish",{"room":"r","event":"e","args":[1],"echo":true}]"#);
    assert_eq!(old.next().into_text(), r#"42["e",1]"#);
    node.stop().unwrap();
}

#[test]
fn a_transport_that_is_not_offered_is_unknown() {
    let unknown = r#"{"code":0,"message":"Transport unknown"}"#;
    let node = Node::start_with(&[("STARLING_SOCKETIO__TRANSPORTS", "websocket")]);
    assert_eq!(poll(node.clients, "EIO=4&transport=polling").body, unknown);
    WebSocket::connected(node.clients);
    node.stop().unwrap();

    let node = Node::start_with(&[("STARLING_SOCKETIO__TRANSPORTS", "polling")]);
    assert_eq!(object(&poll(node.clients, "EIO=4&transport=polling").body)["upgrades"], Value::Array(vec![]));
    let refused = WebSocket::open(node.clients, FRESH_WEBSOCKET).err().flatten().expect("a refusal");
    assert_eq!((refused.status, refused.body.as_str()), (400, "Transport unknown"));
    node.stop().unwrap();
}
