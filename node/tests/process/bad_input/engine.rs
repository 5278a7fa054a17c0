//! Bad input on Engine.IO polling sessions: invalid bodies, overlapping requests, aborted requests and invalid
//! upgrades.

use super::{
    http::{BAD_REQUEST, Expected, OK, UNKNOWN_SID, compare, session_works},
    row::{Outcome, Row, unexpected},
    wire::{Connection, Frame, Response, WebSocket, exchange, get, polling, post, raw_request},
};

const MAX_PAYLOAD: usize = 1_000_000;
const PACKETS_MAX: usize = 4_096;
/// How long to wait for a poll to reach its session, which the client cannot observe. The case is retried if that took
/// longer.
const SOON: std::time::Duration = std::time::Duration::from_millis(200);
const TRIES: usize = 3;

pub(crate) fn rows() -> Vec<Row> {
    [bodies(), too_large(), overlapping(), upgrades()].concat()
}

/// A case with a body that Engine.IO cannot decode. The POST may get 200 or 400, and the session must be closed.
fn body(name: &str, body: impl Into<Vec<u8>>) -> Row {
    let body = body.into();
    Row::new(&format!("polling: {name}"), move |node| {
        let query = polling(node.clients);
        Expected::Status(&[200, 400]).check(node.clients, &post(&query, &body))?;
        UNKNOWN_SID.check(node.clients, &get(&query))
    })
}

/// A case with a body that violates the protocol. The server closes the session, and may send a close packet to one
/// more poll.
fn violation(name: &str, body: impl Into<Vec<u8>>) -> Row {
    let body = body.into();
    Row::new(&format!("polling: {name}"), move |node| {
        let query = polling(node.clients);
        Expected::Status(&[200, 400]).check(node.clients, &post(&query, &body))?;
        match exchange(node.clients, &get(&query)) {
            Some(response) if response.status == 200 && response.body.ends_with('1') => {
                UNKNOWN_SID.check(node.clients, &get(&query))
            }
            gone => compare(UNKNOWN_SID, gone.as_ref()),
        }
    })
}

