//! Minimal HTTP/1.1 and WebSocket clients over blocking sockets, for sending input that a library would not produce.
//!
//! Outgoing data is never validated. Every read has a timeout, so that an unresponsive node fails a test instead of
//! hanging it.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use tokio_tungstenite::tungstenite::{
    self,
    protocol::frame::{
        self, FrameHeader, FrameSocket,
        coding::{Control, Data, OpCode},
    },
};

use super::row::{Outcome, unexpected};

/// The read and write timeout. It is longer than every node timeout that a test waits for.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// A test fails after this many consecutive heartbeats while it waits for a packet.
const HEARTBEATS_MAX: usize = 4;
const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];

/// The query string of a WebSocket request that opens a new Engine.IO session.
pub(crate) const FRESH_WEBSOCKET: &str = "EIO=4&transport=websocket";

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// A byte stream: TCP, or TLS over TCP.
pub(crate) trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

/// A client connection.
pub(crate) struct Connection {
    reader: BufReader<Box<dyn Duplex>>,
}

impl Connection {
    pub(crate) fn open(to: SocketAddr) -> Connection {
        Connection::over(socket(to).expect("a connection"))
    }

    /// Wraps a stream that is already connected.
    pub(crate) fn over(stream: impl Duplex + 'static) -> Connection {
        Connection { reader: BufReader::new(Box::new(stream)) }
    }

    /// Sends `bytes` and ignores write errors, because the node may close the connection on bad input.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        let _ = self.reader.get_mut().write_all(bytes);
    }

    /// Reads the next response; `None` if the node closed the connection instead.
    pub(crate) fn response(&mut self) -> Option<Response> {
        let status = self.line()?.split(' ').nth(1)?.parse().ok()?;
        let mut headers = Vec::new();
        loop {
            let line = self.line()?;
            let Some((name, value)) = line.split_once(':') else { break };
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let mut response = Response { status, headers, body: String::new() };
        let length = response.header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        let mut body = vec![0; length];
        unless_closed(self.reader.read_exact(&mut body))?;
        response.body = String::from_utf8(body).ok()?;
        Some(response)
    }

    fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let read = unless_closed(self.reader.read_line(&mut line))?;
        (read > 0).then(|| line.trim_end().to_owned())
    }
}

/// A socket whose reads and writes have a deadline.
pub(crate) fn socket(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(to)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The result of a read; `None` if the connection ended. Panics if the read timed out.
fn unless_closed<T>(read: io::Result<T>) -> Option<T> {
    let timed_out = |error: &io::Error| matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
    assert!(
        !read.as_ref().is_err_and(timed_out),
        "the node sent nothing for {IO_TIMEOUT:?} and kept the connection open"
    );
    read.ok()
}

/// Sends one request on a new connection, and returns the response.
pub(crate) fn exchange(to: SocketAddr, request: &[u8]) -> Option<Response> {
    let mut connection = Connection::over(socket(to).ok()?);
    connection.send(request);
    connection.response()
}

/// Sends `GET path` on a new connection, and returns the response.
pub(crate) fn fetch(to: SocketAddr, path: &str) -> Option<Response> {
    exchange(to, format!("GET {path} HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n").as_bytes())
}

/// A WebSocket frame from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Text(String),
    Binary(Vec<u8>),
    Ping(Vec<u8>),
    Pong(Vec<u8>),
    Close(Option<u16>),
    /// The connection ended without a close frame.
    End,
}

impl Frame {
    /// The text of a text frame. Any other frame fails the test.
    pub(crate) fn into_text(self) -> String {
        match self {
            Frame::Text(text) => text,
            other => panic!("expected a text frame, got {other:?}"),
        }
    }
}

/// A WebSocket after its handshake. It works on single frames, so it never replies to a ping or a close by itself.
pub(crate) struct WebSocket {
    frames: FrameSocket<Box<dyn Duplex>>,
    /// The reason text of the last close frame.
    pub(crate) close_reason: String,
}

