//! The example exchanges of both specifications (handshake, heartbeat, upgrade and the sample session), run on a
//! session and its decoder with a manual clock.

use std::{sync::Arc, time::Duration, time::Instant};

use protocol::{
    Sid, SidKey,
    engine::{
        Message, Packet as EnginePacket, Revision,
        session::{CloseReason, Output, Refusal, Session, SessionConfig, Transport, UpgradeRefused},
    },
    socketio::{Decoder, Packet},
};

use super::{LIMITS, ack, connect, event};

#[path = "../../src/engine/session/tests/settings.rs"]
mod settings;

struct Rig {
    session: Session,
    decoder: Decoder,
    now: Instant,
}

fn sid() -> Sid {
    Sid::mint(1, 2, 3, Revision::V4, [4; 12], &SidKey::new(b"golden"))
}

impl Rig {
    #[expect(clippy::disallowed_methods, reason = "the manual clock needs a starting instant")]
    fn open(transport: Transport, config: SessionConfig) -> Rig {
        let now = Instant::now();
        Rig { session: Session::new(Arc::new(config), transport, &sid(), now), decoder: Decoder::new(LIMITS), now }
    }

    /// A polling session whose first GET was answered.
    fn polling() -> Rig {
        let mut rig = Rig::open(Transport::Polling, settings::config());
        assert!(rig.get().is_some_and(|response| response.starts_with("0{")));
        rig
    }

    /// Sends a GET, and returns the response if it is immediate.
    fn get(&mut self) -> Option<String> {
        self.session.handle_get(self.now).unwrap();
        self.response()
    }

    fn response(&mut self) -> Option<String> {
        self.outputs()
            .into_iter()
            .find_map(|output| if let Output::PollAnswer(body) = output { Some(body.to_string()) } else { None })
    }

    /// Sends a POST, and returns the decoded Socket.IO packets.
    fn post(&mut self, body: &str) -> Vec<Packet> {
        self.session.handle_post_started().unwrap();
        self.session.handle_post(body.to_owned().into(), self.now).unwrap();
        self.received()
    }

    /// Sends a WebSocket frame from the client, and returns the decoded Socket.IO packets.
    fn client_frame(&mut self, text: &str) -> Vec<Packet> {
        self.session.handle_websocket_packet(Message::Text(text.into()), self.now);
        self.received()
    }

    fn received(&mut self) -> Vec<Packet> {
        let mut packets = Vec::new();
        for output in self.outputs() {
            if let Output::Message(message) = output {
                packets.extend(self.decoder.decode(message).unwrap());
            }
        }
        packets
    }

    fn send(&mut self, packet: &Packet) {
        packet.encode().messages().for_each(|message| self.session.send(message));
    }

    /// The outgoing frames as text. A binary frame is shown as its length.
    fn frames(&mut self) -> Vec<String> {
        let frame = |output| {
            let Output::WebSocket(packet) = output else { panic!("no frame: {output:?}") };
            if let EnginePacket::Message(Message::Binary(data)) = &packet {
                return format!("{} bytes", data.len());
            }
            let mut text = Vec::new();
            packet.encode(&mut text);
            String::from_utf8(text).unwrap()
        };
        self.outputs().into_iter().map(frame).collect()
    }

    fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.session.poll_output()).collect()
    }

    fn advance(&mut self, milliseconds: u64) {
        self.now += Duration::from_millis(milliseconds);
        self.session.handle_timeout(self.now);
    }
}

