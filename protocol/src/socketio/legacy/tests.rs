//! Tests of the packet format of Socket.IO 1 and 2 clients.

use proptest::prelude::*;

use super::*;
use crate::socketio::{Args, Decoder, DecoderLimits, Parser, transcode};

const LIMITS: DecoderLimits = DecoderLimits { attachments: 10, bytes: 4_000, name_bytes: 64, json_depth: 16 };

fn written(packet: &Packet) -> Vec<Message> {
    packet.encode_as(Parser::Old).messages().collect()
}

fn text(text: &str) -> Message {
    Message::Text(text.into())
}

#[test]
fn a_namespace_is_joined_with_a_bare_packet_and_refused_with_a_string() {
    let connect = |nsp: &str| Packet::Connect { nsp: nsp.into(), auth: Some(r#"{"sid":"x","pid":"y"}"#.into()) };
    assert_eq!(written(&connect("/")), [text("0")]);
    assert_eq!(written(&connect("/admin")), [text("0/admin,")]);
    let refused = |data: Option<&str>| Packet::ConnectError { nsp: "/".into(), data: data.map(ByteString::from) };
    assert_eq!(
        written(&refused(Some(r#"{"message":"go \"away\"","data":{"code":"forbidden"}}"#))),
        [text(r#"4"go \"away\"""#)]
    );
    assert_eq!(written(&refused(Some(r#""already a string""#))), [text(r#"4"already a string""#)]);
    assert_eq!(written(&refused(None)), [text("4")]);
}

#[test]
fn an_attachment_has_its_type_in_front_in_a_frame_and_not_in_a_poll() {
    let args = Args { json: r#"["e",{"_placeholder":true,"num":0}]"#.into(), attachments: vec![vec![1, 2].into()] };
    let event = Packet::Event { nsp: "/".into(), id: None, args };
    let messages = written(&event);
    assert_eq!(messages[1], Message::Binary(vec![4, 1, 2].into()));
    assert_eq!(Parser::Old.polled(messages[1].clone()), Message::Binary(vec![1, 2].into()));
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    event.encode().put_frames(&mut ours);
    event.encode_as(Parser::Old).put_frames(&mut theirs);
    assert_eq!(transcode(&ours.into(), Parser::Old), Ok(theirs.into()));
}

#[test]
fn frames_without_binary_are_shared_not_copied() {
    let mut frames = Vec::new();
    codec::encode_event("/", None, &[br#"["e",1]"#], &[]).put_frames(&mut frames);
    let frames = Bytes::from(frames);
    assert_eq!(transcode(&frames, Parser::Old).unwrap().as_ptr(), frames.as_ptr());
}

#[test]
fn the_query_of_a_legacy_client_becomes_its_auth_object() {
    let (mut decoder, implicit) = Decoder::for_old("EIO=3&transport=polling&token=a%20b&t=1&room=x&b64=1", LIMITS);
    let connect = |nsp: &str, auth: &str| Packet::Connect { nsp: nsp.into(), auth: Some(auth.into()) };
    assert_eq!(implicit, connect("/", r#"{"room":"x","token":"a b"}"#));
    let mut receive = |packet: &str| decoder.decode(text(packet)).unwrap().unwrap();
    assert_eq!(receive("0/admin"), connect("/admin", r#"{"room":"x","token":"a b"}"#));
    assert_eq!(receive("0/admin?token=c&more=%22,"), connect("/admin", r#"{"more":"\"","room":"x","token":"c"}"#));
    assert_eq!(
        Decoder::for_old("EIO=3&transport=websocket", LIMITS).1,
        Packet::Connect { nsp: "/".into(), auth: None }
    );
}

#[test]
fn debug_output_omits_the_query() {
    let (decoder, _) = Decoder::for_old("token=secret", LIMITS);
    assert!(!format!("{decoder:?}").contains("secret"));
}

#[test]
fn polling_clients_get_ascii_except_in_the_namespace() {
    let polled = |packet: &str| Parser::Old.polled(text(packet));
    assert_eq!(polled(r#"2["é",1]"#), text(r#"2["\u00e9",1]"#));
    assert_eq!(polled(r#"2/café,7["😀"]"#), text(r#"2/café,7["\ud83d\ude00"]"#));
    assert_eq!(polled(r#"51-/é,["é"]"#), text(r#"51-/é,["\u00e9"]"#));
    assert_eq!(polled("0/é"), text("0/é"));
}

proptest! {
    #[test]
    fn ascii_escaping_preserves_the_value(word: String, nsp in "(/[a-zé\\[]{0,5})?") {
        let nsp = if nsp.is_empty() { "/" } else { &nsp };
        let json = serde_json::to_string(&[&word]).unwrap();
        let packet = Packet::Ack { nsp: nsp.into(), id: 3, args: Args::text(json) };
        let Message::Text(polled) = Parser::Old.polled(packet.encode().head) else { panic!("text became bytes") };
        let Ok((Packet::Ack { nsp: parsed_nsp, args, .. }, 0)) = codec::parse(&polled, &LIMITS) else { panic!("{polled}") };
        prop_assert_eq!(parsed_nsp, nsp);
        prop_assert!(args.json.is_ascii());
        prop_assert_eq!(serde_json::from_str::<[String; 1]>(&args.json).unwrap(), [word]);
    }
}
