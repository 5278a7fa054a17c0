//! Golden vectors: the examples in the Engine.IO v4 and Socket.IO v5 specifications and in the official parsers' tests,
//! run through the public API.
//!
//! Each vector names its source section. Where the crate can encode a vector, both directions are compared byte for
//! byte. No expected value is produced by the code under test.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that called them")]

#[path = "golden/engine_io.rs"]
mod engine_io;
#[path = "golden/exchange.rs"]
mod exchange;
#[path = "golden/msgpack.rs"]
mod msgpack;
#[path = "golden/socket_io.rs"]
mod socket_io;

use bytes::Bytes;
use protocol::{
    engine::Message,
    socketio::{Args, DecodeError, Decoder, DecoderLimits, Packet, Parser},
};

/// The reference server's limits. The name length limit is Starling's own.
const LIMITS: DecoderLimits = DecoderLimits { attachments: 10, bytes: 1_000_000, name_bytes: 200, json_depth: 64 };

/// Parses hexadecimal digits into bytes, ignoring all other characters.
fn hex(groups: &str) -> Bytes {
    let digits: Vec<u8> = groups.chars().filter_map(|digit| digit.to_digit(16)).flat_map(u8::try_from).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// Decodes `messages` into packets, or returns the first error.
fn decode(parser: Parser, messages: impl IntoIterator<Item = Message>) -> Result<Vec<Packet>, DecodeError> {
    let mut decoder = Decoder::for_parser(parser, LIMITS);
    let packets = messages.into_iter().filter_map(|message| decoder.decode(message).transpose()).collect();
    assert!(!decoder.is_assembling(), "a packet waits for its attachments");
    packets
}

fn args(json: &str, attachments: &[&'static [u8]]) -> Args {
    Args { json: json.into(), attachments: attachments.iter().map(|data| Bytes::from_static(data)).collect() }
}

fn connect(nsp: &str, auth: Option<&str>) -> Packet {
    Packet::Connect { nsp: nsp.into(), auth: auth.map(Into::into) }
}

fn disconnect(nsp: &str) -> Packet {
    Packet::Disconnect { nsp: nsp.into() }
}

fn event(nsp: &str, id: Option<u64>, json: &str, attachments: &[&'static [u8]]) -> Packet {
    Packet::Event { nsp: nsp.into(), id, args: args(json, attachments) }
}

fn ack(nsp: &str, id: u64, json: &str, attachments: &[&'static [u8]]) -> Packet {
    Packet::Ack { nsp: nsp.into(), id, args: args(json, attachments) }
}

fn connect_error(nsp: &str, data: &str) -> Packet {
    Packet::ConnectError { nsp: nsp.into(), data: Some(data.into()) }
}
