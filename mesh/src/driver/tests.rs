//! Tests with a misbehaving peer that holds the cluster key. Invalid input must affect only that peer's connection.
//!
//! Each test drives a raw QUIC connection against a real driver on the same runtime.

use bytes::{Bytes, BytesMut};
use quinn::{Connection, ConnectionError, Endpoint, SendStream};

use super::*;
use crate::{
    ClusterKey, Event, NodeId, Timings,
    close::CloseCode,
    wire::{
        control::Hello,
        header::{Kind, frame, put_header},
    },
};

struct NoopHandler;

impl Handler for NoopHandler {
    fn handle(&self, _event: Event) {}

    fn ready(&self, _lane: u8) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

fn config(node: u16) -> Config {
    let key = ClusterKey::from_bytes(b"a cluster key for tests, 32 bytes or more").unwrap();
    let timings = Timings { dial_timeout: Duration::from_millis(300), ..Timings::default() };
    Config { timings, ..Config::new(NodeId(node), "test", 1, key, "127.0.0.1:0".parse().unwrap()) }
}

fn identity(node: u16) -> Identity {
    let addr = "127.0.0.1:1".parse().unwrap();
    Identity { node: NodeId(node), generation: 1, edition: 0, draining: false, addr, name: "evil".into() }
}

/// A running node 5, and a connection to it from an endpoint with the certificate of node 9.
struct Case {
    mesh: Mesh,
    connection: Connection,
    _endpoint: Endpoint,
    stop: CancellationToken,
}

impl Case {
    async fn new() -> Case {
        let driver = bind(config(5)).unwrap();
        let (mesh, stop) = (driver.handle(), CancellationToken::new());
        TaskTracker::new().spawn(driver.run(NoopHandler, stop.clone()));
        let endpoint = endpoint::bind(&config(9)).unwrap().transport.endpoint().clone();
        let connection = endpoint.connect(mesh.address(), "5.starling").unwrap().await.unwrap();
        Case { mesh, connection, _endpoint: endpoint, stop }
    }

    /// Sends a hello as `node` and returns the control stream.
    async fn send_hello(&self, node: u16) -> SendStream {
        let hello = Hello::new(identity(node), self.mesh.address()).encode();
        self.send(&frame(Kind::Hello, &hello)).await
    }

    /// Opens a stream and writes these bytes.
    async fn send(&self, bytes: &[u8]) -> SendStream {
        let mut stream = self.connection.open_uni().await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream
    }

    /// Waits for the connection to close and returns its code. The driver must still be running.
    async fn closed(self) -> Option<u64> {
        let error = self.connection.closed().await;
        assert!(!self.mesh.inputs.is_closed());
        self.stop.cancel();
        if let ConnectionError::ApplicationClosed(close) = error { Some(close.error_code.into_inner()) } else { None }
    }

