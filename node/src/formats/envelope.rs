//! Encodes events as the payloads that members receive, and formats stored payloads as history items.
//!
//! Invariants:
//! - Arguments are never parsed deeper than the elements of their array.
//! - A publish is encoded once, on the node where it originates.
//! - A history item contains exactly the event name and argument text that members received.

mod inline;
mod name;
mod placeholder;

use std::{borrow::Cow, fmt::Write as _};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use bytestring::ByteString;
use mesh::{room::RoomKey, wire::message::Frame};
use protocol::{
    engine::{Message, frame},
    socketio::{Args, Encoded, Parser, encode_event, placeholders},
};
use serde_json::{Value, json};

pub(crate) use inline::{from_text, to_text};
pub(crate) use name::{EventName, Name};
pub(crate) use placeholder::names_each_once;

/// Maximum attachments that the stock client's parser accepts in one packet (since socket.io-parser 4.2.6).
pub(crate) const ATTACHMENTS_MAX: usize = 10;

/// Prepends an event name to its arguments, which must be a JSON array.
pub(crate) fn named<'a>(event: impl Into<EventName<'a>>, args: &Args) -> Args {
    Args { json: array(event.into(), args).concat().into(), attachments: args.attachments.clone() }
}

/// The arguments of an event without its name. The attachments are shared.
pub(crate) fn without_name(all: &Args) -> Args {
    // The decoder has checked that this is an array that starts with the name.
    let args: Vec<&str> = all.elements().unwrap_or_default().iter().skip(1).map(|element| element.get()).collect();
    Args { json: format!("[{}]", args.join(",")).into(), attachments: all.attachments.clone() }
}

/// Encodes the payload of a publish: the WebSocket frames that every JSON member receives.
///
/// With `id`, the event expects an ack, and all recipients use that ack id.
pub(crate) fn payload<'a>(namespace: &str, event: impl Into<EventName<'a>>, id: Option<u64>, args: &Args) -> Bytes {
    let array = array(event.into(), args);
    let parts = array.each_ref().map(|part| part.as_bytes());
    frames(&encode_event(namespace, id, &parts, &args.attachments))
}

/// The parts of an event's JSON array: the name, and the unchanged text of the arguments.
fn array<'a>(event: EventName<'_>, args: &'a Args) -> [Cow<'a, str>; 4] {
    let name = event.to_json();
    let inside = args.json.trim_ascii_start().strip_prefix('[').unwrap_or("]");
    let comma = if inside.trim_ascii_start().starts_with(']') { "" } else { "," };
    ["[".into(), name.into(), comma.into(), inside.into()]
}

fn frames(packet: &Encoded) -> Bytes {
    let mut out = Vec::new();
    packet.put_frames(&mut out);
    Bytes::from(out.into_boxed_slice())
}

/// Decodes a payload into an event's array, name first. Returns `None` if it is not a valid event payload.
pub(crate) fn open(payload: &Bytes, namespace: &str) -> Option<Args> {
    let mut messages = frame::messages(payload);
    let Some(Ok(Message::Text(text))) = messages.next() else { return None };
    let json = text.slice_ref(array_of(&text, namespace)?);
    let mut attachments = Vec::new();
    for message in messages {
        match message {
            Ok(Message::Binary(bytes)) => attachments.push(bytes),
            Ok(Message::Text(_)) | Err(_) => return None,
        }
    }
    // Verify that every placeholder has an attachment. The same check ran when the event was first received.
    placeholders(&json, attachments.len()).ok()?;
    Some(Args { json, attachments })
}

/// Decodes a frame into its event's name and arguments. Returns `None` if it holds no valid event.
pub(crate) fn opened(frame: &Frame) -> Option<(String, Args)> {
    event_of(&frame.payload, frame.room.namespace())
}

/// Decodes a payload into its event's name and arguments. Returns `None` if it holds no valid event.
pub(crate) fn event_of(payload: &Bytes, namespace: &str) -> Option<(String, Args)> {
    let all = open(payload, namespace)?;
    let name = all.event_name().ok()?.into_owned();
    let args = without_name(&all);
    Some((name, args))
}

/// The JSON array of an encoded event, which follows its type, attachment count and namespace.
fn array_of<'a>(text: &'a str, namespace: &str) -> Option<&'a str> {
    let text = match text.split_at_checked(1)? {
        ("2", rest) => rest,
        ("5", rest) => rest.split_once('-')?.1,
        _ => return None,
    };
    if namespace == "/" { Some(text) } else { text.strip_prefix(namespace)?.strip_prefix(',') }
}

/// History formatted for an ack: a JSON array of items, and the attachments that their placeholders refer to.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Items {
    /// The JSON text of the array.
    pub(crate) json: String,
    /// The attachments, indexed by placeholder number.
    pub(crate) attachments: Vec<Bytes>,
}