impl WebSocket {
    /// Opens a WebSocket at the Engine.IO path. The error is the response if its status is not 101.
    pub(crate) fn open(to: SocketAddr, query: &str) -> Result<WebSocket, Option<Response>> {
        WebSocket::over(Connection::open(to), query)
    }

    /// Like `open`, on an existing connection.
    pub(crate) fn over(mut connection: Connection, query: &str) -> Result<WebSocket, Option<Response>> {
        connection.send(&upgrade(query, &[]));
        WebSocket::upgraded(connection)
    }

    /// Reads the response to an upgrade request that was already sent on `connection`.
    pub(crate) fn upgraded(mut connection: Connection) -> Result<WebSocket, Option<Response>> {
        match connection.response() {
            Some(response) if response.status == 101 => {
                let unread = connection.reader.buffer().to_vec();
                let frames = FrameSocket::from_partially_read(connection.reader.into_inner(), unread);
                Ok(WebSocket { frames, close_reason: String::new() })
            }
            other => Err(other),
        }
    }

    /// Opens an Engine.IO session over WebSocket, and returns it with its session id.
    pub(crate) fn session(to: SocketAddr) -> (WebSocket, String) {
        WebSocket::session_over(Connection::open(to))
    }

    /// Like `session`, on an existing connection.
    pub(crate) fn session_over(connection: Connection) -> (WebSocket, String) {
        let mut socket = WebSocket::over(connection, FRESH_WEBSOCKET).expect("a WebSocket");
        let open = socket.next().into_text();
        assert!(open.starts_with('0'), "the open packet was {open}");
        (socket, sid_of(&open))
    }

    /// A new session that has joined no namespace.
    pub(crate) fn unconnected(to: SocketAddr) -> WebSocket {
        WebSocket::session(to).0
    }

    /// A new session with a socket in the namespace `/`.
    pub(crate) fn connected(to: SocketAddr) -> WebSocket {
        WebSocket::connected_over(Connection::open(to))
    }

    /// Like `connected`, on an existing connection.
    pub(crate) fn connected_over(connection: Connection) -> WebSocket {
        let (mut socket, _) = WebSocket::session_over(connection);
        socket.connect();
        socket
    }

    /// Joins the namespace `/`, and returns the socket's id.
    pub(crate) fn connect(&mut self) -> String {
        self.text("40");
        let reply = self.packet().into_text();
        assert!(reply.starts_with("40{"), "CONNECT was answered by {reply}");
        sid_of(&reply)
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.raw(&frame(0x81, text.as_bytes()));
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.try_write(bytes);
    }

    /// Writes `bytes` and returns whether that succeeded. Writes fail once the node has closed the socket.
    pub(crate) fn try_write(&mut self, bytes: &[u8]) -> bool {
        self.frames.get_mut().write_all(bytes).is_ok()
    }

    /// The next frame.
    pub(crate) fn next(&mut self) -> Frame {
        self.read().unwrap_or(Frame::End)
    }

    /// The next frame that is not a heartbeat. Pings are answered.
    pub(crate) fn packet(&mut self) -> Frame {
        for _ in 0..HEARTBEATS_MAX {
            match self.next() {
                Frame::Text(ping) if ping == "2" => self.text("3"),
                other => return other,
            }
        }
        panic!("the node sent only {HEARTBEATS_MAX} heartbeats");
    }

    /// Checks that the next packet is a text that `accepts` accepts. `wanted` describes it for a failure.
    pub(crate) fn expect_text(&mut self, wanted: &str, accepts: impl Fn(&str) -> bool) -> Outcome {
        match self.packet() {
            Frame::Text(text) if accepts(&text) => Ok(()),
            other => unexpected(wanted, other),
        }
    }

