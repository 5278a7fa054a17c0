//! Fuzzes the Socket.IO decoder with one message per line; the prefix `b` marks a binary message. Decoded packets must
//! be within the limits, survive a JSON round trip, and be stable after one msgpack round trip.

#![no_main]

use bytes::Bytes;
use harness::fuzz_target;
use protocol::{
    engine::Message,
    socketio::{DecodeError, Decoder, DecoderLimits, Packet, Parser},
};

const LIMITS: DecoderLimits = DecoderLimits { attachments: 10, bytes: 2000, name_bytes: 64, json_depth: 64 };
/// A higher size limit for round trips, because a number may be longer when it is re-encoded.
const WIDE: DecoderLimits = DecoderLimits { bytes: 1 << 20, ..LIMITS };

fuzz_target!(|data: &[u8]| {
    let mut decoder = Decoder::for_parser(Parser::Json, LIMITS);
    for line in data.split(|byte| *byte == b'\n') {
        let message = match line {
            [b'b', data @ ..] => Message::Binary(Bytes::copy_from_slice(data)),
            text => Message::Text(String::from_utf8_lossy(text).into_owned().into()),
        };
        match decoder.decode(message) {
            Ok(Some(packet)) => {
                assert!(!decoder.is_assembling());
                check(packet);
            }
            Ok(None) => assert!(decoder.is_assembling()),
            Err(_) => assert!(!decoder.is_assembling()),
        }
    }
});

fn check(packet: Packet) {
    if let Packet::Event { args, .. } | Packet::Ack { args, .. } = &packet {
        assert!(args.elements().is_ok() && args.attachments.len() <= LIMITS.attachments);
    }
    if let Packet::Event { args, .. } = &packet {
        let first = args.elements().unwrap().get(1).map(|first| first.get());
        assert_eq!(first.is_some(), args.behind_name().is_some());
        assert!(first.zip(args.behind_name()).is_none_or(|(first, rest)| rest.starts_with(first)));
    }
    assert_eq!(again(&packet, Parser::Json), Ok(packet.clone()));
    // msgpack is at most three times the size of JSON, even if attachments are referenced repeatedly.
    let size = |parser| packet.encode_as(parser).messages().map(|message| message.len()).sum::<usize>();
    assert!(size(Parser::MsgPack) <= 3 * size(Parser::Json) + 64);
    match again(&packet, Parser::MsgPack) {
        Ok(plain) => assert_eq!(again(&plain, Parser::MsgPack), Ok(plain)),
        // The only possible error is an event name that is an out-of-range number.
        Err(error) => assert_eq!(error, DecodeError::BadEventName),
    }
}

/// Encodes and decodes the packet.
fn again(packet: &Packet, parser: Parser) -> Result<Packet, DecodeError> {
    let mut decoder = Decoder::for_parser(parser, WIDE);
    let mut last = None;
    for message in packet.encode_as(parser).messages() {
        last = decoder.decode(message)?;
    }
    Ok(last.expect("whole packets were written"))
}
