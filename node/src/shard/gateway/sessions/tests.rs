//! Tests of sessions with real WebSocket frames on real TCP sockets.

use std::{
    io::Read,
    net::{TcpListener, TcpStream as StdStream},
    time::Duration,
};

use mio::Token;
use socket2::SockRef;

use super::*;
use crate::{
    app::gateway_alone,
    metrics::{self, UpgradeResult},
    runtime::clock,
    shard::{
        handler::NoHandler,
        message,
        transport::{raw_socket::ReaderWaker, tcp},
    },
    state::admission,
};

/// Returns both ends of a TCP connection. The client's end has a read timeout of one second.
fn pair() -> (Tcp, StdStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = StdStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let (server, _) = listener.accept().unwrap();
    server.set_nonblocking(true).unwrap();
    (Tcp::plain(server), client)
}

/// A gateway with exactly one session.
struct Fixture {
    gateway: Gateway,
    key: ConnKey,
    sid: Sid,
    now: Instant,
}

impl Fixture {
    fn polling() -> Fixture {
        let (reply, _opened) = oneshot::channel();
        Fixture::new(|gateway, new_session, now| _ = gateway.open_polling(new_session, reply, now))
    }

    fn websocket() -> (Fixture, StdStream) {
        let (server, client) = pair();
        (
            Fixture::new(|gateway, session, now| {
                gateway.open_websocket(session, server, None, false, Bytes::new(), now);
            }),
            client,
        )
    }

    fn new(open: impl FnOnce(&mut Gateway, NewSession, Instant)) -> Fixture {
        let (mut gateway, now) = (gateway_alone("", NoHandler).unwrap(), clock::now());
        let new_session = gateway.env.context.admit([127, 0, 0, 1].into(), &admission::handshake(), now).ok().unwrap();
        open(&mut gateway, new_session, now);
        let (sid, key) = gateway.clients.iter().map(|(key, connection)| (connection.sid, key)).next().unwrap();
        Fixture { gateway, key, sid, now }
    }

    fn metrics(&self) -> &metrics::Metrics {
        &self.gateway.env.context.metrics
    }

    /// Opens a WebSocket as the candidate for an upgrade.
    fn candidate(&mut self) -> (Rc<WireHandle>, StdStream) {
        let (server, client) = pair();
        self.gateway.adopt_websocket(&self.sid, server, None, false, Bytes::new(), self.now);
        (self.handle(), client)
    }

    fn handle(&self) -> Rc<WireHandle> {
        self.gateway.clients.get(self.key).unwrap().wire.as_ref().unwrap().handle().clone()
    }

    fn receive(&mut self, handle: &Rc<WireHandle>, text: &'static str) {
        self.gateway.handle_websocket_message(self.key, handle, Message::Text(text.into()), self.now);
    }

    fn poll(&mut self) -> oneshot::Receiver<PollReply> {
        let (reply, answer) = oneshot::channel();
        self.gateway.handle(message::Message::Http(message::HttpMessage::Get { sid: self.sid, reply }), self.now);
        answer
    }

    /// Sends a message to the client.
    fn send(&mut self, text: &'static str) {
        self.gateway.clients.get_mut(self.key).unwrap().send(Message::Text(text.into()));
        self.gateway.clients.mark_dirty(self.key);
        self.gateway.turn(self.now);
    }

    /// Queues more output than the kernel accepts, so that the connection lags.
    fn flood(&mut self) {
        let connection = self.gateway.clients.get_mut(self.key).unwrap();
        connection.wire.as_mut().unwrap().own().resize(6 << 20, b'x');
        self.gateway.clients.mark_dirty(self.key);
        self.gateway.turn(self.now);
        assert_eq!(self.metrics().lagging_members.get(), 1, "the connection does not lag, so the test proves nothing");
    }

    fn is_open(&self) -> bool {
        self.gateway.clients.find_session(&self.sid).is_some()
    }
}

fn read(client: &mut StdStream, expected: &[u8]) {
    let mut got = vec![0; expected.len()];
    client.read_exact(&mut got).unwrap();
    assert_eq!(got, expected);
}

/// Reads until the end of the stream.
fn read_all(client: &mut StdStream) -> Vec<u8> {
    let mut got = Vec::new();
    client.read_to_end(&mut got).unwrap();
    got
}

#[test]
fn the_reply_to_a_probe_is_written_before_the_turn_ends() {
    let mut fixture = Fixture::polling();
    let (handle, mut client) = fixture.candidate();
    fixture.receive(&handle, "2probe");
    read(&mut client, b"\x81\x063probe");
}

#[test]
fn a_closed_websocket_is_ignored_and_no_longer_read() {
    let mut fixture = Fixture::polling();
    let (first, mut client) = fixture.candidate();
    let (wake, mut woken) = tokio::sync::mpsc::unbounded_channel();
    first.set_reader(ReaderWaker::new(Token(7), wake));
    fixture.receive(&first, "4too early");
    assert!(first.has_ended());
    assert_eq!(woken.try_recv(), Ok(Token(7)), "the reader must run, to release the socket");
    assert_eq!(read_all(&mut client), [0x88, 0]);
    let (second, mut client) = fixture.candidate();
    fixture.receive(&first, "2probe");
    fixture.gateway.clients.write_control(fixture.key, &first, b"bytes of a dead one");
    fixture.gateway.handle_websocket_closed(fixture.key, &first, true, Some(1002), fixture.now);
    fixture.gateway.turn(fixture.now);
    fixture.receive(&second, "2probe");
    read(&mut client, b"\x81\x063probe");
    assert!(fixture.is_open() && !second.has_ended());
}

