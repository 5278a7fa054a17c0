//! Tests of Engine.IO v3 sessions: client-initiated pings and length-prefixed bodies.

use super::*;

fn pong() -> Output {
    Output::WebSocket(Packet::Pong(ByteString::new()))
}

impl Rig {
    fn v3(transport: Transport) -> Rig {
        let now = start();
        let sid = Sid::mint(1, 2, 3, Revision::V3, [4; 12], &SidKey::new(b"test"));
        let mut rig = Rig { session: Session::new(Arc::new(config()), transport, &sid, now), now };
        if transport == Transport::Polling {
            rig.get();
        }
        assert_eq!(rig.outputs().len(), 1, "the handshake is answered");
        rig
    }
}

#[test]
fn a_client_that_pings_gets_pongs_and_stays_connected() {
    let mut rig = Rig::v3(Transport::WebSocket);
    for _ in 0..1000 {
        rig.advance(499);
        rig.ws("2");
        assert_eq!(rig.outputs(), [pong()]);
    }
}

#[test]
fn a_client_that_does_not_ping_times_out_and_is_never_pinged() {
    for transport in [Transport::WebSocket, Transport::Polling] {
        let mut rig = Rig::v3(transport);
        assert_eq!(rig.wait(499), []);
        rig.ws("3");
        rig.session.send(text("a client that reads is no client that pings"));
        assert_eq!(rig.wait(1).last(), Some(&Output::Closed(CloseReason::PingTimeout)));
        rig.assert_closed();
    }
}

#[test]
fn packets_have_lengths_in_every_body() {
    let mut rig = Rig::v3(Transport::Polling);
    rig.get();
    assert_eq!(rig.post("1:26:4hello2:4€"), Ok(()));
    rig.session.send(text("é"));
    assert_eq!(rig.outputs(), [received("hello"), received("€"), body("1:32:4é")]);
    rig.get();
    assert_eq!(rig.post("1:1"), Ok(()));
    assert_eq!(rig.outputs(), [body("1:6"), Output::Closed(CloseReason::ClientClose)]);
}

#[test]
fn an_upgrade_is_the_same_and_its_frames_have_types() {
    let mut rig = Rig::v3(Transport::Polling);
    rig.session.handle_websocket_opened(rig.now).unwrap();
    rig.ws("2probe");
    rig.get();
    let probed = [Output::WebSocket(Packet::Pong("probe".into())), body("1:6")];
    assert_eq!(rig.outputs(), probed);
    rig.ws("5");
    rig.session.handle_websocket_packet(Message::Binary(vec![4, 9].into()), rig.now);
    assert_eq!(rig.outputs(), [Output::Upgraded, Output::Message(Message::Binary(vec![9].into()))]);
    rig.session.handle_websocket_packet(Message::Binary(vec![9].into()), rig.now);
    assert_eq!(rig.outputs().last(), Some(&Output::Closed(CloseReason::ParseError)));
}

#[test]
fn a_client_that_pings_and_never_polls_is_closed_when_its_buffer_overflows() {
    let mut rig = Rig::v3(Transport::Polling);
    let pings = "1:2".repeat(8);
    let posts = (0..100_000).take_while(|_| rig.post(&pings).is_ok() && !rig.session.is_closed());
    assert!(posts.count() < 40_000, "the per-packet overhead of pongs was not counted");
    assert_eq!(rig.outputs(), [Output::Closed(CloseReason::SlowConsumer)]);
}
