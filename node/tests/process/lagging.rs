//! Tests of slow consumers (laggards) in a room with fast readers, against a real node process and with every parser.
//!
//! - Other members never wait for a laggard.
//! - A laggard that resumes reading receives every message in order.
//! - A member that never reads is disconnected and counted.
//! - A volatile emit from the handler is dropped only for clients that have unsent data.

use crate::support::{
    metric,
    node::Node,
    until,
    wire::{FRESH_WEBSOCKET, Frame, WebSocket, exchange, frame, get, polling, post},
};
use protocol::{
    engine::Message,
    socketio::{Args, Decoder, DecoderLimits, Packet, Parser},
};

/// Enough messages to fill the kernel buffers of a loopback connection, but not a large send queue.
const MESSAGES: usize = 400;
const BYTES: usize = 16 * 1024;
const LIMITS: DecoderLimits = DecoderLimits { attachments: 0, bytes: 1 << 20, name_bytes: 256, json_depth: 16 };

/// Enables Socket.IO 1 and 2 clients, so that their parser is tested too.
const ALLOW_EIO3: (&str, &str) = ("STARLING_SOCKETIO__ALLOW_EIO3", "true");

/// A client in `/` that uses one of the parsers.
struct Client {
    socket: WebSocket,
    parser: Parser,
    decoder: Decoder,
}

impl Client {
    fn connect(node: &Node, parser: Parser) -> Client {
        let old = parser == Parser::Old;
        let query = if old { "EIO=3&transport=websocket" } else { FRESH_WEBSOCKET };
        let mut socket = WebSocket::open(node.clients, query).unwrap_or_else(|response| panic!("{response:?}"));
        assert!(matches!(socket.next(), Frame::Text(open) if open.starts_with("0{")));
        let mut client = Client { socket, parser, decoder: Decoder::for_parser(parser, LIMITS) };
        if !old {
            client.send(&Packet::Connect { nsp: "/".into(), auth: None });
        }
        let connected = client.receive();
        assert!(matches!(&connected, Some(Packet::Connect { auth, .. }) if auth.is_none() == old), "{connected:?}");
        client
    }