#[test]
fn a_blocked_candidates_output_is_not_sent_to_the_next() {
    let mut fixture = Fixture::polling();
    let (first, _client) = fixture.candidate();
    fixture.flood();
    fixture.gateway.handle_websocket_closed(fixture.key, &first, false, None, fixture.now);
    let (second, mut client) = fixture.candidate();
    fixture.receive(&second, "2probe");
    read(&mut client, b"\x81\x063probe");
    fixture.gateway.fanout().handle_writable(fixture.key, &first);
    fixture.gateway.turn(fixture.now);
    assert_eq!(fixture.metrics().lagging_members.get(), 0);
}

#[tokio::test]
async fn a_reset_candidate_does_not_close_the_session() {
    let mut fixture = Fixture::polling();
    let (handle, client) = fixture.candidate();
    SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
    drop(client);
    tcp::tests::readable(handle.tcp()).await;
    fixture.receive(&handle, "2probe");
    fixture.gateway.turn(fixture.now);
    assert!(fixture.is_open(), "the session was closed together with its upgrade candidate");
    assert_eq!(fixture.metrics().upgrades.of(UpgradeResult::Abandoned).get(), 1);
}

#[test]
fn every_upgrade_is_counted_once_by_how_it_ended() {
    let mut fixture = Fixture::polling();
    let (handle, _client) = fixture.candidate();
    fixture.gateway.handle_websocket_closed(fixture.key, &handle, true, None, fixture.now);
    let (_, _client) = fixture.candidate();
    let _refused = fixture.candidate();
    fixture.now += Duration::from_secs(10);
    fixture.gateway.turn(fixture.now);
    let (handle, _client) = fixture.candidate();
    fixture.receive(&handle, "4too early");
    let (handle, _client) = fixture.candidate();
    fixture.receive(&handle, "2probe");
    fixture.receive(&handle, "5");
    fixture.gateway.turn(fixture.now);
    let count = |result| fixture.metrics().upgrades.of(result).get();
    assert_eq!(count(UpgradeResult::Abandoned), 2);
    assert_eq!(count(UpgradeResult::TimedOut), 1);
    assert_eq!(count(UpgradeResult::Refused), 1);
    assert_eq!(count(UpgradeResult::Upgraded), 1);
    let connections = &fixture.metrics().connections;
    assert_eq!(connections.of(metrics::Transport::Polling).get(), 0);
    assert_eq!(connections.of(metrics::Transport::WebSocket).get(), 1);
}

#[test]
fn closed_connections_are_not_counted_as_lagging() {
    for ends in [CloseReason::ServerClose, CloseReason::SlowConsumer] {
        let (mut fixture, _client) = Fixture::websocket();
        fixture.flood();
        fixture.gateway.close(fixture.key, ends, fixture.now);
        fixture.gateway.turn(fixture.now);
        assert_eq!(fixture.metrics().lagging_members.get(), 0);
    }
    let (mut fixture, _client) = Fixture::websocket();
    fixture.flood();
    let handle = fixture.handle();
    fixture.gateway.handle_websocket_closed(fixture.key, &handle, false, Some(1002), fixture.now);
    fixture.gateway.turn(fixture.now);
    assert_eq!(fixture.metrics().lagging_members.get(), 0);
}

#[tokio::test]
async fn a_lagging_client_that_disconnects_is_not_counted_as_slow() {
    let (mut fixture, client) = Fixture::websocket();
    fixture.flood();
    let handle = fixture.handle();
    drop(client);
    while !handle.has_ended() {
        tcp::tests::writable(handle.tcp()).await;
        fixture.gateway.fanout().handle_writable(fixture.key, &handle);
        fixture.gateway.turn(fixture.now);
    }
    let metrics = fixture.metrics();
    assert_eq!(metrics.connections_closed.of(metrics::CloseReason::TransportError).get(), 1);
    assert_eq!(metrics.slow_consumers_closed.get(), 0);
}

#[test]
fn bytes_count_as_sent_only_once_written() {
    let (mut fixture, mut client) = Fixture::websocket();
    fixture.flood();
    fixture.gateway.close(fixture.key, CloseReason::ServerClose, fixture.now);
    fixture.gateway.turn(fixture.now);
    let read = read_all(&mut client).len() as u64;
    assert!(read < 6 << 20, "the kernel accepted everything, so the test proves nothing");
    assert_eq!(fixture.metrics().bytes_sent.get(), read);
}

#[test]
fn a_lost_poll_response_closes_the_session() {
    let mut fixture = Fixture::polling();
    drop(fixture.poll());
    fixture.send("a");
    assert!(!fixture.is_open(), "the session stayed open after losing packets");
    assert_eq!(fixture.metrics().connections_closed.of(metrics::CloseReason::TransportError).get(), 1);

    let mut fixture = Fixture::polling();
    let answer = fixture.poll();
    fixture.send("a");
    drop(answer);
    fixture
        .gateway
        .handle(message::Message::Http(message::HttpMessage::GetAborted { sid: fixture.sid, lost: true }), fixture.now);
    assert!(!fixture.is_open(), "the session stayed open after losing packets");
}

#[test]
fn a_lost_noop_does_not_close_the_session() {
    let mut fixture = Fixture::polling();
    drop(fixture.poll());
    let (handle, _client) = fixture.candidate();
    fixture.receive(&handle, "2probe");
    fixture.receive(&handle, "5");
    assert!(fixture.is_open());
}
