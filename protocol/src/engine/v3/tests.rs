//! Engine.IO v3 tests: bodies written by engine.io-parser 1.3.2 and 2.2.1, limits, and round trips.

use proptest::prelude::*;

use super::*;
use crate::engine::tests::any_packet;

const LIMITS: Limits = Limits { bytes: 1 << 20, packets: 64 };

fn text(text: &str) -> Packet {
    Packet::Message(Message::Text(text.into()))
}

fn binary(data: &'static [u8]) -> Packet {
    Packet::Message(Message::Binary(data.into()))
}

fn read(body: impl AsRef<[u8]>) -> Result<Vec<Packet>, PayloadError> {
    decode(Bytes::copy_from_slice(body.as_ref()), LIMITS)
}

#[test]
fn text_bodies_are_those_of_the_reference() {
    let cases = [
        ("1:2", vec![Packet::Ping("".into())]),
        ("6:2probe", vec![Packet::Ping("probe".into())]),
        ("6:4hello7:42[\"a\"]", vec![text("hello"), text("2[\"a\"]")]),
        ("2:4€", vec![text("€")]),
        ("5:4a😀é", vec![text("a😀é")]),
        ("10:b4AQIDBA==", vec![binary(&[1, 2, 3, 4])]),
        ("2:4€10:b4AQIDBA==", vec![text("€"), binary(&[1, 2, 3, 4])]),
        ("3:4:1", vec![text(":1")]),
    ];
    for (body, packets) in cases {
        assert_eq!(read(body), Ok(packets.clone()), "{body}");
        assert_eq!(encode(&packets), body);
    }
}

#[test]
fn binary_bodies_are_those_of_the_reference() {
    let cases: [(&[u8], Vec<Packet>); 4] = [
        (b"\x00\x01\xff2", vec![Packet::Ping("".into())]),
        (b"\x00\x08\xff4a\xf0\x9f\x98\x80\xc3\xa9", vec![text("a😀é")]),
        (b"\x01\x05\xff\x04\x01\x02\x03\x04", vec![binary(&[1, 2, 3, 4])]),
        (b"\x00\x04\xff4\xe2\x82\xac\x01\x01\x01\xff\x040123456789", vec![text("€"), binary(b"0123456789")]),
    ];
    for (body, packets) in cases {
        assert_eq!(read(body), Ok(packets), "{body:?}");
    }
}

#[test]
fn empty_packets_are_skipped() {
    assert_eq!(read("0:"), Ok(vec![]));
    assert_eq!(read("0:1:60:"), Ok(vec![Packet::Noop]));
    assert_eq!(read(b"\x00\x00\xff\x01\x00\xff"), Ok(vec![]));
}

#[test]
fn invalid_text_bodies_are_refused() {
    let cases: [(&[u8], PayloadError); 19] = [
        (b"", PacketError::Empty.into()),
        (b"d=", PacketError::Empty.into()),
        (b":", PayloadError::Length),
        (b"1", PayloadError::Length),
        (b"x:2", PayloadError::Length),
        (b"-1:2", PayloadError::Length),
        (b"+1:2", PayloadError::Length),
        (b"2:2", PayloadError::Length),
        (b"1:22", PayloadError::Length),
        (b"99999999999999999999:2", PayloadError::Length),
        (b"9999999999:2", PayloadError::Length),
        ("2:4😀".as_bytes(), PayloadError::Length),
        (b"3:4\xF0\x9F", PayloadError::Length),
        (b"2:4\xFF", PayloadError::Length),
        (b"2:4\x80\x80", PayloadError::Utf8),
        (b"1:7", PacketError::UnknownType.into()),
        (b"3:b5A", PacketError::UnknownType.into()),
        (b"3:b4!", PacketError::Base64.into()),
        (b"4\x1e2", PayloadError::Length),
    ];
    for (body, error) in cases {
        assert_eq!(read(body), Err(error), "{:?}", String::from_utf8_lossy(body));
    }
}