    /// Emits an event in `/` and returns its ack, skipping other text packets.
    pub(crate) fn call(&mut self, event: &str, argument: &str) -> String {
        self.text(&format!(r#"420["{event}",{argument}]"#));
        loop {
            let packet = self.packet().into_text();
            if packet.starts_with("430[") {
                return packet;
            }
        }
    }

    fn read(&mut self) -> Option<Frame> {
        let frame = match self.frames.read(None) {
            Err(tungstenite::Error::Io(error)) => unless_closed(Err(error))?,
            read => read.expect("a valid frame")?,
        };
        let header = frame.header().clone();
        assert_eq!(header, FrameHeader { opcode: header.opcode, ..FrameHeader::default() }, "not a plain server frame");
        let payload = frame.payload().to_vec();
        Some(match header.opcode {
            OpCode::Data(Data::Text) => Frame::Text(String::from_utf8(payload).expect("UTF-8 in a text frame")),
            OpCode::Data(Data::Binary) => Frame::Binary(payload),
            OpCode::Control(Control::Close) => {
                self.close_reason = String::from_utf8(payload.get(2..).unwrap_or_default().to_vec()).expect("UTF-8");
                Frame::Close(payload.first_chunk().map(|code| u16::from_be_bytes(*code)))
            }
            OpCode::Control(Control::Ping) => Frame::Ping(payload),
            OpCode::Control(Control::Pong) => Frame::Pong(payload),
            other => panic!("a server frame has the opcode {other}"),
        })
    }
}

/// A masked frame (RFC 6455, 5.2); `first` is its first byte: FIN, reserved bits, opcode.
pub(crate) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let (header, mut bytes) = (FrameHeader { mask: Some(MASK), ..FrameHeader::default() }, Vec::new());
    frame::Frame::from_payload(header, payload.to_vec().into()).format(&mut bytes).unwrap();
    bytes[0] = first;
    bytes
}

/// A request for a WebSocket at the Engine.IO path, without the headers whose names are in `without`.
pub(crate) fn upgrade(query: &str, without: &[&str]) -> Vec<u8> {
    let headers = [
        ("Host", "t"),
        ("Connection", "Upgrade"),
        ("Upgrade", "websocket"),
        ("Sec-WebSocket-Version", "13"),
        ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];
    let mut request = format!("GET /socket.io/?{query} HTTP/1.1\r\n");
    for (name, value) in headers.iter().filter(|(name, _)| !without.contains(name)) {
        request += &format!("{name}: {value}\r\n");
    }
    (request + "\r\n").into_bytes()
}

/// Adds header lines to a request, after its `Host`.
pub(crate) fn with_headers(request: &[u8], lines: &str) -> Vec<u8> {
    str::from_utf8(request).unwrap().replacen("Host: t\r\n", &format!("Host: t\r\n{lines}\r\n"), 1).into_bytes()
}

/// A request at the Engine.IO path. `rest` follows the `Host` line verbatim.
pub(crate) fn raw_request(method: &str, query: &str, rest: &str) -> Vec<u8> {
    format!("{method} /socket.io/?{query} HTTP/1.1\r\nHost: t\r\n{rest}").into_bytes()
}

/// A GET at the Engine.IO path.
pub(crate) fn get(query: &str) -> Vec<u8> {
    raw_request("GET", query, "\r\n")
}

/// A POST at the Engine.IO path.
pub(crate) fn post(query: &str, body: &[u8]) -> Vec<u8> {
    [&raw_request("POST", query, &format!("Content-Length: {}\r\n\r\n", body.len()))[..], body].concat()
}

/// Opens a polling session and returns the query string for its requests.
pub(crate) fn polling(to: SocketAddr) -> String {
    let response = exchange(to, &get("EIO=4&transport=polling")).expect("an open packet");
    assert_eq!(response.status, 200, "{response:?}");
    format!("EIO=4&transport=polling&sid={}", sid_of(&response.body))
}

/// The `sid` of an open packet or of a CONNECT.
pub(crate) fn sid_of(open: &str) -> String {
    let after = open.split("\"sid\":\"").nth(1).expect("a packet with a sid");
    after.split('"').next().unwrap().to_owned()
}