/// Engine.IO specification, "Handshake": the open packet has the example's five keys, with the same types and order.
#[test]
fn the_handshake_is_the_example_with_our_own_id() {
    let config = SessionConfig {
        ping_interval: Duration::from_secs(25),
        ping_timeout: Duration::from_secs(20),
        max_payload: 1_000_000,
        ..settings::config()
    };
    let expected = |upgrades: &str| {
        format!(
            r#"0{{"sid":"{}","upgrades":{upgrades},"pingInterval":25000,"pingTimeout":20000,"maxPayload":1000000}}"#,
            sid()
        )
    };
    let mut polling = Rig::open(Transport::Polling, config.clone());
    assert_eq!(polling.get(), Some(expected(r#"["websocket"]"#)));
    let mut websocket = Rig::open(Transport::WebSocket, config);
    assert_eq!(websocket.frames(), [expected("[]")], "there is nothing to upgrade to");
}

/// Engine.IO specification, "Heartbeat": the server pings, and closes the session if the client does not reply.
#[test]
fn the_server_pings_and_waits_for_the_pong() {
    let mut rig = Rig::open(Transport::WebSocket, settings::config());
    assert_eq!(rig.frames().len(), 1);
    for _ in 0..3 {
        rig.advance(300);
        assert_eq!(rig.frames(), ["2"]);
        assert_eq!(rig.client_frame("3"), []);
    }
    rig.advance(300);
    assert_eq!(rig.frames(), ["2"]);
    rig.advance(200);
    assert_eq!(rig.outputs().last(), Some(&Output::Closed(CloseReason::PingTimeout)));
    let mut polling = Rig::polling();
    assert_eq!(polling.get(), None);
    polling.advance(300);
    assert_eq!(polling.response().as_deref(), Some("2"), "a polling client receives the ping as a poll response");
    let mut wrong = Rig::polling();
    wrong.session.handle_post_started().unwrap();
    assert_eq!(wrong.session.handle_post("2".into(), wrong.now), Err(Refusal::BAD_REQUEST), "From v3 to v4");
}

/// Engine.IO specification, "Upgrade": probe, pong, a noop for the pending poll, then the upgrade. A second WebSocket
/// is refused.
#[test]
fn the_upgrade_is_the_example() {
    let mut rig = Rig::polling();
    assert_eq!(rig.get(), None);
    rig.session.handle_websocket_opened(rig.now).unwrap();
    rig.session.handle_websocket_packet(Message::Text("2probe".into()), rig.now);
    let pong = Output::WebSocket(EnginePacket::Pong("probe".into()));
    assert_eq!(rig.outputs(), [pong, Output::PollAnswer("6".into())]);
    rig.session.handle_websocket_packet(Message::Text("5".into()), rig.now);
    assert_eq!(rig.outputs(), [Output::Upgraded]);
    assert_eq!(rig.session.handle_websocket_opened(rig.now), Err(UpgradeRefused::Occupied));
    assert_eq!(rig.session.handle_get(rig.now), Err(Refusal::BAD_REQUEST), "polling is over");
}

/// Engine.IO specification, "Sending data" and "Receiving data": a second concurrent GET or POST closes the session.
#[test]
fn two_requests_of_a_kind_at_once_close_the_session() {
    let mut rig = Rig::polling();
    assert_eq!(rig.get(), None);
    assert_eq!(rig.session.handle_get(rig.now), Err(Refusal::EMPTY));
    assert_eq!(rig.response().as_deref(), Some("1"), "the first poll receives the close packet");
    assert_eq!(rig.session.handle_get(rig.now), Err(Refusal::UNKNOWN_SID));
    let mut rig = Rig::polling();
    rig.session.handle_post_started().unwrap();
    assert_eq!(rig.session.handle_post_started(), Err(Refusal::EMPTY));
    assert_eq!(rig.session.handle_post_started(), Err(Refusal::UNKNOWN_SID));
}

/// Socket.IO specification, "Sample session": the polling requests, then the WebSocket frames.
#[test]
fn the_sample_session_goes_as_it_is_written() {
    let mut rig = Rig::polling();
    assert_eq!(rig.post("40"), [connect("/", None)]);
    rig.send(&connect("/", Some(r#"{"sid":"wZX3oN0bSVIhsaknAAAI"}"#)));
    assert_eq!(rig.get().as_deref(), Some(r#"40{"sid":"wZX3oN0bSVIhsaknAAAI"}"#));
    rig.send(&event("/", None, r#"["hey","Jude"]"#, &[]));
    assert_eq!(rig.get().as_deref(), Some(r#"42["hey","Jude"]"#));
    let [hello, world] = ["hello", "world"].map(|name| event("/", None, &format!("[\"{name}\"]"), &[]));
    assert_eq!(rig.post("42[\"hello\"]\x1e42[\"world\"]"), [hello.clone(), world.clone()]);
    rig.session.handle_websocket_opened(rig.now).unwrap();
    assert_eq!(rig.client_frame("2probe"), []);
    assert_eq!(rig.client_frame("5"), []);
    assert_eq!(rig.client_frame(r#"42["hello"]"#), [hello]);
    assert_eq!(rig.client_frame(r#"42["world"]"#), [world]);
    assert_eq!(rig.client_frame("40/admin,"), [connect("/admin", None)]);
    rig.send(&connect("/admin", Some(r#"{"sid":"-G5j-67EZFp-q59rADQM"}"#)));
    assert_eq!(rig.frames(), [r#"40/admin,{"sid":"-G5j-67EZFp-q59rADQM"}"#]);
    assert_eq!(rig.client_frame(r#"42/admin,1["tellme"]"#), [event("/admin", Some(1), r#"["tellme"]"#, &[])]);
    rig.send(&ack("/admin", 1, r#"[{"_placeholder":true,"num":0}]"#, &[&[1, 2, 3, 4]]));
    assert_eq!(rig.frames(), [r#"461-/admin,1[{"_placeholder":true,"num":0}]"#, "4 bytes"]);
    rig.advance(300);
    assert_eq!(rig.frames(), ["2"]);
    assert_eq!(rig.client_frame("3"), []);
    rig.session.handle_websocket_packet(Message::Text("1".into()), rig.now);
    assert_eq!(rig.outputs().last(), Some(&Output::Closed(CloseReason::ClientClose)));
}

/// The status and body of each refusal, byte for byte. The server's own tests cover when they are sent.
#[test]
fn refusals_have_the_bodies_of_the_reference() {
    let vectors = [
        (Refusal::TRANSPORT_UNKNOWN, 400, r#"{"code":0,"message":"Transport unknown"}"#),
        (Refusal::UNKNOWN_SID, 400, r#"{"code":1,"message":"Session ID unknown"}"#),
        (Refusal::BAD_HANDSHAKE_METHOD, 400, r#"{"code":2,"message":"Bad handshake method"}"#),
        (Refusal::BAD_REQUEST, 400, r#"{"code":3,"message":"Bad request"}"#),
        (Refusal::FORBIDDEN, 403, r#"{"code":4,"message":"Forbidden"}"#),
        (Refusal::UNSUPPORTED_PROTOCOL_VERSION, 400, r#"{"code":5,"message":"Unsupported protocol version"}"#),
        (Refusal::EMPTY, 400, ""),
        (Refusal::TOO_LARGE, 413, ""),
        (Refusal::BAD_METHOD, 500, ""),
    ];
    for (refusal, status, body) in vectors {
        assert_eq!((refusal.status, refusal.body().as_ref()), (status, body));
    }
}