/// Formats frames as history items for a client with this parser.
///
/// Binary values are normally sent as attachments. They are sent as `{"$base64": "…"}` instead if they exceed the ten
/// attachments of a JSON packet, or if an event without attachments contains a literal placeholder, which any client
/// can publish.
pub(crate) fn items<'a>(frames: impl Iterator<Item = &'a Frame>, parser: Parser) -> Items {
    let opened: Vec<(&Frame, Args)> =
        frames.filter_map(|frame| Some((frame, open(&frame.payload, frame.room.namespace())?))).collect();
    let total: usize = opened.iter().map(|(_, args)| args.attachments.len()).sum();
    let forged = opened.iter().any(|(_, args)| args.attachments.is_empty() && placeholder::may_occur(&args.json));
    let fits = match parser {
        Parser::Json | Parser::Old => total <= ATTACHMENTS_MAX,
        // msgpack encodes binary values inline, so it has no limit.
        Parser::MsgPack => true,
    };
    let inline = fits && !forged;
    let mut items = Items { json: String::from("["), attachments: Vec::new() };
    for (frame, args) in &opened {
        let before = items.json.len();
        if before > 1 {
            items.json.push(',');
        }
        if put_item(&mut items, frame, args, inline).is_none() {
            items.json.truncate(before);
        }
    }
    items.json.push(']');
    items
}

/// Formats one frame as a history item, with binary values as `{"$base64": "…"}`. Returns `None` if it holds no valid
/// event.
pub(crate) fn item(frame: &Frame) -> Option<String> {
    let mut items = Items::default();
    put_item(&mut items, frame, &open(&frame.payload, frame.room.namespace())?, false)?;
    Some(items.json)
}

