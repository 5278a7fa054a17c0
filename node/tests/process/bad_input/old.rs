//! Bad input from Socket.IO 1 and 2 clients: Engine.IO v3 violations, and JSONP polling.

use super::{
    http::{BAD_VERSION, Expected, FORBIDDEN, OK, UNKNOWN_SID, compare},
    node::Node,
    row::{Outcome, Row, unexpected},
    wire::{Frame, WebSocket, exchange, frame, get, polling, post, raw_request, sid_of},
};

const POLLING: &str = "EIO=3&transport=polling";
const WEBSOCKET: &str = "EIO=3&transport=websocket";
const PACKETS_MAX: usize = 4_096;

pub(crate) fn rows() -> Vec<Row> {
    [bodies(), frames(), versions(), scripts()].concat()
}

/// Opens a polling session and returns its id.
fn open(node: &Node) -> String {
    sid_of(&exchange(node.clients, &get(POLLING)).expect("an open packet").body)
}

/// A case with an invalid body, which must close the session.
fn body(name: &str, body: impl Into<Vec<u8>>) -> Row {
    let body = body.into();
    Row::new(&format!("old polling: {name}"), move |node| {
        let query = format!("{POLLING}&sid={}", open(node));
        Expected::Status(&[200, 400]).check(node.clients, &post(&query, &body))?;
        let next = exchange(node.clients, &get(&query));
        // After a Socket.IO error, one more poll receives the close packet.
        match next.filter(|next| next.status != 200 || next.body != "1:1") {
            Some(next) => compare(UNKNOWN_SID, Some(&next)),
            None => UNKNOWN_SID.check(node.clients, &get(&query)),
        }
    })
}

fn bodies() -> Vec<Row> {
    vec![
        body("an empty body", ""),
        body("an Engine.IO v4 body", "4a\u{1e}4b"),
        body("a length without a packet", "5:"),
        body("a packet without a length", "40"),
        body("a length that is too long", "9999999999:40"),
        body("a length of more digits than there are bytes", "1".repeat(100_000)),
        body("half of a character", "2:4\u{1f426}"),
        body("no UTF-8", b"3:4\xff\xfe".to_vec()),
        body("an unknown packet type", "1:9"),
        body("bytes of another packet type", b"\x01\x01\xff\x02".to_vec()),
        body("bytes that end in a length", b"\x00\x01\x02\x03".to_vec()),
        body("bytes that end in a packet", b"\x00\x09\xff40".to_vec()),
        body("a length in bytes that has no end", vec![1; 100_000]),
        body("a form without a packet", "d=&x=1"),
        body("a form with nonsense", "d=%zz%ff"),
        body("more packets than a payload may have", "1:2".repeat(PACKETS_MAX + 1)),
        body("more empty packets than a payload may have", "0:".repeat(PACKETS_MAX + 1)),
        body("a namespace that is joined already", "2:40"),
        body("an event of a namespace that is not joined", "14:42/admin,[\"a\"]"),
        Row::new("old polling: an unsolicited pong changes nothing", |node| {
            let query = format!("{POLLING}&sid={}", open(node));
            OK.check(node.clients, &post(&query, b"1:3"))?;
            OK.check(node.clients, &post(&query, b"1:2"))?;
            Expected::Text(200, "1:3").check(node.clients, &get(&query))
        }),
    ]
}

/// A case with a frame that must close the WebSocket.
fn fatal(name: &str, bytes: Vec<u8>) -> Row {
    Row::new(&format!("old websocket: {name}"), move |node| {
        let mut socket = connected(node)?;
        socket.raw(&bytes);
        match socket.next() {
            Frame::Close(Some(1002)) => Ok(()),
            other => unexpected("1002", other),
        }
    })
}