    fn join(node: &Node, parser: Parser) -> Client {
        let mut client = Client::connect(node, parser);
        client.call(r#"["room:join",{"room":"r"}]"#.to_owned());
        client
    }

    fn publish(&mut self, n: usize) {
        let filler = "x".repeat(BYTES);
        self.call(format!(r#"["room:publish",{{"room":"r","event":"e","args":[{n},"{filler}"]}}]"#));
    }

    /// Emits the event `how`, which makes the `verbs` example echo `n` and the filler.
    fn request_echo(&mut self, how: &str, n: usize, filler: &str) {
        let args = Args::text(format!(r#"["{how}",{n},"{filler}"]"#));
        self.send(&Packet::Event { nsp: "/".into(), id: None, args });
    }

    /// Reads the next event that the `verbs` example echoed, and returns its number.
    fn expect_echo(&mut self) -> usize {
        loop {
            let Some(Packet::Event { args, .. }) = self.receive() else { panic!("expected an echo event") };
            // Skip other events, such as the example's `hello`.
            if let Some(sent) = args.json.strip_prefix(r#"["back","#) {
                return sent[..sent.find(',').unwrap()].parse().unwrap();
            }
        }
    }

    /// Emits an event and expects an ack with `ok`.
    fn call(&mut self, args: String) {
        self.send(&Packet::Event { nsp: "/".into(), id: Some(0), args: Args::text(args) });
        let Some(Packet::Ack { args, .. }) = self.receive() else { panic!("no ack") };
        assert!(args.json.contains("\"ok\":true"), "{}", args.json);
    }

    fn expect_event(&mut self, n: usize) {
        let Some(Packet::Event { args, .. }) = self.receive() else { panic!("no message {n}") };
        let json = args.json;
        assert!(json.starts_with(&format!(r#"["e",{n},"#)), "wanted {n}, saw {}", &json[..40.min(json.len())]);
    }

    fn send(&mut self, packet: &Packet) {
        for message in packet.encode_as(self.parser).messages() {
            match message {
                Message::Text(text) => self.socket.text(&format!("4{text}")),
                Message::Binary(data) => self.socket.raw(&frame(0x82, &data)),
            }
        }
    }

    /// The next packet; none if the connection ends.
    fn receive(&mut self) -> Option<Packet> {
        let message = match self.socket.packet() {
            Frame::Text(text) => Message::Text(text.strip_prefix('4').expect("no message").into()),
            Frame::Binary(data) => Message::Binary(data.into()),
            _ => return None,
        };
        self.decoder.decode(message).expect("no packet")
    }
}

/// Joins one member for each parser.
fn members(node: &Node) -> Vec<Client> {
    Parser::ALL.into_iter().map(|parser| Client::join(node, parser)).collect()
}

#[test]
fn a_laggard_misses_nothing_and_delays_no_other_member() {
    let node = Node::start_with(&[ALLOW_EIO3, ("STARLING_LIMITS__QUEUE_BYTES", "64MiB")]);
    let mut publisher = Client::connect(&node, Parser::Json);
    let (mut readers, mut laggards) = (members(&node), members(&node));
    for n in 0..MESSAGES {
        publisher.publish(n);
        readers.iter_mut().for_each(|reader| reader.expect_event(n));
    }
    assert_eq!(
        metric(&node, "starling_lagging_members"),
        3.0,
        "not all three members lagged, so a parser was not tested"
    );
    for laggard in &mut laggards {
        (0..MESSAGES).for_each(|n| laggard.expect_event(n));
    }
    publisher.publish(MESSAGES);
    laggards.iter_mut().chain(&mut readers).for_each(|member| member.expect_event(MESSAGES));
    assert_eq!(metric(&node, "starling_lagging_members"), 0.0);
    node.stop().unwrap();
}

#[test]
fn a_member_that_never_reads_is_disconnected_and_counted() {
    let node = Node::start_with(&[ALLOW_EIO3, ("STARLING_LIMITS__QUEUE_BYTES", "256KiB")]);
    let mut publisher = Client::connect(&node, Parser::MsgPack);
    let (mut readers, laggards) = (members(&node), members(&node));
    for n in 0..MESSAGES {
        publisher.publish(n);
        readers.iter_mut().for_each(|reader| reader.expect_event(n));
    }
    assert_eq!(metric(&node, "starling_slow_consumers_closed_total"), 3.0);
    for mut laggard in laggards {
        let mut seen = 0;
        while let Some(Packet::Event { args, .. }) = laggard.receive() {
            assert!(args.json.starts_with(&format!(r#"["e",{seen},"#)), "a gap before the end");
            seen += 1;
        }
        assert!(seen < MESSAGES, "the laggard was not disconnected");
    }
    node.stop().unwrap();
}

/// The bytes in the kernel's send queues of the node's client sockets.
fn kernel_send_bytes(node: &Node) -> u32 {
    let sockets = procfs::net::tcp().unwrap();
    sockets.iter().filter(|socket| socket.local_address == node.clients).map(|socket| socket.tx_queue).sum()
}

#[test]
fn a_burst_is_buffered_in_the_room_and_only_a_stalled_member_is_disconnected() {
    const BURST: usize = 128;
    let node = Node::start_with(&[("STARLING_LIMITS__QUEUE_BYTES", "256KiB")]);
    let mut publisher = Client::connect(&node, Parser::Json);
    let [mut late, mut stalled] = [(); 2].map(|()| Client::join(&node, Parser::Json));
    (0..BURST).for_each(|n| publisher.publish(n));
    let held = kernel_send_bytes(&node);
    assert!((1..2 * 128 * 1024).contains(&held), "the kernel holds {held} bytes for two members");
    (0..BURST).for_each(|n| late.expect_event(n));
    std::thread::sleep(std::time::Duration::from_secs(4));
    until("the laggard to be disconnected", || metric(&node, "starling_slow_consumers_closed_total") == 1.0);
    let last = std::iter::repeat_with(|| stalled.socket.next()).find(|frame| !matches!(frame, Frame::Text(_)));
    assert!(matches!(last, Some(Frame::Close(Some(1008)))), "{last:?}");
    publisher.publish(BURST);
    late.expect_event(BURST);
    node.stop().unwrap();
}

/// The number of volatile messages dropped so far.
fn volatile_drops(node: &Node) -> f64 {
    metric(node, r#"starling_dropped_total{reason="volatile"}"#)
}

#[test]
fn a_laggard_loses_only_volatile_events_and_a_fast_reader_loses_none() {
    const VOLATILE: usize = 20;
    let node = Node::start_example("verbs", &[ALLOW_EIO3, ("STARLING_LIMITS__QUEUE_BYTES", "64MiB")]);
    for parser in Parser::ALL {
        let before = volatile_drops(&node);
        let (mut laggard, mut reader) = (Client::connect(&node, parser), Client::connect(&node, parser));
        let filler = "x".repeat(BYTES);
        let mut sent = 0;
        while metric(&node, "starling_lagging_members") == 0.0 {
            (sent..sent + 20).for_each(|n| laggard.request_echo("back", n, &filler));
            sent += 20;
            assert!(sent < 20 * MESSAGES, "the client never started lagging");
        }
        (sent..sent + VOLATILE).for_each(|n| laggard.request_echo("back if idle", n, ""));
        laggard.request_echo("back", sent + VOLATILE, "");
        until("all volatile events to be dropped", || volatile_drops(&node) - before >= VOLATILE as f64);
        // Another client's lag must not cause drops for this reader.
        for n in 0..VOLATILE {
            reader.request_echo("back if idle", n, &filler);
            assert_eq!(reader.expect_echo(), n);
        }
        (0..sent).for_each(|n| assert_eq!(laggard.expect_echo(), n));
        assert_eq!(laggard.expect_echo(), sent + VOLATILE, "a volatile event arrived, or a normal one was lost");
        // After catching up, the client receives volatile events again.
        laggard.request_echo("back if idle", 1, "");
        assert_eq!(laggard.expect_echo(), 1);
        assert_eq!(volatile_drops(&node) - before, VOLATILE as f64, "{parser:?}");
    }
    node.stop().unwrap();
}

#[test]
fn between_two_polls_one_volatile_event_waits_and_no_more() {
    let node = Node::start_example("verbs", &[]);
    let query = polling(node.clients);
    let send = |body: &str| assert_eq!(exchange(node.clients, &post(&query, body.as_bytes())).unwrap().body, "ok");
    let polled = || exchange(node.clients, &get(&query)).unwrap().body;
    send("40");
    let hello = polled();
    assert!(hello.starts_with("40{") && hello.contains("hello"), "{hello}");
    send("42[\"back if idle\",1]\u{1e}42[\"back if idle\",2]\u{1e}42[\"back\",3]");
    assert_eq!(polled(), "42[\"back\",1]\u{1e}42[\"back\",3]");
    assert_eq!(volatile_drops(&node), 1.0);
    send("42[\"back if idle\",4]");
    assert_eq!(polled(), "42[\"back\",4]");
    node.stop().unwrap();
}