fn put_item(items: &mut Items, frame: &Frame, args: &Args, inline: bool) -> Option<()> {
    let elements = args.elements().ok()?;
    let (event, rest) = elements.split_first()?;
    let (offset, epoch, event) = (frame.n, epoch(frame.lineage), event.get());
    write!(items.json, r#"{{"offset":{offset},"epoch":"{epoch}","event":{event},"args":["#).ok()?;
    for (at, arg) in rest.iter().enumerate() {
        if at > 0 {
            items.json.push(',');
        }
        if args.attachments.is_empty() {
            items.json.push_str(arg.get());
        } else {
            put_binary(items, arg.get(), &args.attachments, inline);
        }
    }
    write!(items.json, r#"],"time_ms":{}"#, frame.time_ms).ok()?;
    if !frame.from.is_empty() {
        write!(items.json, r#","from":{}"#, serde_json::to_string(&*frame.from).ok()?).ok()?;
    }
    items.json.push('}');
    Some(())
}

/// Renumbers an argument's placeholders for the reply's attachments, or replaces them with base64. A publish refers to
/// each attachment once (`names_each_once`), so a reply never holds one twice.
fn put_binary(items: &mut Items, arg: &str, own: &[Bytes], inline: bool) {
    let Items { json, attachments } = items;
    placeholder::replace(arg, own.len(), json, |num, json| {
        let bytes = own.get(num).map_or(&[][..], |bytes| bytes);
        if inline {
            // Writing to a string cannot fail.
            let _ = write!(json, r#"{{"_placeholder":true,"num":{}}}"#, attachments.len());
            attachments.push(own.get(num).cloned().unwrap_or_default());
        } else {
            inline::put(bytes, json);
        }
    });
}

/// Formats a numeric epoch (`lineage`) as the string that clients see.
pub(crate) fn epoch(lineage: u64) -> String {
    URL_SAFE_NO_PAD.encode(lineage.to_be_bytes())
}

/// Parses a client's epoch string into the numeric epoch. Returns `None` if it is malformed.
pub(crate) fn lineage(epoch: &str) -> Option<u64> {
    let bytes = URL_SAFE_NO_PAD.decode(epoch).ok()?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// Encodes the payload of an event that the node itself emits.
pub(crate) fn notice(namespace: &str, event: &str, body: &Value) -> Bytes {
    let array = json!([event, body]).to_string();
    frames(&encode_event(namespace, None, &[array.as_bytes()], &[]))
}

/// Encodes the payload of a presence notice. `member` is the member's JSON text.
pub(crate) fn member_notice(room: &RoomKey, event: &str, member: &str) -> Bytes {
    // Serializing a string cannot fail.
    let name = |name: &str| serde_json::to_string(name).unwrap_or_default();
    let array = format!(r#"[{},{{"room":{},"member":{member}}}]"#, name(event), name(room.room()));
    frames(&encode_event(room.namespace(), None, &[array.as_bytes()], &[]))
}

/// Wraps a JSON object as the arguments of an ack.
pub(crate) fn ack_args(object: &str, attachments: Vec<Bytes>) -> Args {
    Args { json: ByteString::from(["[", object, "]"].concat()), attachments }
}

#[cfg(test)]
pub(crate) mod tests {
    use mesh::{NodeId, wire::message::Origin};

    use super::*;

    /// Builds the frame at offset `n` of a room.
    pub(crate) fn frame_of(namespace: &str, n: u64, payload: Bytes) -> Frame {
        let room = RoomKey::new(namespace, "a");
        let origin = Origin { node: NodeId(0), generation: 1, shard: 0, oseq: n };
        let none = ByteString::new();
        Frame {
            slot: room.slot(),
            room,
            lineage: 1,
            term: 1,
            n,
            prev: n - 1,
            origin,
            time_ms: 7,
            flags: 0,
            id: none.clone(),
            from: none,
            except: vec![],
            payload,
        }
    }

    #[test]
    fn a_payload_is_the_event_as_members_receive_it() {
        let messages =
            |args: &str| frame::messages(&payload("/chat", "say \"hi\"", None, &Args::text(args))).collect::<Vec<_>>();
        assert_eq!(messages(r#"[1,{"x":"é"}]"#), [Ok(Message::Text(r#"2/chat,["say \"hi\"",1,{"x":"é"}]"#.into()))]);
        assert_eq!(messages(" [ ]"), [Ok(Message::Text(r#"2/chat,["say \"hi\"" ]"#.into()))]);
    }

    fn binary(arg: &str, attachments: &[&'static [u8]], n: u64) -> Frame {
        let attachments: Vec<Bytes> = attachments.iter().map(|bytes| Bytes::from_static(bytes)).collect();
        frame_of("/", n, payload("/", "b", None, &Args { json: format!("[{arg}]").into(), attachments }))
    }

    const PLACEHOLDER: &str = r#"{"_placeholder":true,"num":0}"#;

    #[test]
    fn an_item_preserves_the_text_of_the_event_and_arguments() {
        let text = r#"{"z":1,"a":123456789012345678901234567890,"cut":"\ud83d","big":1e999}"#;
        let frame = frame_of("/[odd", 3, payload("/[odd", "e", None, &Args::text(format!("[{text},[1, 2]]"))));
        let items = items([&frame].into_iter(), Parser::Json);
        let epoch = epoch(1);
        let expected = format!(r#"[{{"offset":3,"epoch":"{epoch}","event":"e","args":[{text},[1, 2]],"time_ms":7}}]"#);
        assert_eq!(items, Items { json: expected, attachments: vec![] });
    }

    #[test]
    fn binary_items_share_one_list_of_attachments() {
        let deep = format!(r#"{{"deep":{PLACEHOLDER}}}"#);
        let frames = [binary(&deep, &[b"1"], 1), binary(&deep, &[b"2"], 2)];
        let items = items(frames.iter(), Parser::Json);
        assert!(items.json.contains(r#""args":[{"deep":{"_placeholder":true,"num":1}}]"#), "{}", items.json);
        assert_eq!(items.attachments, [Bytes::from_static(b"1"), Bytes::from_static(b"2")]);
    }

    #[test]
    fn too_many_attachments_become_base64() {
        let frames: Vec<Frame> = (1..=11).map(|n| binary(PLACEHOLDER, &[b"hi"], n)).collect();
        let native = items(frames.iter(), Parser::MsgPack);
        assert_eq!(native.attachments.len(), 11, "msgpack has no limit");
        let items = items(frames.iter(), Parser::Json);
        assert!(items.attachments.is_empty());
        assert_eq!(items.json.matches(r#"{"$base64":"aGk="}"#).count(), 11);
    }

    #[test]
    fn a_forged_placeholder_refers_to_no_attachment() {
        let frames = [binary(r#"{"_placeholder":true,"num":99}"#, &[], 1), binary(PLACEHOLDER, &[b"hi"], 2)];
        let items = items(frames.iter(), Parser::Json);
        assert!(items.attachments.is_empty(), "the reply would be a binary packet with the invalid placeholder 99");
        assert!(items.json.contains(r#""args":[{"_placeholder":true,"num":99}]"#), "{}", items.json);
    }

    /// A placeholder with extra keys must be renumbered too, or it would refer to another event's attachment.
    #[test]
    fn placeholders_with_extra_keys_are_renumbered() {
        let more = r#"{"_placeholder":true,"num":0,"x":1}"#;
        let frames = [binary(PLACEHOLDER, &[b"hi"], 1), binary(more, &[b"ho"], 2)];
        let items = items(frames.iter(), Parser::Json);
        assert!(items.json.contains(r#""args":[{"_placeholder":true,"num":1}]"#), "{}", items.json);
        assert_eq!(items.attachments, [Bytes::from_static(b"hi"), Bytes::from_static(b"ho")]);
    }

    #[test]
    fn an_epoch_round_trips_and_garbage_is_rejected() {
        assert_eq!(lineage(&epoch(0x0102_0304)), Some(0x0102_0304));
        assert_eq!(lineage("not an epoch"), None);
        assert_eq!(lineage(""), None);
    }
}
