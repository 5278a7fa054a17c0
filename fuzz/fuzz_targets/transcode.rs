//! Fuzzes the transcoding from JSON to msgpack that a room's members share: it must preserve the packets or fail.

#![no_main]

use bytes::Bytes;
use harness::fuzz_target;
use protocol::{
    engine::{Message, frame},
    socketio::{DecodeError, Decoder, DecoderLimits, Packet, Parser, transcode},
};

/// Decoder limits that are high enough not to reject any transcoded packet. The depth is that of the msgpack encoder.
const WIDE: DecoderLimits =
    DecoderLimits { attachments: usize::MAX, bytes: 1 << 20, name_bytes: usize::MAX, json_depth: 128 };

// Each line is a text message, a binary message after the prefix `b`, or raw frames after the prefix `r`.
fuzz_target!(|data: &[u8]| {
    let mut frames = Vec::new();
    for line in data.split(|byte| *byte == b'\n') {
        match line {
            [b'r', raw @ ..] => frames.extend_from_slice(raw),
            [b'b', data @ ..] => frame::put_binary(&mut frames, &[data]),
            text => frame::put_text(&mut frames, &[b"4", String::from_utf8_lossy(text).as_bytes()]),
        }
    }
    let frames = Bytes::from(frames);
    let Ok(json) = transcode(&frames, Parser::Json) else {
        assert!(transcode(&frames, Parser::MsgPack).is_err(), "valid in only one parser");
        return;
    };
    let Ok(msgpack) = transcode(&frames, Parser::MsgPack) else { panic!("valid in only one parser") };
    let packets = read(&frames, Parser::Json);
    assert!(packets.is_ok());
    assert_eq!(read(&json, Parser::Json), packets);
    assert!(msgpack.len() <= 3 * frames.len() + 64 * frames.len().min(1 << 16));
    match (read(&msgpack, Parser::MsgPack), packets) {
        // The first transcoding may change out-of-range numbers and repeatedly referenced attachments, so check only
        // that a second one changes nothing.
        (Ok(plain), Ok(packets)) => {
            assert_eq!(plain.len(), packets.len());
            let mut again = Vec::new();
            plain.iter().for_each(|packet| packet.encode().put_frames(&mut again));
            let again = transcode(&again.into(), Parser::MsgPack).expect("decoded packets can be transcoded");
            assert_eq!(read(&again, Parser::MsgPack), Ok(plain));
        }
        // The only possible error is an event name that is an out-of-range number.
        (Err(error), _) => assert_eq!(error, DecodeError::BadEventName),
        (Ok(_), Err(error)) => panic!("{error} only in JSON"),
    }
});

fn read(frames: &Bytes, parser: Parser) -> Result<Vec<Packet>, DecodeError> {
    let mut decoder = Decoder::for_parser(parser, WIDE);
    let messages: Result<Vec<Message>, _> = frame::messages(frames).collect();
    let messages = messages.expect("frames that were written here");
    messages.into_iter().filter_map(|message| decoder.decode(message).transpose()).collect()
}
