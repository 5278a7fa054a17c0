//! Tests of the worker link against a real node process, with a worker that writes raw frames.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use crate::support::{
    metric,
    node::Node,
    until,
    wire::{self, Connection, FRESH_WEBSOCKET, Frame, WebSocket},
};
use serde_json::{Value, json};

const WELCOME: u8 = 1;
const CLUSTER: u8 = 2;
const OPEN: u8 = 3;
const ENTER: u8 = 4;
const DATA: u8 = 5;
const CLOSED: u8 = 8;
const JOINED: u8 = 9;
const RELAYED: u8 = 12;
const REPLY: u8 = 13;
const PING: u8 = 17;
const ERROR: u8 = 18;
const PROBE: u8 = 46;
const REMOVALS: u8 = 50;
const HELLO: u8 = 65;
const ACCEPT: u8 = 66;
const REFUSE: u8 = 67;
const WRITE: u8 = 68;
const ADMIT: u8 = 69;
const JOIN: u8 = 70;
const LEAVE: u8 = 71;
const BROADCAST: u8 = 73;
const PUBLISH: u8 = 78;
const JOIN_HISTORY: u8 = 79;
const RELAY: u8 = 81;
const SYNC: u8 = 82;
const CREDIT: u8 = 84;
const STOP: u8 = 85;

const WORKER_MODE: [(&str, &str); 2] = [("STARLING_WORKERS__ENABLED", "true"), ("STARLING_WORKERS__HISTORY", "chat:*")];
const ONE_SHARD: [(&str, &str); 3] = [WORKER_MODE[0], WORKER_MODE[1], ("STARLING_SERVER__SHARDS", "1")];
const WINDOW: u32 = 1 << 20;

fn text(value: &str) -> Vec<u8> {
    [&u32::try_from(value.len()).unwrap().to_be_bytes()[..], value.as_bytes()].concat()
}

fn list(items: &[&str]) -> Vec<u8> {
    u32::try_from(items.len()).unwrap().to_be_bytes().into_iter().chain(items.iter().flat_map(|it| text(it))).collect()
}

fn packet(head: &str) -> Vec<u8> {
    [text(head), list(&[])].concat()
}

