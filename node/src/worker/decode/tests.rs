//! Tests of the decoder with well-formed, damaged and arbitrary frames.

use proptest::prelude::*;

use super::*;

fn text(value: &str) -> Vec<u8> {
    [&u32::try_from(value.len()).unwrap().to_be_bytes()[..], value.as_bytes()].concat()
}

fn list(items: &[&str]) -> Vec<u8> {
    u32::try_from(items.len()).unwrap().to_be_bytes().into_iter().chain(items.iter().flat_map(|it| text(it))).collect()
}

fn packet(head: &str, attachments: &[&str]) -> Vec<u8> {
    [text(head), list(attachments)].concat()
}

/// A frame's kind and fields, without its length.
fn body(kind: u8, fields: &[&[u8]]) -> Vec<u8> {
    [&[kind][..], &fields.concat()].concat()
}

fn framed(body: &[u8]) -> BytesMut {
    BytesMut::from(&[&u32::try_from(body.len()).unwrap().to_be_bytes()[..], body].concat()[..])
}

/// One well-formed frame of every kind.
fn samples() -> Vec<Vec<u8>> {
    let (word, long, root, event) = (&7_u32.to_be_bytes(), &7_u64.to_be_bytes(), &text("/"), &packet(r#"2["a"]"#, &[]));
    let (rooms, target) = (&list(&["a", "b"]), &[text("/"), list(&["a"]), list(&["b"])].concat());
    vec![
        body(65, &[&text(r#"{"id":"abcdEF12","window":1,"removals":true,"later":true}"#)]),
        body(66, &[long, &text(r#"{"headers":[["set-cookie","a=b"]]}"#)]),
        body(67, &[long, &text(r#"{"status":403,"headers":[],"body":"no"}"#)]),
        body(68, &[long, &[0], &packet(r#"51-/chat,3["a",{"_placeholder":true,"num":0}]"#, &["data"])]),
        body(69, &[long, root, &[1], rooms, &packet(r#"0{"sid":"x"}"#, &[])]),
        body(70, &[long, root, rooms]),
        body(71, &[long, root, rooms]),
        body(72, &[long]),
        body(73, &[target, &[0], long, event]),
        body(74, &[word, word, target, &[0], event]),
        body(75, &[target, &[0], rooms]),
        body(76, &[target, &[2], rooms]),
        body(77, &[target, &[1]]),
        body(78, &[word, long, root, &text("a"), rooms, &[4], long, event]),
        body(79, &[word, long, root, &text("a"), &text(r#"{"last":5}"#)]),
        body(80, &[word, root, &text("a"), &text(r#"{"since":1,"epoch":"e","limit":2}"#)]),
        body(81, &[&text(""), &text("message")]),
        body(82, &[word]),
        body(84, &[word]),
        body(85, &[word]),
        body(86, &[]),
        body(87, &[long, root, &text("state")]),
        body(88, &[long, &[1]]),
        body(89, &[long, root]),
        body(90, &[]),
        body(91, &[long]),
        body(92, &[long, &text("id"), long, event]),
        body(93, &[root, &text("id"), long, long, word, &text("state")]),
        body(94, &[word]),
        body(105, &[long]),
        body(106, &[word, long]),
    ]
}

#[test]
fn every_kind_decodes_once_its_last_byte_has_arrived() {
    for sample in samples() {
        let whole = framed(&sample);
        let mut buffer = BytesMut::new();
        for byte in &whole[..whole.len() - 1] {
            buffer.extend_from_slice(&[*byte]);
            assert!(matches!(decode(&mut buffer), Ok(None)), "kind {}", sample[0]);
        }
        buffer.extend_from_slice(&whole[whole.len() - 1..]);
        assert!(matches!(decode(&mut buffer), Ok(Some(_))) && buffer.is_empty(), "kind {}", sample[0]);
    }
}

#[test]
fn missing_and_trailing_bytes_are_errors() {
    for sample in samples() {
        let longer = [&sample[..], &[0]].concat();
        for damaged in (1..sample.len()).map(|length| &sample[..length]).chain([&longer[..]]) {
            let result = decode(&mut framed(damaged));
            assert!(matches!(result, Err(ProtocolError::Malformed { kind, .. }) if kind == sample[0]), "{result:?}");
        }
    }
}

#[test]
fn an_error_names_the_problem() {
    let (conn, target) = (&1_u64.to_be_bytes(), &[text("/"), list(&[]), list(&[])].concat());
    for (frame, problem) in [
        (body(1, &[]), "unknown frame kind 1"),
        (Vec::new(), "but is 0"),
        (body(65, &[&text(r#"{"id":"a-b"}"#)]), "the id must be 8 characters"),
        (body(70, &[conn, &[0, 0, 0, 1, 0xff], &list(&[])]), "not UTF-8"),
        (body(70, &[conn, &text("/\0"), &list(&[])]), "zero byte"),
        (body(70, &[conn, &text("/"), &[0, 0x10, 0, 1]]), "more than 2^20 items"),
        (body(68, &[conn, &[0], &packet("52-[]", &["one"])]), "number of attachments"),
        (body(68, &[conn, &[0], &packet("é", &[])]), "unknown packet type"),
        (body(73, &[target, &[0], conn, &packet("1", &[])]), "only an event"),
    ] {
        let error = decode(&mut framed(&frame)).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
    assert_eq!(decode(&mut BytesMut::from(&[0x10, 0, 0, 1][..])).unwrap_err(), ProtocolError::Length((256 << 20) + 1));
}

#[test]
fn the_first_frame_is_a_short_hello() {
    assert_eq!(decode_hello(&mut framed(&samples()[0])).unwrap().unwrap().id, "abcdEF12");
    assert_eq!(decode_hello(&mut framed(&body(86, &[]))).unwrap_err(), ProtocolError::Hello);
    assert!(decode_hello(&mut BytesMut::from(&[0, 1, 0, 0][..])).unwrap().is_none());
    assert_eq!(decode_hello(&mut BytesMut::from(&[0, 1, 0, 1][..])).unwrap_err(), ProtocolError::HelloLength(65_537));
}

#[test]
fn an_ack_id_is_inserted_after_the_namespace() {
    let packet = Packet::new(r#"51-/chat,["a"]"#.into(), vec![Bytes::from_static(b"x")]).unwrap();
    assert_eq!((packet.kind(), &**packet.namespace()), (Kind::Event, "/chat"));
    assert_eq!(packet.frames_with_ack_id(42), &b"\x81\x11451-/chat,42[\"a\"]\x82\x01x"[..]);
}

proptest! {
    #[test]
    fn a_damaged_frame_is_consumed_whole(sample in 0..22_usize, at in any::<prop::sample::Index>(), byte: u8) {
        let mut body = samples().swap_remove(sample);
        *at.get_mut(&mut body) = byte;
        let mut buffer = framed(&body);
        prop_assert!(!matches!(decode(&mut buffer), Ok(None)) && buffer.is_empty());
    }
}

#[test]
fn a_response_header_may_have_non_ascii_text_but_no_line_break() {
    let response = serde_json::from_str(r#"{"headers": [["set-cookie", "city=Köln"], ["x-split", "a\nb"]]}"#).unwrap();
    let Ok(Verdict::Accept(Acceptance { headers, .. })) = verdict(true, response) else { panic!("no acceptance") };
    assert_eq!(headers.values().collect::<Vec<_>>(), ["city=Köln"]);
}
