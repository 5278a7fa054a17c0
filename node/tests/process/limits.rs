//! Tests of every client limit, against a real node process.
//!
//! A client that exceeds a limit gets a refusal, which is counted under that limit's metric label. A client that stays
//! within the limit, or returns to it, is unaffected.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use crate::support::{
    metric,
    node::Node,
    rejected, until,
    wire::{
        Connection, FRESH_WEBSOCKET, Frame, Response, WebSocket, exchange, frame, get, polling, post, upgrade,
        with_headers,
    },
};

/// A WebSocket upgrade request with extra header lines.
fn upgrade_with(lines: &str) -> Vec<u8> {
    with_headers(&upgrade(FRESH_WEBSOCKET, &[]), lines)
}

/// Sends a request on a new connection, and returns the response and the connection.
fn send_request(node: &Node, request: &[u8]) -> (Response, Connection) {
    let mut connection = Connection::open(node.clients);
    connection.send(request);
    (connection.response().expect("an answer"), connection)
}

/// Asserts the number of refusals for `reason`. It waits for the count, because a shard may update its metrics after it
/// has sent the response.
fn assert_rejected(node: &Node, reason: &str, times: f64) {
    until(&format!("{times} of {reason}"), || rejected(node, reason) >= times);
    assert_eq!(rejected(node, reason), times, "{reason}");
}

/// Sends an event `count` times at once, and measures how long it takes until all are acknowledged as ok.
#[expect(clippy::disallowed_methods, reason = "the test measures a delay")]
fn time_for_acks(socket: &mut WebSocket, count: usize, event: &str) -> Duration {
    let start = Instant::now();
    (0..count).for_each(|id| socket.text(&format!("42{id}[{event}]")));
    for _ in 0..count {
        let ack = socket.packet();
        assert!(matches!(&ack, Frame::Text(ack) if ack.contains("\"ok\":true")), "{ack:?}");
    }
    start.elapsed()
}

fn assert_closed(socket: &mut WebSocket, code: u16, close_reason: &str) {
    assert_eq!((socket.packet(), socket.close_reason.as_str()), (Frame::Close(Some(code)), close_reason));
}

#[test]
fn the_per_ip_limit_counts_open_connections() {
    let node = Node::start_with(&[("STARLING_LIMITS__PER_IP", "3")]);
    let mut sockets: Vec<WebSocket> = (0..3).map(|_| WebSocket::connected(node.clients)).collect();
    let (response, _) = send_request(&node, &upgrade(FRESH_WEBSOCKET, &[]));
    assert_eq!((response.status, response.header("retry-after")), (429, Some("5")));
    assert!(response.body.contains("your address"), "{}", response.body);
    assert_rejected(&node, "per_ip", 1.0);
    sockets.pop();
    until("a place", || send_request(&node, &upgrade(FRESH_WEBSOCKET, &[])).0.status == 101);
    node.stop().unwrap();
}

#[test]
fn idle_sockets_count_against_the_per_ip_limit() {
    let node = Node::start_with(&[("STARLING_LIMITS__PER_IP", "3")]);
    // Which connection exceeds the limit depends on the scheduling of the node's threads.
    let idle: Vec<Connection> = (0..4).map(|_| Connection::open(node.clients)).collect();
    let statuses: Vec<u16> =
        idle.into_iter().filter_map(|mut idle| idle.response()).map(|response| response.status).collect();
    assert_eq!(statuses, [429], "one of four gets a 429 without sending a request");
    until("a place", || exchange(node.clients, &get("EIO=4&transport=polling")).is_some_and(|a| a.status == 200));
    node.stop().unwrap();
}

#[test]
fn an_address_that_connects_too_fast_waits() {
    let node = Node::start_with(&[("STARLING_LIMITS__PER_IP_RATE", "2")]);
    let statuses: Vec<u16> = (0..20).map(|_| send_request(&node, &get("EIO=4&transport=polling")).0.status).collect();
    let accepted = statuses.iter().filter(|status| **status == 200).count();
    assert!((10..15).contains(&accepted), "{statuses:?}");
    assert!(statuses.iter().all(|status| [200, 429].contains(status)), "{statuses:?}");
    assert!(rejected(&node, "per_ip_rate") >= 5.0);
    sleep(Duration::from_secs(1));
    assert_eq!(send_request(&node, &get("EIO=4&transport=polling")).0.status, 200);
    node.stop().unwrap();
}

