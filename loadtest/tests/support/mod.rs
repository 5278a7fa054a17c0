//! A minimal room server with fault injection, using one thread per connection.
//!
//! It implements the part of Socket.IO over WebSocket that the load test needs: open, connect, `room:join`,
//! `room:publish` (or `join` and `publish`), and acks. A [`Fault`] selects how it misbehaves.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use protocol::engine::frame::put_text;
use serde_json::{Value, json};
use tungstenite::{Error, Message, WebSocket, error::ProtocolError, protocol::Role};

/// The fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The server behaves correctly.
    None,
    /// The first member misses message 3.
    Lose,
    /// The first member gets message 3 twice.
    Duplicate,
    /// The first member receives message 4 before message 3.
    Swap,
    /// Message 3 is refused and not delivered.
    Refuse,
    /// Message 3 has the offset of message 1.
    OffsetBack,
    /// The first member is disconnected at message 3.
    Disconnect,
    /// Message 3 is neither acked nor delivered.
    NoAck,
    /// After message 3, the first member receives the server's very first message again.
    Replay,
    /// Every connection is refused.
    RefuseConnect,
    /// More than ten messages in a quarter of a second are refused.
    Overload,
    /// No join is acknowledged, as by a server that does not know the event.
    IgnoreJoins,
    /// Message 3 is refused because its publisher is not in the room.
    MembersOnly,
}

/// The sequence number of the message that the fault affects.
const HIT: u64 = 3;
/// The rate limit of [`Fault::Overload`]: messages per time window.
const BUSY: (usize, Duration) = (10, Duration::from_millis(250));

#[derive(Default)]
struct Room {
    members: Vec<TcpStream>,
    offset: u64,
    /// The frame withheld from the first member, for [`Fault::Swap`].
    held: Option<Vec<u8>>,
    /// The frame of the server's very first message.
    first: Option<Vec<u8>>,
    /// Arrival times of recent messages, for the rate limit.
    recent: Vec<Instant>,
}

/// Starts a server; it lives as long as the test process.
pub(crate) fn serve(fault: Fault) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let room = Arc::new(Mutex::new(Room::default()));
    thread::spawn(move || {
        for stream in listener.incoming() {
            let room = Arc::clone(&room);
            let stream = stream.unwrap();
            thread::spawn(move || serve_one(stream, fault, &room));
        }
    });
    address
}