    /// A case in which the driver has a link to node 9, and the control stream of that link.
    async fn linked() -> (Case, SendStream) {
        let case = Case::new().await;
        let control = case.send_hello(9).await;
        while !case.mesh.shared.links.load().contains_key(&NodeId(9)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        (case, control)
    }
}

fn code(code: CloseCode) -> Option<u64> {
    Some(code.code().into_inner())
}

/// A header that claims `len` bytes of body.
fn claim(kind: Kind, len: usize) -> BytesMut {
    let mut buf = BytesMut::new();
    put_header(&mut buf, kind, len);
    buf
}

#[tokio::test]
async fn an_invalid_hello_closes_the_connection() {
    for bytes in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &claim(Kind::Hello, 0xffff_ffff),
        &frame(Kind::Hello, b"short"),
        &frame(Kind::Lane, &[0]),
        &frame(Kind::Application, b"too early"),
    ] {
        let case = Case::new().await;
        let _stream = case.send(bytes).await;
        assert_eq!(case.closed().await, code(CloseCode::Malformed), "{bytes:?}");
    }
}

#[tokio::test]
async fn a_silent_peer_is_closed_after_the_handshake_timeout() {
    let case = Case::new().await;
    assert_eq!(case.closed().await, code(CloseCode::Malformed));
    let case = Case::new().await;
    let _stream = case.send(&claim(Kind::Hello, 100)).await;
    assert_eq!(case.closed().await, code(CloseCode::Malformed));
}

#[tokio::test]
async fn a_hello_for_another_node_than_the_certificate_is_refused() {
    let case = Case::new().await;
    let _stream = case.send_hello(4).await;
    assert_eq!(case.closed().await, code(CloseCode::WrongIdentity));
}

#[tokio::test]
async fn another_number_of_slots_is_refused_with_a_code_of_its_own() {
    let case = Case::new().await;
    let hello = Hello { slots: 1024, ..Hello::new(identity(9), case.mesh.address()) };
    let _stream = case.send(&frame(Kind::Hello, &hello.encode())).await;
    assert_eq!(case.closed().await, code(CloseCode::Incompatible));
}

#[tokio::test]
async fn invalid_frames_close_the_link() {
    let lane = |body: &[u8]| [&frame(Kind::Lane, &[0])[..], body].concat();
    for bytes in [
        frame(Kind::Lane, &[crate::LANES]).to_vec(),
        frame(Kind::Lane, &[]).to_vec(),
        frame(Kind::Hello, &[]).to_vec(),
        lane(&claim(Kind::Application, 0xffff_ffff)),
        lane(&frame(Kind::Open, &[])),
        lane(b"\0\0\0\0\x7f\x01\0\0"),
        lane(b"\0\0\0\0\x10\x09\0\0"),
    ] {
        let (case, _control) = Case::linked().await;
        let _stream = case.send(&bytes).await;
        assert_eq!(case.closed().await, code(CloseCode::Malformed), "{bytes:?}");
    }
}

#[tokio::test]
async fn a_lane_opened_twice_closes_the_link() {
    let (case, _control) = Case::linked().await;
    let _first = case.send(&frame(Kind::Lane, &[1])).await;
    let _second = case.send(&frame(Kind::Lane, &[1])).await;
    assert_eq!(case.closed().await, code(CloseCode::Malformed));
}

#[tokio::test]
async fn malformed_gossip_is_counted_and_keeps_the_link() {
    let (case, _control) = Case::linked().await;
    case.connection.send_datagram(Bytes::from_static(b"no gossip")).unwrap();
    let mut stream = case.send(&frame(Kind::Gossip, b"no gossip either")).await;
    stream.finish().unwrap();
    let (mut send, mut recv) = case.connection.open_bi().await.unwrap();
    send.write_all(&frame(Kind::PushPull, b"\xff\xff no roster")).await.unwrap();
    send.finish().unwrap();
    assert_eq!(recv.read_to_end(100).await.unwrap(), frame(Kind::Refused, &[]));
    while case.mesh.stats().gossip_malformed < 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(case.connection.close_reason().is_none());
    case.stop.cancel();
}

#[tokio::test]
async fn the_stream_limit_starts_low_and_rises_with_the_requests_in_progress() {
    let (case, _control) = Case::linked().await;
    let mut streams = Vec::new();
    // The driver does not learn of a stream before its first byte.
    while let Ok(opened) = tokio::time::timeout(Duration::from_millis(50), case.connection.open_bi()).await {
        streams.push(opened.unwrap());
    }
    assert_eq!(streams.len(), 256);
    while streams.len() < 3_000 {
        streams.last_mut().unwrap().0.write_all(&[0]).await.unwrap();
        let opened = tokio::time::timeout(Duration::from_secs(20), case.connection.open_bi()).await;
        streams.push(opened.expect("a higher limit").unwrap());
    }
    case.stop.cancel();
}

#[tokio::test]
async fn an_oversized_request_is_refused() {
    let (case, _control) = Case::linked().await;
    let (mut send, mut recv) = case.connection.open_bi().await.unwrap();
    let request = frame(Kind::Request, &vec![0; crate::MAX_REQUEST + 100]);
    // The write may fail, because the driver stops reading once it sees that the request is too large.
    let _ = send.write_all(&request).await;
    assert_eq!(recv.read_to_end(100).await.unwrap(), frame(Kind::Refused, &[]));
    case.stop.cancel();
}

#[tokio::test]
async fn an_earlier_incarnation_of_a_linked_node_is_closed_as_superseded() {
    let (case, _control) = Case::linked().await;
    let earlier = Identity { generation: 0, ..identity(9) };
    let connection = case._endpoint.connect(case.mesh.address(), "5.starling").unwrap().await.unwrap();
    let mut stream = connection.open_uni().await.unwrap();
    let hello = Hello::new(earlier, case.mesh.address()).encode();
    stream.write_all(&frame(Kind::Hello, &hello)).await.unwrap();
    let ConnectionError::ApplicationClosed(close) = connection.closed().await else { panic!("not closed by the peer") };
    assert_eq!(close.error_code, CloseCode::Superseded.code());
    assert!(case.connection.close_reason().is_none());
    case.stop.cancel();
}