#[test]
fn only_repeated_authentication_failures_block_an_address() {
    let node = Node::start_example("verbs", &[("STARLING_LIMITS__FAILED_AUTH_PER_MINUTE", "3")]);
    let connect = |socket: &mut WebSocket, packet: &str| {
        socket.text(packet);
        let mut packets = std::iter::repeat_with(|| socket.packet().into_text());
        packets.find(|packet| packet.starts_with("40") || packet.starts_with("44")).unwrap()
    };
    let known = r#"40/members,{"user":"ada"}"#;
    for _ in 0..5 {
        let (mut socket, _) = WebSocket::session(node.clients);
        assert!(connect(&mut socket, known).starts_with("40/members,{"));
        assert!(connect(&mut socket, "40/nowhere,").contains("Invalid namespace"));
    }
    let mut member = WebSocket::connected(node.clients);
    let (mut anonymous, _) = WebSocket::session(node.clients);
    for n in 1..=4 {
        assert_eq!(rejected(&node, "failed_auth"), 0.0, "barred before refusal {n}");
        let refusal = connect(&mut anonymous, "40/members,");
        assert!(refusal.contains(r#""code":"unauthorized""#), "refusal {n}: {refusal}");
    }
    // Three failures are allowed and the fourth exceeded the limit, so valid credentials are now refused too.
    for socket in [&mut anonymous, &mut member] {
        let refusal = connect(socket, known);
        assert!(refusal.contains(r#""code":"rate_limited""#), "{refusal}");
    }
    assert_rejected(&node, "failed_auth", 2.0);
    for request in [get("EIO=4&transport=polling"), upgrade(FRESH_WEBSOCKET, &[])] {
        let response = send_request(&node, &request).0;
        assert_eq!((response.status, response.header("retry-after")), (429, Some("5")), "{}", response.body);
    }
    assert_rejected(&node, "failed_auth", 4.0);
    assert!(member.call("rooms", "null").contains("announcements"), "a connected client is unaffected");
    node.stop().unwrap();
}

#[test]
fn x_forwarded_for_is_used_only_from_a_trusted_proxy() {
    let settings = |trusted| [("STARLING_LIMITS__PER_IP", "2"), ("STARLING_SERVER__TRUSTED_PROXIES", trusted)];
    let node = Node::start_with(&settings("127.0.0.0/8"));
    let from = |client: &str| send_request(&node, &upgrade_with(&format!("X-Forwarded-For: {client}")));
    let open: Vec<_> = ["192.0.2.1", "6.6.6.6, 192.0.2.1", "192.0.2.2", "2001:db8::1"].map(from).into();
    assert!(open.iter().all(|(response, _)| response.status == 101));
    assert_eq!(from("192.0.2.1").0.status, 429);
    assert_eq!(from("192.0.2.2").0.status, 101);
    node.stop().unwrap();

    let node = Node::start_with(&settings("10.0.0.0/8"));
    let from = |client: &str| send_request(&node, &upgrade_with(&format!("X-Forwarded-For: {client}")));
    let open: Vec<_> = ["192.0.2.1", "192.0.2.2"].map(from).into();
    assert!(open.iter().all(|(response, _)| response.status == 101));
    assert_eq!(from("192.0.2.3").0.status, 429, "a header from an untrusted address was used");
    node.stop().unwrap();
}

#[test]
fn the_proxy_protocol_is_accepted_only_from_a_trusted_proxy() {
    let start = |trusted| {
        Node::start_with(&[
            ("STARLING_LIMITS__PER_IP", "2"),
            ("STARLING_SERVER__PROXY_PROTOCOL", "true"),
            ("STARLING_SERVER__TRUSTED_PROXIES", trusted),
        ])
    };
    let upgrade = upgrade(FRESH_WEBSOCKET, &[]);
    let with_proxy_header =
        |client: &str| [format!("PROXY TCP4 {client} 10.0.0.9 4711 3000\r\n").as_bytes(), &upgrade].concat();
    let node = start("127.0.0.0/8");
    let from = |client: &str| send_request(&node, &with_proxy_header(client));
    let open: Vec<_> = ["192.0.2.1", "192.0.2.1", "192.0.2.2"].map(from).into();
    assert!(open.iter().all(|(response, _)| response.status == 101));
    assert_eq!([from("192.0.2.1").0.status, from("192.0.2.3").0.status], [429, 101]);
    let (unnamed, _) = send_request(&node, &upgrade);
    assert_eq!(unnamed.status, 400);
    assert!(unnamed.body.contains("must begin with a PROXY protocol header"), "{}", unnamed.body);
    assert_rejected(&node, "proxy_protocol", 1.0);
    node.stop().unwrap();

    let node = start("10.0.0.0/8");
    let (refused, _) = send_request(&node, &with_proxy_header("192.0.2.1"));
    assert_eq!(refused.status, 400);
    assert!(refused.body.contains("server.trusted_proxies"), "{}", refused.body);
    assert_rejected(&node, "proxy_protocol", 1.0);
    assert_eq!(send_request(&node, &upgrade).0.status, 101, "a direct client needs no PROXY header");
    node.stop().unwrap();
}

#[test]
fn the_same_origin_check_uses_the_forwarded_scheme_and_host() {
    let node = Node::start_with(&[
        ("STARLING_SERVER__TRUSTED_PROXIES", "127.0.0.1"),
        ("STARLING_SERVER__ALLOWED_ORIGINS", "https://other.example"),
    ]);
    let proxy = "X-Forwarded-Proto: https\r\nX-Forwarded-Host: chat.example";
    let from = |origin: &str| send_request(&node, &upgrade_with(&format!("{proxy}\r\nOrigin: {origin}"))).0.status;
    assert_eq!([from("https://chat.example"), from("https://other.example")], [101, 101]);
    assert_eq!([from("http://chat.example"), from("https://t"), from("https://chat.example:444")], [403, 403, 403]);
    node.stop().unwrap();
}

#[test]
fn polls_and_posts_from_a_foreign_origin_are_refused_without_cors_headers() {
    let node = Node::start_with(&[("STARLING_SERVER__ALLOWED_ORIGINS", "https://other.example")]);
    let query = polling(node.clients);
    let with =
        |request: Vec<u8>, origin: &str| send_request(&node, &with_headers(&request, &format!("Origin: {origin}"))).0;
    for request in [post(&query, b"40"), get(&query)] {
        let response = with(request, "https://evil.example");
        assert_eq!(response.status, 403);
        assert!(response.header("access-control-allow-origin").is_none() && response.header("vary").is_some());
    }
    assert_rejected(&node, "origin", 2.0);
    let response = with(post(&query, b"40"), "https://other.example");
    assert_eq!((response.status, response.header("access-control-allow-origin")), (200, Some("https://other.example")));
    let response = with(get(&query), "https://other.example");
    assert!(response.body.starts_with("40{") && response.header("access-control-allow-credentials") == Some("true"));
    node.stop().unwrap();
}

#[test]
fn messages_beyond_the_rate_are_delayed_and_a_flood_closes_the_connection() {
    let node = Node::start_with(&[("STARLING_LIMITS__MESSAGES_PER_SECOND", "10")]);
    let mut socket = WebSocket::connected(node.clients);
    // The burst allowance admits twenty messages at once. At ten per second, the other ten take a second.
    assert!(time_for_acks(&mut socket, 30, r#""room:leave",{"room":"r"}"#) > Duration::from_millis(900));
    assert_eq!(rejected(&node, "rate_limited"), 0.0);

    for _ in 0..400 {
        socket.text(r#"42["nobody handles this"]"#);
    }
    assert_closed(&mut socket, 1008, "rate_limited");
    until("the count", || metric(&node, r#"starling_connections_closed_total{reason="rate_limited"}"#) == 1.0);
    node.stop().unwrap();
}

#[test]
fn a_flood_over_polling_ends_its_session() {
    let node = Node::start_with(&[("STARLING_LIMITS__MESSAGES_PER_SECOND", "10")]);
    let query = polling(node.clients);
    assert_eq!(exchange(node.clients, &post(&query, b"40")).unwrap().body, "ok");
    let body = ["42[\"x\"]"; 400].join("\u{1e}");
    exchange(node.clients, &post(&query, body.as_bytes())).unwrap();
    assert_eq!(exchange(node.clients, &get(&query)).unwrap().status, 400);
    assert_eq!(metric(&node, r#"starling_connections_closed_total{reason="rate_limited"}"#), 1.0);
    node.stop().unwrap();
}

#[test]
fn bytes_and_joins_have_rates_of_their_own() {
    let node = Node::start_with(&[
        ("STARLING_LIMITS__BYTES_PER_SECOND", "1KiB"),
        ("STARLING_LIMITS__JOINS_PER_SECOND", "1"),
        ("STARLING_LIMITS__ROOMS_PER_SOCKET", "4"),
        ("STARLING_SOCKETIO__MAX_PAYLOAD", "2KiB"),
    ]);
    let mut socket = WebSocket::connected(node.clients);
    let padded = format!(r#""room:leave",{{"room":"r","pad":"{}"}}"#, "x".repeat(1_000));
    assert!(time_for_acks(&mut socket, 3, &padded) > Duration::from_millis(900));

    let mut socket = WebSocket::connected(node.clients);
    let join = r#""room:join",{"room":"r"}"#;
    assert!(time_for_acks(&mut socket, 5, join) > Duration::from_millis(900));
    node.stop().unwrap();
}

#[test]
fn input_is_limited_before_a_connection_joins_a_namespace() {
    let node = Node::start_with(&[("STARLING_LIMITS__CONNECT_BYTES", "2KiB")]);
    let (mut socket, _) = WebSocket::session(node.clients);
    socket.text(&format!(r#"40{{"token":"{}"}}"#, "x".repeat(3_000)));
    assert_eq!(socket.packet(), Frame::Close(Some(1009)));

    let query = polling(node.clients);
    assert_eq!(exchange(node.clients, &post(&query, &[b'4'; 3_000])).unwrap().status, 413);
    assert_rejected(&node, "connect_bytes", 2.0);
    assert_eq!(exchange(node.clients, &post(&query, b"40")).unwrap().body, "ok");
    let large = format!(r#"42["x","{}"]"#, "x".repeat(3_000));
    assert_eq!(exchange(node.clients, &post(&query, large.as_bytes())).unwrap().body, "ok");
    node.stop().unwrap();
}

#[test]
fn each_size_limit_is_counted_under_its_own_reason() {
    let node = Node::start_with(&[
        ("STARLING_SOCKETIO__MAX_PAYLOAD", "2KiB"),
        ("STARLING_LIMITS__CONNECT_BYTES", "1KiB"),
        ("STARLING_LIMITS__ATTACHMENTS", "1"),
        ("STARLING_LIMITS__JSON_DEPTH", "8"),
        ("STARLING_LIMITS__PACKETS_PER_POLL", "16"),
    ]);
    let large = format!(r#"42["x","{}"]"#, "x".repeat(3_000));
    let deep = format!(r#"42["x",{}{}]"#, "[".repeat(8), "]".repeat(8));
    for (text, code, close_reason, reason) in [
        (&*large, 1009, "", "payload"),
        (r#"452-["x"]"#, 1002, "parse_error", "attachments"),
        (&deep, 1002, "parse_error", "json_depth"),
    ] {
        let mut socket = WebSocket::connected(node.clients);
        socket.text(text);
        assert_closed(&mut socket, code, close_reason);
        assert_rejected(&node, reason, 1.0);
    }

    let query = polling(node.clients);
    assert_eq!(exchange(node.clients, &post(&query, b"40")).unwrap().body, "ok");
    assert_eq!(exchange(node.clients, &post(&query, large.as_bytes())).unwrap().status, 413);
    assert_rejected(&node, "payload", 2.0);
    let many = ["42[\"x\"]"; 17].join("\u{1e}");
    assert_eq!(exchange(node.clients, &post(&query, many.as_bytes())).unwrap().status, 400);
    assert_rejected(&node, "packets", 1.0);
    node.stop().unwrap();
}

#[test]
fn a_full_node_refuses_connections_until_a_connect_timeout_frees_one() {
    let node = Node::start_with(&[("STARLING_LIMITS__CONNECTIONS", "2"), ("STARLING_SOCKETIO__CONNECT_TIMEOUT", "3s")]);
    let (_member, _silent) = (WebSocket::connected(node.clients), WebSocket::session(node.clients));
    let (response, _) = send_request(&node, &upgrade(FRESH_WEBSOCKET, &[]));
    assert_eq!((response.status, response.header("retry-after")), (503, Some("5")));
    assert_rejected(&node, "connections", 1.0);
    assert_rejected(&node, "connect_timeout", 1.0);
    until("a place", || send_request(&node, &upgrade(FRESH_WEBSOCKET, &[])).0.status == 101);
    node.stop().unwrap();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test measures a delay")]
fn missing_attachments_time_out() {
    let node = Node::start_with(&[("STARLING_LIMITS__ASSEMBLY_TIMEOUT", "3s")]);
    let mut socket = WebSocket::connected(node.clients);
    socket.text(r#"451-["x",{"_placeholder":true,"num":0}]"#);
    socket.raw(&frame(0x82, b"in time"));
    socket.text(r#"452-["x",{"_placeholder":true,"num":0},{"_placeholder":true,"num":1}]"#);
    sleep(Duration::from_millis(600));
    let progress = Instant::now();
    socket.raw(&frame(0x82, b"gets on"));
    assert_eq!(rejected(&node, "assembly"), 0.0);
    assert_closed(&mut socket, 1002, "parse_error");
    assert!(progress.elapsed() > Duration::from_millis(2_800), "an attachment did not restart the timeout");
    assert_rejected(&node, "assembly", 1.0);
    node.stop().unwrap();
}

#[test]
fn fragmented_messages_are_limited_in_count_and_time() {
    let node = Node::start_with(&[("STARLING_LIMITS__ASSEMBLY_TIMEOUT", "3s"), ("STARLING_LIMITS__FRAGMENTS", "8")]);
    let text = r#"420["room:leave",{"room":"r"}]"#;
    // A fragmented, slow message followed by an idle period is within the limits.
    let mut socket = WebSocket::connected(node.clients);
    socket.raw(&frame(0x01, &text.as_bytes()[..5]));
    sleep(Duration::from_millis(600));
    socket.raw(&frame(0x80, &text.as_bytes()[5..]));
    assert!(matches!(socket.packet(), Frame::Text(ack) if ack.contains("\"ok\":true")));
    let mut slow = WebSocket::connected(node.clients);
    slow.raw(&frame(0x81, text.as_bytes())[..10]);
    sleep(Duration::from_millis(3_500));
    assert!(socket.call("room:leave", r#"{"room":"r"}"#).contains("\"ok\":true"));
    for n in 0..9 {
        socket.raw(&frame(if n == 0 { 0x01 } else { 0x00 }, b"4"));
    }
    assert_closed(&mut socket, 1008, "");
    assert_rejected(&node, "fragments", 1.0);
    let mut quick = WebSocket::connected(node.clients);
    quick.raw(&[frame(0x01, b"4"), frame(0x00, b"").repeat(7), frame(0x80, &text.as_bytes()[1..])].concat());
    assert_closed(&mut quick, 1008, "");
    assert_rejected(&node, "fragments", 2.0);
    assert_closed(&mut slow, 1008, "");
    assert_rejected(&node, "assembly", 1.0);

    let (mut early, _) = WebSocket::session(node.clients);
    early.raw(&frame(0x81, &[b'4'; 60_000])[..20]);
    assert_closed(&mut early, 1009, "");
    node.stop().unwrap();
}

#[test]
fn headers_and_bodies_have_deadlines_and_bounds() {
    let node = Node::start_with(&[
        ("STARLING_LIMITS__HEADER_TIMEOUT", "2s"),
        ("STARLING_LIMITS__BODY_TIMEOUT", "500ms"),
        ("STARLING_LIMITS__HEADERS", "16"),
    ]);
    let mut slow = Connection::open(node.clients);
    slow.send(b"GET /socket.io/?EIO=4&transport=polling HTTP/1.1\r\nHost: t\r\n");
    assert!(slow.response().is_none());
    let many: Vec<String> = (0..20).map(|n| format!("X-{n}: y")).collect();
    assert_eq!(send_request(&node, &upgrade_with(&many.join("\r\n"))).0.status, 431);
    assert_rejected(&node, "headers", 2.0);

    let query = polling(node.clients);
    let whole = post(&query, b"40");
    assert_eq!(send_request(&node, &whole[..whole.len() - 1]).0.status, 408);
    assert_rejected(&node, "body", 1.0);
    assert_eq!(exchange(node.clients, &whole).unwrap().body, "ok");
    node.stop().unwrap();
}

#[test]
fn a_client_that_reads_nothing_is_disconnected_after_the_lag_timeout() {
    let node = Node::start_with(&[
        ("STARLING_LIMITS__LAG_TIMEOUT", "2s"),
        ("STARLING_SOCKETIO__PING_TIMEOUT", "2s"),
        ("STARLING_LIMITS__QUEUE_BYTES", "1GiB"),
    ]);
    let mut laggard = WebSocket::connected(node.clients);
    laggard.call("room:join", r#"{"room":"r"}"#);
    let mut publisher = WebSocket::connected(node.clients);
    let argument = format!(r#"{{"room":"r","event":"e","args":["{}"]}}"#, "x".repeat(100_000));
    let mut sent = 0;
    // Publish at least five messages, because the first ones may lag only briefly and then fit into the slow client's
    // kernel buffers.
    while sent < 5 || metric(&node, "starling_lagging_members") == 0.0 {
        publisher.call("room:publish", &argument);
        sent += 1;
        assert!(sent < 300, "the client never started lagging");
    }
    until("the laggard to be disconnected", || metric(&node, "starling_slow_consumers_closed_total") == 1.0);
    // The counter is updated immediately, but these gauges only at the end of the shard's event loop iteration.
    let gauges = || ["starling_sockets", "starling_lagging_members"].map(|name| metric(&node, name));
    until("only the publisher is left", || gauges() == [1.0, 0.0]);
    publisher.call("room:publish", &argument);
    node.stop().unwrap();
}
