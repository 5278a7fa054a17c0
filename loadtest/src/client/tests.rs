//! Feeds clients scripted server bytes, split at various positions.

use std::rc::Rc;

use super::*;

const UPGRADE: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n";
const OPEN: &str = r#"0{"sid":"abc","upgrades":[],"pingInterval":300,"pingTimeout":200,"maxPayload":1000000}"#;

fn endpoint() -> Rc<Endpoint> {
    Rc::new(Endpoint::plain("127.0.0.1:1".parse().unwrap()))
}

fn member(transport: Transport, namespace: &str) -> Client {
    let options = JoinOptions { room: "r", history: 0, presence: false };
    Client::new(transport, &endpoint(), Rc::new(Script::member(&Dialect::Room, namespace, &options)), None)
}

/// A server's text frame.
fn frame(packet: &str) -> Vec<u8> {
    let mut frame = Vec::new();
    protocol::engine::frame::put_text(&mut frame, &[packet.as_bytes()]);
    frame
}

fn response(body: &str) -> Vec<u8> {
    format!("HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// Feeds bytes in pieces of `size` and returns a readable log of the events.
fn feed(client: &mut Client, channel: Channel, bytes: &[u8], size: usize) -> Result<Vec<String>, ClientError> {
    let mut log = Vec::new();
    for piece in bytes.chunks(size) {
        client.handle_bytes(channel, piece, &mut |event| {
            log.push(match event {
                Event::Connected { recovered: false } => "connected".to_owned(),
                Event::Connected { recovered: true } => "recovered".to_owned(),
                Event::Joined { history } => format!("joined with {history}"),
                Event::Message(packet) => String::from_utf8_lossy(packet).into_owned(),
                Event::Ack { id, body } => format!("answer {id} {}", String::from_utf8_lossy(body)),
            });
        })?;
    }
    Ok(log)
}

/// The packets of the masked frames that a client wrote.
fn written(out: &mut Vec<u8>) -> Vec<String> {
    let bytes = std::mem::take(out);
    let mut packets = Vec::new();
    let mut rest = bytes.as_slice();
    while let [_, length, a, b, c, d, ..] = rest {
        let (mask, length) = ([*a, *b, *c, *d], usize::from(length & 0x7f));
        assert!(length < 126, "tests write short packets");
        let payload = rest[6..6 + length].iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
        packets.push(String::from_utf8(payload).unwrap());
        rest = &rest[6 + length..];
    }
    packets
}

#[test]
fn a_member_joins_and_receives_however_the_bytes_are_split() {
    let long = format!("42[\"m\",\"{}\"]", "x".repeat(70_000));
    let packets =
        [OPEN, r#"40{"sid":"s"}"#, r#"430[{"ok":true,"epoch":"e","offset":4}]"#, "2", "42[\"m\",\"a\"]", &long];
    let frames: Vec<u8> = packets.iter().flat_map(|packet| frame(packet)).collect();
    let bytes = [UPGRADE, &frames].concat();
    let expected = ["connected", "joined with 0", "42[\"m\",\"a\"]", &long];
    for size in [1, 2, 3, 7, 50, 1000, bytes.len()] {
        let mut client = member(Transport::WebSocket, "/");
        client.output(Channel::Main).clear();
        assert_eq!(feed(&mut client, Channel::Main, &bytes, size).unwrap(), expected, "in pieces of {size}");
        assert_eq!(written(client.output(Channel::Main)), ["40", r#"420["room:join",{"room":"r"}]"#, "3"]);
    }
}

#[test]
fn packets_carry_the_namespace_prefix() {
    let mut client = member(Transport::WebSocket, "/chat");
    client.output(Channel::Main).clear();
    let packets =
        [OPEN, r#"40/chat,{"sid":"s"}"#, r#"43/chat,0[{"ok":true}]"#, "42/chat,[\"m\",\"a\"]", "43/chat,17[{}]"];
    let frames: Vec<u8> = packets.iter().flat_map(|packet| frame(packet)).collect();
    let log = feed(&mut client, Channel::Main, &[UPGRADE, &frames].concat(), 10).unwrap();
    assert_eq!(log, ["connected", "joined with 0", "42/chat,[\"m\",\"a\"]", "answer 17 [{}]"]);
    assert_eq!(written(client.output(Channel::Main)), ["40/chat,", r#"42/chat,0["room:join",{"room":"r"}]"#]);
}

#[test]
fn a_join_is_resent_only_while_unacked() {
    let mut client = member(Transport::WebSocket, "/");
    assert!(!client.resend_join());
    let connected = [UPGRADE, &frame(OPEN), &frame("40{}")].concat();
    feed(&mut client, Channel::Main, &connected, 1000).unwrap();
    assert!(client.resend_join());
    feed(&mut client, Channel::Main, &frame(r#"430[{"ok":true}]"#), 1000).unwrap();
    assert!(!client.resend_join());
}

#[test]
fn a_refusal_ends_the_client_with_the_reason() {
    let after_open = |packets: &[&str]| {
        let frames: Vec<u8> = packets.iter().flat_map(|packet| frame(packet)).collect();
        let mut client = member(Transport::WebSocket, "/");
        feed(&mut client, Channel::Main, &[UPGRADE, &frame(OPEN), &frames].concat(), 1000).unwrap_err().to_string()
    };
    assert_eq!(after_open(&["40{}", r#"430[{"ok":false,"code":"forbidden"}]"#]), "refused: forbidden");
    assert_eq!(after_open(&[r#"44{"message":"no"}"#]), r#"refused: {"message":"no"}"#);
    assert_eq!(after_open(&["40{}", "41"]), "closed by the server");
    assert_eq!(after_open(&["1"]), "closed by the server");
    assert_eq!(after_open(&["9"]), "bad packet from the server");
    assert_eq!(after_open(&["43[]"]), "bad packet from the server");
    assert_eq!(after_open(&["43/chat"]), "bad packet from the server");
}

#[test]
fn a_failed_upgrade_ends_the_client_with_the_http_status() {
    let mut client = member(Transport::WebSocket, "/");
    let refused = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n";
    let error = feed(&mut client, Channel::Main, refused, 1000).unwrap_err();
    assert_eq!(error.to_string(), "http: HTTP/1.1 503 Service Unavailable");
    let mut client = member(Transport::WebSocket, "/");
    assert!(feed(&mut client, Channel::Main, &vec![b'x'; HTTP_HEAD_MAX + 1], 1000).is_err());
}

#[test]
fn a_broken_frame_ends_the_client() {
    let mut client = member(Transport::WebSocket, "/");
    feed(&mut client, Channel::Main, UPGRADE, 1000).unwrap();
    assert!(matches!(feed(&mut client, Channel::Main, &[0xff, 0xff], 1000), Err(ClientError::Frame(_))));
}

#[test]
fn a_polling_member_waits_on_one_connection_and_posts_on_the_other() {
    let text = |client: &mut Client, channel| String::from_utf8(std::mem::take(client.output(channel))).unwrap();
    let mut client = member(Transport::Polling, "/");
    assert!(text(&mut client, Channel::Main).starts_with("GET /socket.io/?EIO=4&transport=polling HTTP/1.1\r\n"));

    assert!(feed(&mut client, Channel::Main, &response(OPEN), 5).unwrap().is_empty());
    assert!(text(&mut client, Channel::Main).starts_with("GET /socket.io/?EIO=4&transport=polling&sid=abc "));
    let post = text(&mut client, Channel::Post);
    assert!(
        post.starts_with("POST /socket.io/?EIO=4&transport=polling&sid=abc ") && post.ends_with("\r\n\r\n40"),
        "{post}"
    );

    // Two packets queued during a POST are sent together in the next one.
    let log = feed(&mut client, Channel::Main, &response("40{\"sid\":\"s\"}\u{1e}2"), 7).unwrap();
    assert_eq!(log, ["connected"]);
    assert_eq!(text(&mut client, Channel::Post), "");
    feed(&mut client, Channel::Post, &response("ok"), 3).unwrap();
    let post = text(&mut client, Channel::Post);
    assert!(post.ends_with("420[\"room:join\",{\"room\":\"r\"}]\u{1e}3"), "{post}");

    let body =
        "430[{\"ok\":true}]\u{1e}451-[\"m\",{\"_placeholder\":true,\"num\":0}]\u{1e}baGVsbG8=\u{1e}42[\"m\",\"b\"]";
    let log = feed(&mut client, Channel::Main, &response(body), 11).unwrap();
    assert_eq!(log, ["joined with 0", "hello", "42[\"m\",\"b\"]"]);
}

#[test]
fn a_polling_client_survives_the_end_of_an_idle_post_connection_and_of_nothing_else() {
    let mut client = member(Transport::Polling, "/");
    feed(&mut client, Channel::Main, &response(OPEN), 1000).unwrap();
    assert!(client.handle_end(Channel::Post).is_err(), "a POST is in flight");
    feed(&mut client, Channel::Post, &response("ok"), 1000).unwrap();
    assert!(client.handle_end(Channel::Post).is_ok());
    assert!(client.handle_end(Channel::Main).is_err());
    assert!(member(Transport::WebSocket, "/").handle_end(Channel::Main).is_err());
}

#[test]
fn a_polling_client_continues_on_a_new_connection_after_a_response_that_closes_it() {
    let closing = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{OPEN}", OPEN.len());
    let mut client = member(Transport::Polling, "/");
    feed(&mut client, Channel::Main, closing.as_bytes(), 1000).unwrap();
    assert!(client.take_close(Channel::Main) && !client.take_close(Channel::Main));
    assert!(!client.output(Channel::Main).is_empty());
}

#[test]
fn a_compressed_message_is_received_however_the_bytes_are_split() {
    let upgrade = b"HTTP/1.1 101 Switching Protocols\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\r\n";
    let hello = [0xc2, 0x07, 0xf2, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00];
    let bytes = [&upgrade[..], &hello, &frame("42[]"), &hello].concat();
    for size in [1, 2, 5, bytes.len()] {
        let log = feed(&mut member(Transport::WebSocket, "/"), Channel::Main, &bytes, size).unwrap();
        assert_eq!(log, ["Hello", "42[]", "Hello"], "in pieces of {size}");
    }
    let unnegotiated = feed(&mut member(Transport::WebSocket, "/"), Channel::Main, &[UPGRADE, &hello].concat(), 99);
    assert!(matches!(unnegotiated, Err(ClientError::Frame(_))));
}

#[test]
fn an_invalid_polling_response_ends_the_client() {
    for reply in [
        "HTTP/1.1 400 Bad Request\r\nContent-Length: 2\r\n\r\n{}",
        "HTTP/1.1 200 OK\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n0nope",
    ] {
        let mut client = member(Transport::Polling, "/");
        assert!(feed(&mut client, Channel::Main, reply.as_bytes(), 1000).is_err(), "{reply}");
    }
}

#[test]
fn an_upgrading_member_switches_to_websocket_after_the_probe() {
    let text = |client: &mut Client, channel| String::from_utf8(std::mem::take(client.output(channel))).unwrap();
    let mut client = member(Transport::Upgrade, "/");
    assert!(text(&mut client, Channel::Main).contains("transport=polling HTTP"));
    feed(&mut client, Channel::Main, &response(OPEN), 1000).unwrap();
    assert!(text(&mut client, Channel::Upgrade).contains("transport=websocket&sid=abc HTTP"));
    assert!(text(&mut client, Channel::Main).contains("&sid=abc "));
    assert!(text(&mut client, Channel::Post).ends_with("\r\n\r\n40"));

    feed(&mut client, Channel::Upgrade, UPGRADE, 7).unwrap();
    assert_eq!(written(client.output(Channel::Upgrade)), ["2probe"]);
    feed(&mut client, Channel::Upgrade, &frame("3probe"), 1000).unwrap();
    assert!(text(&mut client, Channel::Upgrade).is_empty(), "a GET and a POST are in flight");

    // Polling is paused, so the join is buffered for the WebSocket.
    let log = feed(&mut client, Channel::Main, &response("40{\"sid\":\"s\"}"), 1000).unwrap();
    assert_eq!((log.len(), client.take_close(Channel::Main)), (1, false));
    feed(&mut client, Channel::Post, &response("ok"), 1000).unwrap();
    assert_eq!(written(client.output(Channel::Upgrade)), ["5", "420[\"room:join\",{\"room\":\"r\"}]"]);
    assert_eq!((text(&mut client, Channel::Main), text(&mut client, Channel::Post)), (String::new(), String::new()));
    assert!(client.take_close(Channel::Main) && client.take_close(Channel::Post));
    assert!(client.handle_end(Channel::Main).is_ok() && client.handle_end(Channel::Upgrade).is_err());

    let packets = [frame("430[{\"ok\":true}]"), frame("42[\"m\",\"a\"]")].concat();
    assert_eq!(feed(&mut client, Channel::Upgrade, &packets, 5).unwrap(), ["joined with 0", "42[\"m\",\"a\"]"]);
}

#[test]
fn a_reconnecting_client_sends_pid_and_offset_and_rejoins_only_if_not_recovered() {
    let options = JoinOptions { room: "r", history: 0, presence: false };
    let script = Rc::new(Script::member(&Dialect::Room, "/", &options).with_auth(r#"{"recovery":true}"#));
    let connect = |recovery, reply: &str| {
        let mut client = Client::new(Transport::WebSocket, &endpoint(), Rc::clone(&script), recovery);
        client.output(Channel::Main).clear();
        let bytes = [UPGRADE, &frame(OPEN), &frame(reply)].concat();
        let log = feed(&mut client, Channel::Main, &bytes, 1000).unwrap();
        let packets = written(client.output(Channel::Main));
        (client, log, packets)
    };
    let (mut first, _, packets) = connect(None, r#"40{"sid":"s","pid":"p1"}"#);
    assert_eq!(packets, [r#"40{"recovery":true}"#, r#"420["room:join",{"room":"r"}]"#]);
    let packets = [frame(r#"430[{"ok":true}]"#), frame(r#"42["m","a","t1"]"#), frame(r#"42["m","b","t2"]"#)].concat();
    feed(&mut first, Channel::Main, &packets, 1000).unwrap();
    let recovery = first.take_recovery();

    let (_, log, packets) = connect(recovery.clone(), r#"40{"sid":"s","pid":"p1"}"#);
    assert_eq!(packets, [r#"40{"recovery":true,"pid":"p1","offset":"t2"}"#]);
    assert_eq!(log, ["recovered"]);
    let (mut other, log, packets) = connect(recovery, r#"40{"sid":"s","pid":"p2"}"#);
    assert_eq!((log.as_slice(), packets.len()), (&["connected".to_owned()][..], 2), "a new session joins again");
    assert_ne!(other.take_recovery(), None);
    let (mut third, ..) = connect(None, r#"40{"sid":"s"}"#);
    assert_eq!(third.take_recovery(), None, "this server does not offer recovery");
}

#[test]
fn a_nats_member_subscribes_and_receives_however_the_bytes_are_split() {
    let options = JoinOptions { room: "r", history: 0, presence: false };
    let script = Rc::new(Script::member(&Dialect::Nats, "/", &options));
    let bytes =
        b"INFO {\"version\":\"2.9\"} \r\nPONG\r\nPING\r\nPONG\r\nMSG r 1 5\r\na\r\nb!\r\nINFO {}\r\nMSG r 1 0\r\n\r\n";
    for size in [1, 2, 7, bytes.len()] {
        let mut client = Client::new(Transport::WebSocket, &endpoint(), Rc::clone(&script), None);
        assert!(client.output(Channel::Main).is_empty(), "the server sends first");
        assert_eq!(
            feed(&mut client, Channel::Main, bytes, size).unwrap(),
            ["connected", "joined with 0", "a\r\nb!", ""]
        );
        let sent = b"CONNECT {\"verbose\":false}\r\nPING\r\nSUB r 1\r\nPING\r\nPONG\r\n";
        assert_eq!(client.output(Channel::Main), sent, "in pieces of {size}");
    }
    for bad in
        ["-ERR 'Parser Error'\r\n", "MSG r 1 many\r\n", "MSG r 1 99999999999\r\n", "HTTP/1.1 400 Bad Request\r\n"]
    {
        let mut client = Client::new(Transport::WebSocket, &endpoint(), Rc::clone(&script), None);
        assert!(feed(&mut client, Channel::Main, bad.as_bytes(), 100).is_err(), "{bad}");
    }
}