fn bodies() -> Vec<Row> {
    vec![
        body("an empty body", ""),
        body("an unknown packet type", "9"),
        body("a word", "hello"),
        body("nothing between two packets", "4a\u{1e}\u{1e}4b"),
        body("nothing after the last separator", "4a\u{1e}"),
        body("invalid base64", "b!!!!"),
        body("base64 cut short", "bAAAAA"),
        violation("no UTF-8", vec![b'4', 0xff, 0xfe]),
        violation("a ping from a client", "2"),
        violation("a Socket.IO packet of an unknown type", "49"),
        violation("an event in a namespace that was not joined", r#"42["x"]"#),
        body("more packets than a payload may have", ["3"; PACKETS_MAX + 1].join("\u{1e}")),
        Row::new("polling: a body of octets", |node| {
            let query = polling(node.clients);
            let rest = "Content-Type: application/octet-stream\r\nContent-Length: 2\r\n\r\n4a";
            Expected::Empty(400).check(node.clients, &raw_request("POST", &query, rest))
        }),
        Row::new("polling: a chunk size that is no number", |node| {
            let query = polling(node.clients);
            let request = raw_request("POST", &query, "Transfer-Encoding: chunked\r\n\r\nZZ\r\n4a\r\n");
            Expected::Refusal(&[400]).check(node.clients, &request)
        }),
        Row::new("polling: a body that breaks off", |node| {
            let query = polling(node.clients);
            Connection::open(node.clients).send(&raw_request("POST", &query, "Content-Length: 100\r\n\r\n4a"));
            Ok(())
        }),
    ]
}

/// A case with a request whose body exceeds the size limit. It must be refused with 413, and the session must stay
/// open.
fn refused_by_size(name: &str, request: impl Fn(&str) -> Vec<u8> + Send + Sync + 'static) -> Row {
    Row::new(&format!("polling: {name}"), move |node| {
        let query = polling(node.clients);
        Expected::Empty(413).check(node.clients, &request(&query))?;
        session_works(node.clients, &query)
    })
}

fn too_large() -> Vec<Row> {
    vec![
        refused_by_size("a body of one byte too many", |query| post(query, &vec![b'4'; MAX_PAYLOAD + 1])),
        refused_by_size("a length of 10 GB and no body", |query| {
            raw_request("POST", query, "Content-Length: 10000000000\r\n\r\n")
        }),
        refused_by_size("chunks without an end", |query| {
            let chunk = format!("10000\r\n{}\r\n", "4".repeat(0x10000));
            raw_request("POST", query, &format!("Transfer-Encoding: chunked\r\n\r\n{}", chunk.repeat(20)))
        }),
    ]
}

fn overlapping() -> Vec<Row> {
    vec![
        Row::new("polling: a second GET while one is open", |node| {
            let query = polling(node.clients);
            // Two connections are not ordered. The poll that arrives second is refused, and the other receives the
            // close packet.
            let mut both = [Connection::open(node.clients), Connection::open(node.clients)];
            both.iter_mut().for_each(|connection| connection.send(&get(&query)));
            let [first, second] = both.map(|mut connection| connection.response());
            let refused = |response: &Option<Response>| compare(Expected::Empty(400), response.as_ref()).is_ok();
            let ended = |poll: &Option<Response>| poll.as_ref().is_some_and(|it| it.status == 200 && it.body == "1");
            if !(refused(&first) && ended(&second) || ended(&first) && refused(&second)) {
                return unexpected("one refused and one ended", (first, second));
            }
            UNKNOWN_SID.check(node.clients, &get(&query))
        }),
        Row::new("polling: a second POST while one is open", |node| {
            let query = polling(node.clients);
            let mut first = Connection::open(node.clients);
            // The POST is in progress once the node replies with `100 Continue`.
            first.send(&raw_request("POST", &query, "Content-Length: 100\r\nExpect: 100-continue\r\n\r\n"));
            compare(Expected::Empty(100), first.response().as_ref())?;
            Expected::Empty(400).check(node.clients, &post(&query, b"3"))?;
            UNKNOWN_SID.check(node.clients, &get(&query))
        }),
        Row::new("polling: an aborted poll ends the session", |node| {
            for _ in 0..TRIES {
                let query = polling(node.clients);
                let mut poll = Connection::open(node.clients);
                poll.send(&get(&query));
                std::thread::sleep(SOON);
                drop(poll);
                // Until the node notices the abort, a new poll may be refused as an overlapping one.
                let mut polls = (0..TRIES).filter_map(|_| exchange(node.clients, &get(&query)));
                let last = polls.find(|response| compare(Expected::Empty(400), Some(response)).is_err());
                // A ping means that the aborted poll never reached the session, so try again.
                if last.as_ref().is_none_or(|response| response.body != "2") {
                    return compare(UNKNOWN_SID, last.as_ref());
                }
            }
            unexpected("a closed session", "an open session in every attempt")
        }),
        Row::new("polling: requests after the client closed", |node| {
            let query = polling(node.clients);
            OK.check(node.clients, &post(&query, b"1"))?;
            UNKNOWN_SID.check(node.clients, &get(&query))?;
            UNKNOWN_SID.check(node.clients, &post(&query, b"3"))
        }),
    ]
}

fn upgrades() -> Vec<Row> {
    vec![
        Row::new("upgrade: something else than a probe", |node| {
            let query = polling(node.clients);
            let mut socket = candidate(node.clients, &query)?;
            socket.text("4hello");
            closed(&mut socket)?;
            session_works(node.clients, &query)
        }),
        Row::new("upgrade: a second candidate while one is probing", |node| {
            let query = polling(node.clients);
            let mut first = candidate(node.clients, &query)?;
            first.text("2probe");
            if first.next() != Frame::Text("3probe".to_owned()) {
                return unexpected("3probe", "something else");
            }
            let mut second = candidate(node.clients, &query)?;
            closed(&mut second)?;
            first.text("5");
            first.text("40");
            first.expect_text("the session goes on by its first candidate", |connect| connect.starts_with("40{"))
        }),
        Row::new("upgrade: polling with the sid of a WebSocket session", |node| {
            let (_socket, sid) = WebSocket::session(node.clients);
            let query = format!("EIO=4&transport=polling&sid={sid}");
            BAD_REQUEST.check(node.clients, &get(&query))?;
            BAD_REQUEST.check(node.clients, &post(&query, b"3"))
        }),
        Row::new("upgrade: a second WebSocket for a WebSocket session", |node| {
            let (mut socket, sid) = WebSocket::session(node.clients);
            let mut second = candidate(node.clients, &format!("EIO=4&transport=polling&sid={sid}"))?;
            closed(&mut second)?;
            socket.text("40");
            socket.expect_text("the session lives on", |connect| connect.starts_with("40{"))
        }),
    ]
}

fn candidate(clients: std::net::SocketAddr, query: &str) -> Result<WebSocket, String> {
    let query = query.replace("transport=polling", "transport=websocket");
    WebSocket::open(clients, &query).or_else(|response| unexpected("101", response))
}

fn closed(socket: &mut WebSocket) -> Outcome {
    match socket.next() {
        Frame::Close(_) | Frame::End => Ok(()),
        other => unexpected("that WebSocket closed", other),
    }
}