#[test]
fn invalid_binary_bodies_are_refused() {
    let cases: [(&[u8], PayloadError); 11] = [
        (b"\x00", PayloadError::Length),
        (b"\x00\xff", PayloadError::Length),
        (b"\x00\x01", PayloadError::Length),
        (b"\x00\x01\xff", PayloadError::Length),
        (b"\x00\x0a\xff0123456789", PayloadError::Length),
        (b"\x01\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\xff", PayloadError::Length),
        (b"\x02\x01\xff2", PayloadError::Length),
        (b"\x00\x01\xff2\x02\x01\xff2", PacketError::UnknownType.into()),
        (b"\x00\x01\xff2\xff", PayloadError::Length),
        (b"\x01\x01\xff\x02", PacketError::UnknownType.into()),
        (b"\x00\x01\xff\x80", PayloadError::Utf8),
    ];
    for (body, error) in cases {
        assert_eq!(read(body), Err(error), "{body:?}");
    }
}

#[test]
fn limits_are_exact() {
    let limits = Limits { bytes: 9, packets: 3 };
    let read = |body: &'static str| decode(body.into(), limits);
    assert!(read("7:4123456").is_ok() && read("1:21:21:2").is_ok());
    assert_eq!(read("8:41234567"), Err(PayloadError::TooLarge { limit: 9 }));
    assert_eq!(
        read("0:0:0:0:"),
        Err(PayloadError::TooManyPackets { limit: 3 }),
        "empty packets count against the limit"
    );
}

#[test]
fn a_frame_of_a_binary_message_begins_with_its_type() {
    let mut out = Vec::new();
    crate::engine::Revision::V3.put_packet(&mut out, &binary(&[9, 8]));
    assert_eq!(out, b"\x82\x03\x04\x09\x08");
    let frame = |data: &'static [u8]| decode_frame(Message::Binary(data.into()));
    assert_eq!(frame(b"\x04\x09\x08"), Ok(binary(&[9, 8])));
    assert_eq!(frame(b"\x04"), Ok(binary(&[])));
    assert_eq!((frame(b""), frame(b"\x02")), (Err(PacketError::Empty), Err(PacketError::UnknownType)));
    assert_eq!(
        decode_frame(Message::Text("b4CQg=".into())),
        Ok(binary(&[9, 8])),
        "clients without binary support send base64"
    );
}

/// Encodes a binary body, as 1.x clients and python-engineio do.
fn binary_body(packets: &[Packet]) -> Vec<u8> {
    let mut out = Vec::new();
    for packet in packets {
        let mut text = Vec::new();
        packet.encode(&mut text);
        let binary = if let Packet::Message(Message::Binary(data)) = packet { Some(super::binary(data)) } else { None };
        let (kind, data) = binary.map_or((TEXT, text), |data| (BINARY, data.to_vec()));
        out.push(kind);
        out.extend(data.len().to_string().bytes().map(|digit| digit - b'0'));
        out.push(END_OF_LENGTH);
        out.extend(data);
    }
    out
}

proptest! {
    #[test]
    fn a_written_body_reads_as_the_same_packets(packets in proptest::collection::vec(any_packet(), 1..20)) {
        prop_assert_eq!(decode(encode(&packets).into_bytes(), LIMITS), Ok(packets.clone()));
        prop_assert_eq!(decode(binary_body(&packets).into(), LIMITS), Ok(packets));
    }

    #[test]
    fn bodies_concatenate(first in proptest::collection::vec(any_packet(), 1..9), second in proptest::collection::vec(any_packet(), 1..9)) {
        let body = format!("{}{}", encode(&first), encode(&second));
        prop_assert_eq!(decode(body.into(), LIMITS), Ok([first, second].concat()));
    }

    #[test]
    fn no_bytes_make_the_decoder_panic(start in prop::sample::select(vec!["", "\0", "\x01", "d=", "3:"]), rest: Vec<u8>) {
        let _ = decode([start.as_bytes(), &rest].concat().into(), LIMITS);
    }

    #[test]
    fn no_text_makes_the_decoder_panic(body in "([0-9]{1,2}:[0-6b4é😀]{0,12}){0,8}") {
        let _ = decode(body.into(), LIMITS);
    }
}
