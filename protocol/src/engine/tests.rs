//! Tests of single packets: invalid input and round trips. The vectors of the specification are in `tests/golden`.

use proptest::prelude::*;

use super::*;

pub(crate) fn any_message() -> impl Strategy<Value = Message> {
    prop_oneof![
        "[^\u{1e}]*".prop_map(|text| Message::Text(text.into())),
        proptest::collection::vec(any::<u8>(), 0..200).prop_map(|data| Message::Binary(data.into())),
    ]
}

pub(crate) fn any_packet() -> impl Strategy<Value = Packet> {
    let data = || "[^\u{1e}]*".prop_map(ByteString::from);
    prop_oneof![
        data().prop_map(Packet::Open),
        Just(Packet::Close),
        data().prop_map(Packet::Ping),
        data().prop_map(Packet::Pong),
        any_message().prop_map(Packet::Message),
        Just(Packet::Upgrade),
        Just(Packet::Noop),
    ]
}

fn encoded(packet: &Packet) -> String {
    let mut out = Vec::new();
    packet.encode(&mut out);
    assert_eq!(out.len(), packet.encoded_len());
    String::from_utf8(out).unwrap()
}

#[test]
fn base64_is_accepted_as_common_encoders_write_it() {
    let expected = Packet::Message(Message::Binary(vec![0xFB, 0xFF, 0xFE, 4].into()));
    for text in
        ["+//+BA==", "+//+BA", "+//+BA=", "+//+BA==\n", "+//+\r\nBA=\r\n=\r\n", " +/\t/+ BA", "-__-BA", "+//+BB===="]
    {
        assert_eq!(Packet::decode_text(&format!("b{text}").into()).as_ref(), Ok(&expected), "{text:?}");
        assert_eq!(v3::decode_frame(Message::Text(format!("b4{text}").into())).as_ref(), Ok(&expected), "{text:?}");
    }
    assert_eq!(Packet::decode_text(&"b\n".into()), Ok(Packet::Message(Message::Binary(Bytes::new()))));
}

#[test]
fn invalid_packets_are_refused() {
    let cases = [
        ("", PacketError::Empty),
        ("7", PacketError::UnknownType),
        ("a", PacketError::UnknownType),
        ("B", PacketError::UnknownType),
        (" 4", PacketError::UnknownType),
        ("é4", PacketError::UnknownType),
        ("\0", PacketError::UnknownType),
        ("1x", PacketError::UnexpectedData),
        ("5 ", PacketError::UnexpectedData),
        ("60", PacketError::UnexpectedData),
        ("bA", PacketError::Base64),
        ("bAQ==AQ==", PacketError::Base64),
        ("bAQI!", PacketError::Base64),
        ("bé", PacketError::Base64),
    ];
    for (wire, error) in cases {
        assert_eq!(Packet::decode_text(&wire.into()), Err(error), "{wire}");
    }
}

#[test]
fn decoded_text_is_a_slice_of_the_input() {
    let wire = ByteString::from("4hello");
    let Ok(Packet::Message(Message::Text(text))) = Packet::decode_text(&wire) else { panic!("no text") };
    assert_eq!(text.as_ptr(), wire[1..].as_ptr());
}

proptest! {
    #[test]
    fn packets_round_trip(packet in any_packet()) {
        prop_assert_eq!(Packet::decode_text(&encoded(&packet).into()), Ok(packet));
    }

    #[test]
    fn no_text_makes_the_decoder_panic(text in any::<String>()) {
        if let Ok(packet) = Packet::decode_text(&text.as_str().into()) {
            prop_assert!(packet.encoded_len() <= text.len() + 3, "no more than the padding is added");
        }
    }
}
