//! Bad HTTP input: malformed requests, invalid handshakes, invalid session requests, and the admin port.

use std::net::SocketAddr;

use super::{
    node::Node,
    row::{Outcome, Row, unexpected},
    wire::{Connection, Response, exchange, get, polling, post, raw_request, upgrade, with_headers},
};

/// The expected response.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expected {
    /// A JSON body `{"code":N,"message":"…"}` with this status.
    Error(u16, u8, &'static str),
    /// The error format for a WebSocket handshake: status 400 and the bare message, as `text/html`.
    Bare(&'static str),
    /// This status without a body.
    Empty(u16),
    /// This status with this text in the body.
    Text(u16, &'static str),
    /// One of these statuses, with any body.
    Status(&'static [u16]),
    /// One of these statuses, or a closed connection without a response, which is acceptable for invalid HTTP.
    Refusal(&'static [u16]),
}

pub(crate) const OK: Expected = Expected::Text(200, "ok");
pub(crate) const UNKNOWN_SID: Expected = Expected::Error(400, 1, "Session ID unknown");
pub(crate) const BAD_REQUEST: Expected = Expected::Error(400, 3, "Bad request");
const TRANSPORT_UNKNOWN: Expected = Expected::Error(400, 0, "Transport unknown");
const BAD_METHOD: Expected = Expected::Error(400, 2, "Bad handshake method");
pub(crate) const FORBIDDEN: Expected = Expected::Error(403, 4, "Forbidden");
pub(crate) const BAD_VERSION: Expected = Expected::Error(400, 5, "Unsupported protocol version");

impl Expected {
    /// Sends `request` on a new connection, and checks the response.
    pub(crate) fn check(self, to: SocketAddr, request: &[u8]) -> Outcome {
        compare(self, exchange(to, request).as_ref())
    }
}

/// Checks that a polling session is open and can join `/`.
pub(crate) fn session_works(to: SocketAddr, query: &str) -> Outcome {
    OK.check(to, &post(query, b"40"))?;
    Expected::Text(200, r#"40{"sid":"#).check(to, &get(query))
}

pub(crate) fn compare(expected: Expected, seen: Option<&Response>) -> Outcome {
    let Some(response) = seen else {
        let may_close = matches!(expected, Expected::Refusal(_));
        return if may_close { Ok(()) } else { unexpected(expected, "a closed connection") };
    };
    let holds = match expected {
        Expected::Error(status, code, message) => {
            response.status == status
                && response.body == format!(r#"{{"code":{code},"message":"{message}"}}"#)
                && response.header("content-type").is_some_and(|kind| kind.starts_with("application/json"))
        }
        Expected::Bare(message) => {
            (response.status, response.body.as_str(), response.header("content-type"))
                == (400, message, Some("text/html"))
        }
        Expected::Empty(status) => response.status == status && response.body.is_empty(),
        Expected::Text(status, text) => response.status == status && response.body.contains(text),
        Expected::Status(statuses) | Expected::Refusal(statuses) => statuses.contains(&response.status),
    };
    if holds { Ok(()) } else { unexpected(expected, response) }
}

pub(crate) fn rows() -> Vec<Row> {
    [quick(), sessions(), slow(), other_paths()].concat()
}

/// Requests that are refused at once and leave no session.
pub(crate) fn quick() -> Vec<Row> {
    [malformed(), handshakes(), order(), upgrades(), unknown()].concat()
}

/// A case that sends one request to the client port.
fn request(name: &str, bytes: impl Into<Vec<u8>>, expected: Expected) -> Row {
    let bytes = bytes.into();
    Row::new(&format!("http: {name}"), move |node| expected.check(node.clients, &bytes))
}

fn malformed() -> Vec<Row> {
    const REFUSED: Expected = Expected::Refusal(&[400]);
    let with = |headers: &str| with_headers(&get("EIO=4&transport=polling"), headers);
    let many: Vec<String> = (0..100).map(|n| format!("X-{n}: y")).collect();
    vec![
        request("a TLS hello", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n".to_vec(), REFUSED),
        request("nothing but zeros", vec![0; 64], REFUSED),
        request("random binary", (0..=255).rev().collect::<Vec<u8>>(), REFUSED),
        request("the HTTP/2 preface", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), Expected::Refusal(&[400, 505])),
        request("HTTP/0.9", b"GET /socket.io/\r\n\r\n".to_vec(), REFUSED),
        request("an unknown version", b"GET / HTTP/9.9\r\nHost: t\r\n\r\n".to_vec(), Expected::Refusal(&[400, 505])),
        request("a request line of one word", b"GET\r\n\r\n".to_vec(), REFUSED),
        request("a space in the path", b"GET /socket.io/ ?EIO=4 HTTP/1.1\r\nHost: t\r\n\r\n".to_vec(), REFUSED),
        request("a header without a colon", with("nonsense"), REFUSED),
        request("a zero byte in a header", with("X: a\0b"), REFUSED),
        request("a space before the colon", with("X : a"), REFUSED),
        request("a header block over 16 KiB", with(&format!("X: {}", "a".repeat(200_000))), Expected::Refusal(&[431])),
        request("a hundred headers", with(&many.join("\r\n")), Expected::Refusal(&[431])),
        request("a negative length", with("Content-Length: -1"), REFUSED),
        request("a length that is no number", with("Content-Length: many"), REFUSED),
        request("a length over 64 bits", with("Content-Length: 99999999999999999999999"), REFUSED),
        request("two lengths", with("Content-Length: 1\r\nContent-Length: 2"), REFUSED),
        request(
            "a transfer coding that is not chunked",
            with("Transfer-Encoding: gzip"),
            Expected::Refusal(&[400, 501]),
        ),
        request(
            "a path of 60,000 bytes",
            format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(60_000)),
            Expected::Refusal(&[404, 414, 431]),
        ),
        Row::new("http: a second request smuggled behind two kinds of length", |node| {
            let mut connection = Connection::open(node.clients);
            let smuggled = "GET /socket.io/socket.io.js HTTP/1.1\r\nHost: t\r\n\r\n";
            let head = "POST /socket.io/?EIO=4&transport=polling HTTP/1.1\r\nHost: t\r\nContent-Length: 5\r\n";
            connection.send(format!("{head}Transfer-Encoding: chunked\r\n\r\n0\r\n\r\nX{smuggled}").as_bytes());
            compare(Expected::Refusal(&[400]), connection.response().as_ref())?;
            // The remaining bytes start with `X` and are not a valid request. A 200 would be the response to the
            // smuggled request.
            compare(Expected::Refusal(&[400, 404, 405]), connection.response().as_ref())
        }),
    ]
}

fn slow() -> Vec<Row> {
    vec![Row::new("http: a header block that never ends", |node| {
        let mut connection = Connection::open(node.clients);
        connection.send(b"GET /socket.io/?EIO=4&transport=polling HTTP/1.1\r\nHost: t\r\nX: ");
        compare(Expected::Refusal(&[400, 408]), connection.response().as_ref())
    })]
}

fn handshakes() -> Vec<Row> {
    let method = |method: &str| raw_request(method, "EIO=4&transport=polling", "\r\n");
    let origin = b"GET /socket.io/?EIO=4&transport=polling HTTP/1.1\r\nHost: t\r\nOrigin: http://\x80\xff\r\n\r\n";
    vec![
        request("no query", get(""), TRANSPORT_UNKNOWN),
        request("no transport", get("EIO=4"), TRANSPORT_UNKNOWN),
        request("an unknown transport", get("EIO=4&transport=pigeon"), TRANSPORT_UNKNOWN),
        request("a transport named constructor", get("EIO=4&transport=constructor"), TRANSPORT_UNKNOWN),
        request("a transport with a percent sign at its end", get("EIO=4&transport=polling%"), TRANSPORT_UNKNOWN),
        request("a query of separators", get(&"&".repeat(4_000)), TRANSPORT_UNKNOWN),
        request("no version", get("transport=polling"), BAD_VERSION),
        request("version 3", get("EIO=3&transport=polling"), BAD_VERSION),
        request("version 4x", get("EIO=4x&transport=polling"), BAD_VERSION),
        request("a handshake by POST", post("EIO=4&transport=polling", b"4hi"), BAD_METHOD),
        request("a handshake by PUT", method("PUT"), BAD_METHOD),
        request("a handshake by an unknown method", method("BREW"), BAD_METHOD),
        request("transport=websocket without an upgrade", get("EIO=4&transport=websocket"), BAD_REQUEST),
        request("an origin that is no text", origin.to_vec(), BAD_REQUEST),
        request("a page of another site", from_another_site(&get("EIO=4&transport=polling")), FORBIDDEN),
    ]
}

fn from_another_site(request: &[u8]) -> Vec<u8> {
    with_headers(request, "Origin: https://evil.example")
}

/// Cases with two errors in one request. The node must report the first in the reference Engine.IO server's order:
/// transport, origin, session, method, version.
fn order() -> Vec<Row> {
    let evil = |request: Vec<u8>| from_another_site(&request);
    vec![
        request("order: transport before origin", evil(get("EIO=4&transport=pigeon")), TRANSPORT_UNKNOWN),
        request("order: transport before session", get("transport=pigeon&sid=nobody"), TRANSPORT_UNKNOWN),
        request("order: origin before session", evil(get("EIO=4&transport=polling&sid=nobody")), FORBIDDEN),
        request("order: origin before method", evil(post("EIO=4&transport=polling", b"4")), FORBIDDEN),
        request("order: session before method", post("EIO=4&transport=polling&sid=nobody", b"4"), UNKNOWN_SID),
        request("order: session before version", get("EIO=3&transport=polling&sid=nobody"), UNKNOWN_SID),
        request("order: method before version", post("transport=polling", b"4"), BAD_METHOD),
        request("order: upgrade before version", get("EIO=3&transport=websocket"), BAD_REQUEST),
    ]
}

fn upgrades() -> Vec<Row> {
    let open = "EIO=4&transport=websocket";
    let refused = |name: &str, query: &str, message| request(name, upgrade(query, &[]), Expected::Bare(message));
    let without = |name: &str, header: &str, expected| request(name, upgrade(open, &[header]), expected);
    vec![
        refused("an upgrade to an unknown transport", "EIO=4&transport=pigeon", "Transport unknown"),
        refused("an upgrade of an unknown session", &format!("{open}&sid=nobody"), "Session ID unknown"),
        // This node refuses the handshake, whereas the reference Engine.IO server writes the error to the socket after
        // a 101.
        refused("an upgrade with version 3", "EIO=3&transport=websocket", "Unsupported protocol version"),
        refused("an upgrade without a version", "transport=websocket", "Unsupported protocol version"),
        without("an upgrade without a key", "Sec-WebSocket-Key", Expected::Status(&[400])),
        without("an upgrade without a WebSocket version", "Sec-WebSocket-Version", Expected::Status(&[400, 426])),
        without("an upgrade without Connection: Upgrade", "Connection", BAD_REQUEST),
        without("an upgrade to something else", "Upgrade", BAD_REQUEST),
        Row::new("http: a WebSocket for transport=polling", |node| {
            // The reference server completes the handshake and then closes. Refusing the handshake gives the client a
            // clearer error.
            Expected::Status(&[101, 400]).check(node.clients, &upgrade("EIO=4&transport=polling", &[]))
        }),
    ]
}

fn unknown() -> Vec<Row> {
    let unknown =
        |name: &str, sid: &str| request(name, get(&format!("EIO=4&transport=polling&sid={sid}")), UNKNOWN_SID);
    vec![
        unknown("an unknown session", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"),
        unknown("a session named __proto__", "__proto__"),
        unknown("a session id of 5,000 bytes", &"A".repeat(5_000)),
        unknown("a session id that is no text", "%ff%fe%00"),
    ]
}

fn sessions() -> Vec<Row> {
    vec![
        Row::new("http: a session id with one changed letter", |node| {
            let query = polling(node.clients);
            let other = if query.ends_with('A') { "B" } else { "A" };
            let forged = format!("{}{other}", &query[..query.len() - 1]);
            UNKNOWN_SID.check(node.clients, &get(&forged))
        }),
        Row::new("http: PUT and DELETE on a live session", |node| {
            let query = polling(node.clients);
            for method in ["PUT", "DELETE"] {
                Expected::Empty(500).check(node.clients, &raw_request(method, &query, "\r\n"))?;
            }
            OK.check(node.clients, &post(&query, b"40"))
        }),
        Row::new("http: a polling session asked for by a WebSocket GET without an upgrade", |node| {
            let query = polling(node.clients).replace("polling", "websocket");
            BAD_REQUEST.check(node.clients, &get(&query))
        }),
    ]
}

fn other_paths() -> Vec<Row> {
    let plain = |line: &str| format!("{line} HTTP/1.1\r\nHost: t\r\n\r\n");
    let missing = |name: &str, path: &str| request(name, plain(&format!("GET {path}")), Expected::Status(&[404]));
    let local = |line: &str| format!("{line} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n");
    let admin = |name: &str, bytes: String, expected: Expected| {
        Row::new(&format!("admin: {name}"), move |node: &Node| expected.check(node.admin, bytes.as_bytes()))
    };
    vec![
        missing("a longer path", "/socket.iox?EIO=4&transport=polling"),
        missing("an unknown path", "/nothing/here"),
        missing("a path out of the bundle", "/socket.io/../../../etc/passwd"),
        missing("an encoded path out of the bundle", "/socket.io/%2e%2e%2f%2e%2e%2fetc/passwd"),
        request("a POST to the bundle", plain("POST /socket.io/socket.io.js"), Expected::Status(&[404, 405])),
        admin("an unknown call", local("GET /api/nonsense"), Expected::Text(404, r#""code""#)),
        admin("a wrong method", local("POST /api/cluster"), Expected::Status(&[405])),
        admin("no HTTP", "\u{1}\u{2}\u{3}\r\n\r\n".to_owned(), Expected::Refusal(&[400])),
    ]
}