fn serve_one(mut stream: TcpStream, fault: Fault, room: &Mutex<Room>) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    read_head(&mut stream)?;
    if fault == Fault::RefuseConnect {
        return stream.write_all(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n").ok();
    }
    stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n").ok()?;
    send(&mut stream, r#"0{"sid":"s"}"#)?;
    let mut reader = WebSocket::from_raw_socket(stream.try_clone().ok()?, Role::Server, None);
    loop {
        let packet = read_packet(&mut reader)?;
        if packet == "40" {
            send(&mut stream, r#"40{"sid":"s"}"#)?;
            // Send a ping immediately, to exercise the client's heartbeat handling.
            send(&mut stream, "2")?;
        } else if packet != "3" && fault != Fault::IgnoreJoins {
            handle_event(&mut stream, &packet, fault, room)?;
        }
    }
}

fn handle_event(stream: &mut TcpStream, packet: &str, fault: Fault, room: &Mutex<Room>) -> Option<()> {
    let event = packet.strip_prefix("42")?;
    let digits = event.find('[')?;
    let (id, args) = event.split_at(digits);
    let args: Vec<Value> = serde_json::from_str(args).ok()?;
    let mut room = room.lock().unwrap();
    match args[0].as_str()? {
        "room:join" => {
            room.members.push(stream.try_clone().ok()?);
            let last = args[1]["history"]["last"].as_u64().unwrap_or(0);
            let history: Vec<_> = (0..last).map(|offset| json!({"offset": offset})).collect();
            send(stream, &format!("43{id}{}", json!([{"ok": true, "epoch": "e", "offset": 0, "history": history}])))
        }
        "join" => {
            room.members.push(stream.try_clone().ok()?);
            send(stream, &format!("43{id}[]"))
        }
        "room:publish" => {
            let payload = args[1]["args"][0].as_str()?.to_owned();
            let ack = publish(&mut room, &payload, fault)?;
            if !ack.is_null() {
                send(stream, &format!("43{id}{}", json!([ack])))?;
            }
            Some(())
        }
        "publish" => publish(&mut room, args[2].as_str()?, fault).map(drop),
        other => panic!("unexpected event {other}"),
    }
}

/// Delivers a message to the members, subject to the fault. Returns the ack, or null for no ack.
fn publish(room: &mut Room, payload: &str, fault: Fault) -> Option<Value> {
    // The payload starts with `~#`, then in hex digits the run id (8), publisher (4) and sequence number (8).
    let seq = u64::from_str_radix(payload.get(14..22)?, 16).ok()?;
    let hit = seq == HIT;
    #[expect(clippy::disallowed_methods, reason = "the rate limit must use real time")]
    let now = Instant::now();
    room.recent.retain(|at| now.duration_since(*at) < BUSY.1);
    let busy = fault == Fault::Overload && room.recent.len() >= BUSY.0;
    if hit && fault == Fault::MembersOnly {
        return Some(json!({"ok": false, "code": "not_member", "message": "members only"}));
    }
    if busy {
        return Some(json!({"ok": false, "code": "overloaded", "message": "busy"}));
    }
    room.recent.push(now);
    if hit && fault == Fault::Refuse {
        return Some(json!({"ok": false, "code": "overloaded", "message": "busy"}));
    }
    if hit && fault == Fault::NoAck {
        return Some(Value::Null);
    }
    let mut frame = Vec::new();
    put_text(&mut frame, &[b"42[\"m\",\"", payload.as_bytes(), b"\"]"]);
    let oldest = room.first.get_or_insert_with(|| frame.clone()).clone();
    let mut first = true;
    for member in &mut room.members {
        // Write errors from disconnected members are ignored.
        let _ = match (fault, std::mem::take(&mut first) && hit) {
            (Fault::Lose, true) => Ok(()),
            (Fault::Duplicate, true) => member.write_all(&frame).and_then(|()| member.write_all(&frame)),
            (Fault::Replay, true) => member.write_all(&frame).and_then(|()| member.write_all(&oldest)),
            (Fault::Swap, true) => {
                room.held = Some(frame.clone());
                Ok(())
            }
            (Fault::Disconnect, true) => member.shutdown(std::net::Shutdown::Both),
            _ => member.write_all(&frame),
        };
    }
    if seq == HIT + 1
        && let (Some(held), Some(member)) = (room.held.take(), room.members.first_mut())
    {
        let _ = member.write_all(&held);
    }
    room.offset += 1;
    let offset = if hit && fault == Fault::OffsetBack { 1 } else { room.offset };
    Some(json!({"ok": true, "epoch": "e", "offset": offset}))
}

fn send(stream: &mut TcpStream, packet: &str) -> Option<()> {
    let mut frame = Vec::new();
    put_text(&mut frame, &[packet.as_bytes()]);
    stream.write_all(&frame).ok()
}

fn read_head(stream: &mut TcpStream) -> Option<()> {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).ok()?;
        head.push(byte[0]);
    }
    Some(())
}

/// Reads one packet; `None` if the connection has ended. Any frame other than masked text fails the test.
fn read_packet(socket: &mut WebSocket<TcpStream>) -> Option<String> {
    match socket.read() {
        Ok(Message::Text(packet)) => Some(packet.as_str().to_owned()),
        Err(Error::Io(_) | Error::Protocol(ProtocolError::ResetWithoutClosingHandshake)) => None,
        other => panic!("clients send masked text, not {other:?}"),
    }
}