fn connected(node: &Node) -> Result<WebSocket, String> {
    let mut socket =
        WebSocket::open(node.clients, WEBSOCKET).or_else(|response| unexpected("a WebSocket", response))?;
    match (socket.next(), socket.next()) {
        (Frame::Text(open), Frame::Text(connect)) if open.starts_with("0{") && connect == "40" => Ok(socket),
        other => unexpected("an open packet and a CONNECT", other),
    }
}

fn frames() -> Vec<Row> {
    vec![
        fatal("bytes without a type", frame(0x82, b"")),
        fatal("bytes of an unknown type", frame(0x82, b"\x07abc")),
        fatal("an attachment without a header", frame(0x82, b"\x04abc")),
        fatal("base64 of an unknown type", frame(0x81, b"b5AAAA")),
        fatal("invalid base64", frame(0x81, b"b4!")),
        fatal("a binary event without attachments", frame(0x81, br#"450-["a"]"#)),
        Row::new("old websocket: ten thousand pings get as many pongs", |node| {
            let mut socket = connected(node)?;
            socket.raw(&frame(0x81, b"2").repeat(10_000));
            let answered = (0..10_000).all(|_| socket.next() == Frame::Text("3".to_owned()));
            if answered { Ok(()) } else { unexpected("a pong for each ping", "something else") }
        }),
    ]
}

fn versions() -> Vec<Row> {
    vec![
        Row::new("old: an unsupported version", |node| {
            BAD_VERSION.check(node.clients, &get("EIO=2&transport=polling"))
        }),
        Row::new("old: a session of one revision and a request of the other", |node| {
            let old = open(node);
            let new = polling(node.clients).replace("EIO=4", "EIO=3");
            BAD_VERSION.check(node.clients, &get(&format!("EIO=4&transport=polling&sid={old}")))?;
            BAD_VERSION.check(node.clients, &get(&new))?;
            let upgrade = |query: String| WebSocket::open(node.clients, &query).map(|_| ());
            match upgrade(format!("EIO=4&transport=websocket&sid={old}")) {
                Err(Some(response)) if response.status == 400 => {}
                other => return unexpected("a refusal", other),
            }
            upgrade(format!("transport=websocket&sid={old}"))
                .or_else(|response| unexpected("the oldest version", response))
        }),
    ]
}

/// Sends a JSONP poll with these extra headers, such as `Referer`, and checks the response.
fn script(node: &Node, query: &str, headers: &str, expected: Expected) -> Outcome {
    expected.check(node.clients, &raw_request("GET", query, &format!("{headers}\r\n")))
}

fn scripts() -> Vec<Row> {
    const JSONP: &str = "EIO=3&transport=polling&j=0";
    const CALL: Expected = Expected::Text(200, "___eio[0](\"");
    vec![
        Row::new("old: a script for a page of another site", |node| {
            for headers in ["", "Referer: https://evil.example/\r\n", "Referer: nonsense\r\n", "Referer: null\r\n"] {
                script(node, JSONP, headers, FORBIDDEN)?;
            }
            script(node, JSONP, "Referer: https://chat.example.com.evil.example/\r\n", FORBIDDEN)
        }),
        Row::new("old: a script for a page that may have it", |node| {
            script(node, JSONP, "Referer: https://chat.example.com/app?x#y\r\n", CALL)?;
            script(node, JSONP, "Referer: http://t/\r\n", CALL)
        }),
        Row::new("old: a poll by script tag of another site's page", |node| {
            let query = format!("{JSONP}&sid={}", open(node));
            script(node, &query, "Referer: https://evil.example/\r\n", FORBIDDEN)
        }),
        Row::new("old: a callback that is a program", |node| {
            let query = "EIO=3&transport=polling&j=0](alert(1))//";
            script(node, query, "Referer: http://t/\r\n", Expected::Text(200, "___eio[01](\""))
        }),
        Row::new("old: JSONP is ignored for a v4 client", |node| {
            script(node, "EIO=4&transport=polling&j=0", "", Expected::Text(200, "0{\"sid\""))
        }),
    ]
}