fn event(name: &str) -> Vec<u8> {
    packet(&format!(r#"2["{name}"]"#))
}

/// The `str` field that starts at `at`.
fn text_at(fields: &[u8], at: usize) -> &str {
    let length = u32::from_be_bytes(fields[at..at + 4].try_into().unwrap()) as usize;
    std::str::from_utf8(&fields[at + 4..at + 4 + length]).unwrap()
}

fn upgrade_request(protocol: &str, key: &str) -> Vec<u8> {
    let headers = format!("Connection: Upgrade\r\nUpgrade: {protocol}\r\nAuthorization: Bearer {key}");
    format!("GET /api/workers/link HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n").into_bytes()
}

/// A worker's link. Frames are collected, and sent in one write before the next read.
struct Worker {
    stream: TcpStream,
    output: Vec<u8>,
    published: u64,
}

/// A client with a socket in `/`, and its number on the link.
struct Client {
    socket: WebSocket,
    conn: [u8; 8],
    id: String,
}

impl Worker {
    fn link(node: &Node, id: &str, window: u32) -> Worker {
        let mut worker = Worker::greeted(node, id, window);
        worker.sync();
        worker
    }

    /// Returns a worker that the shards may not know yet.
    fn greeted(node: &Node, id: &str, window: u32) -> Worker {
        let mut worker = Worker::upgraded(node).0;
        worker.queue(HELLO, &[&text(&json!({"id": id, "window": window, "removals": true}).to_string())]);
        worker.expect(WELCOME);
        worker
    }

    /// Opens a worker connection with an HTTP upgrade. Returns the worker, which has sent no frame yet, and the head of
    /// the node's response.
    fn upgraded(node: &Node) -> (Worker, String) {
        let mut stream = wire::socket(node.admin).unwrap();
        stream.write_all(&upgrade_request("starling-worker/1", "")).unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            response.push(byte[0]);
        }
        assert!(response.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&response));
        (Worker { stream, output: Vec::new(), published: 0 }, String::from_utf8(response).unwrap())
    }

    fn queue(&mut self, kind: u8, fields: &[&[u8]]) {
        let body = [&[kind][..], &fields.concat()].concat();
        self.output.extend(u32::try_from(body.len()).unwrap().to_be_bytes().into_iter().chain(body));
    }

    fn flush(&mut self) {
        self.stream.write_all(&std::mem::take(&mut self.output)).unwrap();
    }

    /// Returns the fields of the next frame, which must be of this kind. Skips the frames that can come at any time.
    fn expect(&mut self, kind: u8) -> Vec<u8> {
        self.flush();
        loop {
            let mut length = [0; 4];
            self.stream.read_exact(&mut length).unwrap();
            let mut body = vec![0; u32::from_be_bytes(length) as usize];
            self.stream.read_exact(&mut body).unwrap();
            if body[0] == kind || ![PING, PROBE, CLUSTER, REMOVALS].contains(&body[0]) {
                assert_eq!(body[0], kind, "{}", String::from_utf8_lossy(&body));
                return body.split_off(1);
            }
        }
    }

    fn reply(&mut self) -> Value {
        serde_json::from_str(text_at(&self.expect(REPLY), 4)).unwrap()
    }

    fn sync(&mut self) {
        self.queue(SYNC, &[&[0; 4]]);
        assert_eq!(self.reply(), json!({}));
    }

    /// Opens a client's connection, and returns it when the node has offered it to this worker.
    fn offered(&mut self, node: &Node) -> (Connection, [u8; 8]) {
        let mut connection = Connection::open(node.clients);
        connection.send(&wire::upgrade(FRESH_WEBSOCKET, &[]));
        (connection, self.expect(OPEN)[..8].try_into().unwrap())
    }

    /// Returns a client whose CONNECT this worker has not replied to.
    fn entered(&mut self, node: &Node) -> Client {
        let (connection, conn) = self.offered(node);
        self.queue(ACCEPT, &[&conn, &text("{}")]);
        self.flush();
        let mut socket = WebSocket::upgraded(connection).unwrap();
        assert!(socket.next().into_text().starts_with('0'));
        socket.text("40");
        Client { socket, conn, id: text_at(&self.expect(ENTER), 13).to_owned() }
    }

    fn connect(&mut self, node: &Node, rooms: &[&str]) -> Client {
        let mut client = self.entered(node);
        let connect = format!(r#"0{{"sid":"{}"}}"#, client.id);
        self.queue(ADMIT, &[&client.conn, &text("/"), &[0], &list(rooms), &packet(&connect)]);
        self.flush();
        assert_eq!(client.socket.packet().into_text(), format!("4{connect}"));
        client
    }

    fn write(&mut self, client: &Client, name: &str) {
        self.queue(WRITE, &[&client.conn, &[0], &event(name)]);
    }

    /// Emits to a room as a worker does: by `PUBLISH` if the room has a history.
    fn emit(&mut self, room: &str, name: &str) {
        if room.starts_with("chat:") {
            self.publish(room, name, 4);
        } else {
            self.queue(BROADCAST, &[&text("/"), &list(&[room]), &list(&[]), &[0], &[0; 8], &event(name)]);
        }
    }

    fn publish(&mut self, room: &str, name: &str, flags: u8) {
        self.published += 1;
        let number = self.published.to_be_bytes();
        self.queue(PUBLISH, &[&[0; 4], &number, &text("/"), &text(room), &list(&[]), &[flags], &[0; 8], &event(name)]);
    }
}

impl Client {
    fn receives(&mut self, names: &[&str]) {
        for name in names {
            assert_eq!(self.socket.packet().into_text(), format!(r#"42["{name}"]"#));
        }
    }
}

fn post(node: &Node, path: &str, body: &Value) -> u16 {
    let body = body.to_string();
    let request = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    wire::exchange(node.admin, request.as_bytes()).unwrap().status
}

#[test]
fn a_link_needs_worker_mode_a_known_version_and_the_worker_role() {
    let status =
        |node: &Node, protocol, key: &str| wire::exchange(node.admin, &upgrade_request(protocol, key)).unwrap().status;
    assert_eq!(status(&Node::start_with(&[]), "starling-worker/1", ""), 409);

    let dir = tempfile::tempdir().unwrap();
    let key = |role: &str| format!("{role}-0123456789abcdefghijklmnopqrstuvwxyz");
    let rows = ["worker", "publish"].map(|role| {
        std::fs::write(dir.path().join(role), key(role)).unwrap();
        format!("[[admin.keys]]\nrole = '{role}'\nkey_file = {:?}\n", dir.path().join(role))
    });
    let node = Node::start_with_file(&rows.concat(), &WORKER_MODE);
    assert_eq!(status(&node, "starling-worker/1", "unknown"), 401);
    assert_eq!(status(&node, "starling-worker/1", &key("publish")), 403);
    assert_eq!(status(&node, "starling-worker/2", &key("worker")), 400);
    assert_eq!(status(&node, "starling-worker/1", &key("worker")), 101);
    let request = format!("GET /api/rooms HTTP/1.1\r\nHost: t\r\nAuthorization: Bearer {}\r\n\r\n", key("worker"));
    assert_eq!(wire::exchange(node.admin, request.as_bytes()).unwrap().status, 403);
}

#[test]
fn a_package_older_than_0_8_0_is_refused_with_the_upgrade_step() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::upgraded(&node).0;
    let hello = json!({"id": "worker01", "name": "web", "window": WINDOW, "revision": 6, "probes": true});
    worker.queue(HELLO, &[&text(&hello.to_string())]);
    let message = r#"the worker "web" has a package older than 0.8.0: upgrade starling-worker to 0.8.0 or later"#;
    assert_eq!(text_at(&worker.expect(ERROR), 0), message);
    assert_eq!(metric(&node, r#"starling_worker_links_ended_total{reason="outdated"}"#), 1.0);
}

#[test]
fn a_node_sends_the_revision_that_a_worker_of_0_8_0_needs() {
    let node = Node::start_with(&WORKER_MODE);
    assert!(Worker::upgraded(&node).1.to_lowercase().contains("\r\nstarling-revision: 7\r\n"));
}

#[test]
fn a_handshake_gets_503_if_no_worker_links_in_time() {
    let node = Node::start_with(&[WORKER_MODE[0], ("STARLING_SOCKETIO__CONNECT_TIMEOUT", "1s")]);
    assert_eq!(wire::exchange(node.clients, &wire::get("EIO=4&transport=polling")).unwrap().status, 503);
    assert_eq!(metric(&node, r#"starling_worker_handshakes_total{result="no_worker"}"#), 1.0);
}

#[test]
fn a_handshake_gets_the_response_of_the_first_worker_that_stays() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let (mut connection, conn) = worker.offered(&node);
    worker.queue(REFUSE, &[&conn, &text(r#"{"status":418,"headers":[["x-why","tea"]],"body":"no"}"#)]);
    worker.flush();
    let refusal = connection.response().unwrap();
    assert_eq!((refusal.status, refusal.header("x-why"), &*refusal.body), (418, Some("tea"), "no"));

    let (mut connection, _) = worker.offered(&node);
    drop(worker);
    for id in ["stopping", "worker02"] {
        let mut worker = Worker::greeted(&node, id, WINDOW);
        let conn = worker.expect(OPEN)[..8].to_vec();
        if id == "stopping" {
            worker.queue(STOP, &[&[0; 4]]);
            worker.expect(CLOSED);
        } else {
            worker.queue(REFUSE, &[&conn, &text(r#"{"status":418}"#)]);
            worker.flush();
            assert_eq!(connection.response().unwrap().status, 418);
        }
    }
}

#[test]
fn a_malformed_frame_ends_only_its_link_and_that_links_connections() {
    let node = Node::start_with(&WORKER_MODE);
    let mut careful = Worker::link(&node, "careful1", WINDOW);
    let mut unaffected = careful.connect(&node, &[]);
    for (kind, fields, problem) in [(200, &[][..], "unknown frame kind 200"), (JOIN, &[0; 9][..], "truncated")] {
        let mut faulty = Worker::link(&node, "faulty01", WINDOW);
        let mut client = faulty.connect(&node, &[]);
        faulty.write(&client, "before");
        faulty.queue(kind, &[fields]);
        assert!(text_at(&faulty.expect(ERROR), 0).contains(problem));
        client.receives(&["before"]);
        assert_eq!(client.socket.packet(), Frame::Close(Some(1001)));
    }
    careful.write(&unaffected, "still here");
    careful.flush();
    unaffected.receives(&["still here"]);
    assert_eq!(metric(&node, r#"starling_worker_links_ended_total{reason="malformed"}"#), 2.0);
}

#[test]
fn a_clients_packets_wait_for_credit_and_precede_its_close() {
    let node = Node::start_with(&WORKER_MODE);
    // The ENTER frame uses up this window.
    let mut worker = Worker::link(&node, "worker01", 1);
    let mut client = worker.connect(&node, &[]);
    let before = metric(&node, "starling_bytes_received_total");
    ["42[\"one\"]", "42[\"two\"]", "1"].iter().for_each(|packet| client.socket.text(packet));
    until("the client's packets", || metric(&node, "starling_bytes_received_total") >= before + 19.0);
    worker.sync();
    worker.queue(CREDIT, &[&WINDOW.to_be_bytes()]);
    assert_eq!(text_at(&worker.expect(DATA), 8), r#"2["one"]"#);
    assert_eq!(text_at(&worker.expect(DATA), 8), r#"2["two"]"#);
    assert_eq!(text_at(&worker.expect(CLOSED), 8), "transport close");
}

#[test]
fn rooms_history_rooms_and_direct_writes_keep_the_order_of_issue() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let mut client = worker.connect(&node, &["a", ""]);
    worker.emit("chat:1", "before the join");
    worker.queue(JOIN, &[&client.conn, &text("/"), &list(&["chat:1"])]);
    for (room, name) in [("a", "1"), ("", "2"), ("a", "3"), ("chat:1", "4"), ("a", "5"), ("chat:1", "6")] {
        worker.emit(room, name);
    }
    worker.write(&client, "7");
    worker.queue(LEAVE, &[&client.conn, &text("/"), &list(&["chat:1"])]);
    worker.emit("chat:1", "after the leave");
    worker.write(&client, "8");
    worker.flush();
    client.receives(&["1", "2", "3", "4", "5", "6", "7", "8"]);
    assert_eq!(metric(&node, r#"starling_worker_order_skipped_total{reason="no_commit"}"#), 0.0);
}

#[test]
fn a_message_that_is_never_committed_delays_only_its_rooms_members() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let (mut member, mut other) = (worker.connect(&node, &["chat:1"]), worker.connect(&node, &[]));
    worker.publish("chat:1", "marker only", 0);
    worker.write(&member, "later");
    worker.write(&other, "at once");
    worker.flush();
    let skipped = || metric(&node, r#"starling_worker_order_skipped_total{reason="no_commit"}"#);
    other.receives(&["at once"]);
    assert_eq!(skipped(), 0.0);
    member.receives(&["marker only", "later"]);
    assert_eq!(skipped(), 1.0);
}

#[test]
fn a_join_with_history_has_no_gap_and_no_repeat() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let mut client = worker.connect(&node, &[]);
    for name in ["1", "2", "3"] {
        worker.emit("chat:1", name);
        assert!(worker.reply()["offset"].is_u64());
    }
    worker.queue(JOIN_HISTORY, &[&[0; 4], &client.conn, &text("/"), &text("chat:1"), &text(r#"{"last":2}"#)]);
    worker.write(&client, "joined");
    worker.emit("chat:1", "4");
    worker.write(&client, "end");
    worker.flush();
    client.receives(&["2", "3", "joined", "4", "end"]);
}

#[test]
fn the_http_api_reaches_the_sockets_of_workers() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let mut client = worker.connect(&node, &["a"]);
    worker.sync();
    assert_eq!(post(&node, "/api/join", &json!({"room": "a", "rooms": ["b"]})), 200);
    assert_eq!(text_at(&worker.expect(JOINED), 17), "b");
    assert_eq!(post(&node, "/api/publish", &json!({"room": "a", "event": "room:gap"})), 200);
    client.receives(&["room:gap"]);
}

#[test]
fn the_http_api_cannot_use_the_publish_id_of_a_worker() {
    let node = Node::start_with(&WORKER_MODE);
    let publish = |id: &str| post(&node, "/api/publish", &json!({"room": "chat:1", "event": "a", "id": id}));
    assert_eq!([publish("\u{1}worker01-1"), publish("worker01-1")], [400, 200]);
}

#[test]
fn a_disconnect_before_the_reply_to_its_connect_closes_the_connection() {
    let node = Node::start_with(&WORKER_MODE);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let mut client = worker.entered(&node);
    client.socket.text("41");
    assert_eq!(text_at(&worker.expect(CLOSED), 8), "parse error");
}

#[test]
fn a_publish_to_a_socket_id_arrives_once_and_without_a_wait() {
    let node = Node::start_with(&[WORKER_MODE[0], ("STARLING_WORKERS__HISTORY", "*")]);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let mut client = worker.connect(&node, &[]);
    worker.publish(&client.id, "private", 4);
    worker.write(&client, "end");
    assert_eq!(worker.reply()["offset"], 0);
    client.receives(&["private", "end"]);
    assert_eq!(metric(&node, r#"starling_worker_order_skipped_total{reason="no_commit"}"#), 0.0);
}

#[test]
fn a_socket_that_the_http_api_adds_to_a_waiting_room_keeps_the_workers_order() {
    let node = Node::start_with(&ONE_SHARD);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let (_member, mut added) = (worker.connect(&node, &["chat:1"]), worker.connect(&node, &["a"]));
    worker.publish("chat:1", "marker only", 0);
    worker.write(&added, "at once");
    worker.flush();
    added.receives(&["at once"]);
    assert_eq!(post(&node, "/api/join", &json!({"room": "a", "rooms": ["chat:1"]})), 200);
    worker.expect(JOINED);
    worker.write(&added, "later");
    worker.flush();
    added.receives(&["marker only", "later"]);
}

#[test]
fn exceptions_hold_when_direct_writes_alternate_with_broadcasts() {
    let node = Node::start_with(&ONE_SHARD);
    let mut worker = Worker::link(&node, "worker01", WINDOW);
    let mut clients = [(); 3].map(|()| worker.connect(&node, &["a"]));
    for (sender, name) in [(0, "1"), (1, "2"), (0, "3"), (1, "4")] {
        let except = list(&[&clients[sender].id]);
        worker.queue(BROADCAST, &[&text("/"), &list(&["a"]), &except, &[0], &[0; 8], &event(name)]);
        worker.write(&clients[sender], "ack");
    }
    worker.flush();
    clients[0].receives(&["ack", "2", "ack", "4"]);
    clients[1].receives(&["1", "ack", "3", "ack"]);
    clients[2].receives(&["1", "2", "3", "4"]);
}

#[test]
fn relayed_messages_do_not_end_the_link_of_a_slow_receiver() {
    const MESSAGES: u32 = 128;
    let node = Node::start_with(&WORKER_MODE);
    let (mut sender, mut slow) = (Worker::link(&node, "sender01", WINDOW), Worker::link(&node, "receiver", WINDOW));
    sender.queue(RELAY, &[&text("receiver"), &text(&"x".repeat(1 << 20))]);
    let frame = std::mem::take(&mut sender.output);
    (0..MESSAGES).for_each(|_| sender.stream.write_all(&frame).unwrap());
    sender.sync();
    let dropped = metric(&node, r#"starling_worker_dropped_total{reason="relay"}"#);
    assert!(dropped > 0.0);
    for _ in (0..MESSAGES).filter(|number| f64::from(*number) >= dropped) {
        slow.expect(RELAYED);
    }
    slow.sync();
}
