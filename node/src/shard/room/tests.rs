//! Tests of the streams, rounds and logs of rooms.
//!
//! Members are only keys here; nothing is written to a connection.

use protocol::socketio::{Args, Packet, Parser};

use bytestring::ByteString;
use mesh::slot::Position;

use super::*;

const fn member(index: u32) -> ConnKey {
    ConnKey { index, serial: 0 }
}

/// The room `a` with a member for each of `parsers`, as the only one of its shard.
fn room(log_bytes_max: usize, parsers: &[Parser]) -> (Rooms, RoomId) {
    let mut rooms = Rooms::new(log_bytes_max);
    let id = rooms.find_or_create(&RoomKey::new("/", "a"));
    for (index, parser) in (0..).zip(parsers) {
        assert!(rooms.get_mut(id).unwrap().insert(member(index), (*parser).into()));
    }
    (rooms, id)
}

fn json(room: RoomId) -> StreamId {
    StreamId { room, encoding: Parser::Json.into() }
}

fn msgpack(room: RoomId) -> StreamId {
    StreamId { room, encoding: Parser::MsgPack.into() }
}

fn excluding(except: &[ByteString]) -> DeliveryOptions<'_> {
    DeliveryOptions { except, ..DeliveryOptions::default() }
}

fn append(rooms: &mut Rooms, id: RoomId, payload: &[u8], except: &[ByteString]) {
    rooms.append(id, &Bytes::copy_from_slice(payload), excluding(except), position_notice).unwrap();
}

/// Serves up to `limit` members, and returns each with the bytes that it gets.
fn serve(rooms: &mut Rooms, id: StreamId, limit: usize) -> Vec<(u32, String)> {
    let Some((log, _)) = rooms.lend(id) else { return Vec::new() };
    let mut served = Vec::new();
    for (member, given) in rooms.next_members(id, log.end()).take(limit) {
        served.push((member.index, String::from_utf8_lossy(log.get(given..log.end()).unwrap()).into_owned()));
    }
    rooms.give_back(id, log, 0, served.len() < limit);
    served
}

/// Serves all members, and registers `cursors` new cursors as if that many lagged.
fn end(rooms: &mut Rooms, id: StreamId, cursors: usize) {
    let (log, _) = rooms.lend(id).unwrap();
    rooms.next_members(id, log.end()).for_each(drop);
    rooms.give_back(id, log, cursors, true);
}

/// A stream's pending bytes, and the number of deliveries that they count as.
fn pending(rooms: &mut Rooms, id: StreamId) -> Option<(Vec<u8>, u64)> {
    let (log, deliveries) = rooms.lend(id)?;
    let bytes = log.get(0..log.end()).unwrap().to_vec();
    rooms.give_back(id, log, 0, false);
    Some((bytes, deliveries))
}

fn skips(rooms: &Rooms, id: StreamId) -> Vec<(u64, u64)> {
    rooms.stream(id).unwrap().skips().iter().map(|skip| (skip.bytes.start, skip.bytes.end)).collect()
}

fn remove_member(rooms: &mut Rooms, id: RoomId, index: u32) {
    assert!(rooms.get_mut(id).unwrap().remove(&member(index)));
    rooms.remove_if_unused(id);
}

/// Builds a stand-in for a position notice.
fn position_notice(room: &RoomKey) -> Bytes {
    frames(&[event(&format!("[\"at\",{:?}]", room.room()))], Parser::Json).into()
}

fn event(text: &str) -> Packet {
    Packet::Event { nsp: "/".into(), id: None, args: Args::text(text) }
}

fn frames(packets: &[Packet], parser: Parser) -> Vec<u8> {
    let mut out = Vec::new();
    packets.iter().for_each(|packet| packet.encode_as(parser).put_frames(&mut out));
    out
}

#[test]
fn a_log_is_kept_only_while_a_cursor_needs_it() {
    let (mut rooms, id) = room(1024, &[Parser::Json]);
    append(&mut rooms, id, b"one", &[]);
    end(&mut rooms, json(id), 1);
    assert_eq!(rooms.log(json(id), 1, 3), Some(&b"ne"[..]));
    remove_member(&mut rooms, id, 0);
    rooms.release(json(id));
    assert!(rooms.find(&RoomKey::new("/", "a")).is_none(), "a room without members and cursors is forgotten");
}

#[test]
fn a_cursor_behind_the_start_of_the_log_reads_nothing() {
    let (mut rooms, id) = room(8, &[Parser::Json]);
    for _ in 0..10 {
        append(&mut rooms, id, b"12345678", &[]);
        end(&mut rooms, json(id), 1);
    }
    assert_eq!(rooms.log(json(id), 0, 8), None);
    assert_eq!(rooms.log(json(id), 72, 80), Some(&b"12345678"[..]));
}

#[test]
fn a_frame_is_stored_once_and_keeps_its_exclusions_until_delivered() {
    let (mut rooms, id) = room(8, &[Parser::Json, Parser::Json]);
    append(&mut rooms, id, b"a", &[]);
    append(&mut rooms, id, b"bc", &["me".into()]);
    assert_eq!(pending(&mut rooms, json(id)), Some((b"abc".to_vec(), 4)));
    assert_eq!(skips(&rooms, json(id)), [(1, 3)]);
    end(&mut rooms, json(id), 0);
    assert!(skips(&rooms, json(id)).is_empty() && pending(&mut rooms, json(id)).is_none());
}

#[test]
fn a_frame_appended_during_a_round_reaches_served_members_in_the_next() {
    let (mut rooms, id) = room(8, &[Parser::Json; 4]);
    let served = |all: &[(u32, &str)]| all.iter().map(|(n, text)| (*n, (*text).to_owned())).collect::<Vec<_>>();
    append(&mut rooms, id, b"a", &[]);
    assert_eq!(rooms.next_behind(), Some(json(id)));
    assert_eq!(serve(&mut rooms, json(id), 2), served(&[(0, "a"), (1, "a")]));
    append(&mut rooms, id, b"b", &[]);
    rooms.served(json(id));
    assert_eq!((rooms.next_behind(), rooms.next_behind()), (Some(json(id)), None), "the stream is queued once");
    assert!(rooms.get_mut(id).unwrap().insert(member(9), Encoding::default()), "a new member gets no earlier frames");
    assert_eq!(serve(&mut rooms, json(id), 9), served(&[(2, "ab"), (3, "ab")]));
    append(&mut rooms, id, b"c", &[]);
    // The last member moves into the index of the removed one.
    remove_member(&mut rooms, id, 0);
    assert_eq!(serve(&mut rooms, json(id), 2), served(&[(9, "c"), (1, "bc")]));
    remove_member(&mut rooms, id, 9);
    assert_eq!(serve(&mut rooms, json(id), 9), served(&[(2, "c")]));
    assert_eq!(
        serve(&mut rooms, json(id), 9),
        served(&[(3, "c")]),
        "the member moved to an index that was already served"
    );
    rooms.served(json(id));
    assert!(!rooms.has_pending() && serve(&mut rooms, json(id), 9).is_empty());
}

#[test]
fn rounds_reverse_direction_unless_a_member_is_behind() {
    let (mut rooms, id) = room(8, &[Parser::Json; 4]);
    let publish = |rooms: &mut Rooms, limit| {
        append(rooms, id, b"a", &[]);
        serve(rooms, json(id), limit).into_iter().map(|(member, _)| member).collect::<Vec<_>>()
    };
    assert_eq!(publish(&mut rooms, 9), [0, 1, 2, 3]);
    assert_eq!(publish(&mut rooms, 2), [3, 2]);
    assert_eq!(publish(&mut rooms, 9), [1, 0]);
    assert_eq!(publish(&mut rooms, 1), [3], "this member has waited longest");
    remove_member(&mut rooms, id, 3);
    remove_member(&mut rooms, id, 2);
    assert_eq!(publish(&mut rooms, 9), [1, 0], "removing members does not skip the others");
    assert_eq!(publish(&mut rooms, 9), [0, 1]);
}

#[test]
fn one_member_can_be_served_early_and_gets_nothing_twice() {
    let (mut rooms, id) = room(8, &[Parser::Json; 2]);
    append(&mut rooms, id, b"a", &[]);
    let (log, _) = rooms.lend(json(id)).unwrap();
    assert_eq!(rooms.take_member(json(id), &member(1), log.end()), Some(0));
    assert_eq!(rooms.take_member(json(id), &member(1), log.end()), None);
    assert_eq!(rooms.take_member(json(id), &member(7), log.end()), None);
    rooms.give_back(json(id), log, 0, false);
    assert_eq!(serve(&mut rooms, json(id), 9), [(0, "a".to_owned())]);
}

#[test]
fn every_parser_in_use_has_its_own_stream() {
    let (mut rooms, id) = room(1024, &[Parser::MsgPack, Parser::Json, Parser::MsgPack]);
    let packets = [event(r#"["first",1]"#), event(r#"["second",{"x":[null,"é"]}]"#)];
    for (packet, except) in packets.iter().zip([vec![], vec!["me".into()]]) {
        append(&mut rooms, id, &frames(std::slice::from_ref(packet), Parser::Json), &except);
    }
    assert_eq!((rooms.next_behind(), rooms.next_behind()), (Some(msgpack(id)), Some(json(id))));
    for stream in [json(id), msgpack(id)] {
        let (bytes, deliveries) = pending(&mut rooms, stream).unwrap();
        let members = if stream == json(id) { 1 } else { 2 };
        assert_eq!((deliveries, &bytes), (2 * members, &frames(&packets, stream.encoding.parser)), "{stream:?}");
        let first = frames(&packets[..1], stream.encoding.parser).len() as u64;
        assert_eq!(skips(&rooms, stream), [(first, bytes.len() as u64)], "{stream:?}");
    }
}

#[test]
fn a_stream_without_members_costs_nothing() {
    let (mut rooms, id) = room(1024, &[Parser::MsgPack]);
    let payload: Bytes = frames(&[event(r#"["e"]"#)], Parser::Json).into();
    rooms.append(id, &payload, DeliveryOptions::default(), position_notice).unwrap();
    assert!(pending(&mut rooms, json(id)).is_none(), "no member uses JSON");
    end(&mut rooms, msgpack(id), 1);
    assert!(rooms.get_mut(id).unwrap().insert(member(7), Encoding::default()));
    remove_member(&mut rooms, id, 0);
    assert!(rooms.log(msgpack(id), 0, 4).is_some(), "a cursor still needs the log");
    rooms.append(id, &payload, DeliveryOptions::default(), position_notice).unwrap();
    assert!(pending(&mut rooms, msgpack(id)).is_none(), "no member is left");
    rooms.release(msgpack(id));
    assert!(rooms.get(id).unwrap().stream(Parser::MsgPack.into()).is_none());
    assert!(rooms.get(id).unwrap().members().eq([&member(7)]));
}

#[test]
fn a_malformed_payload_is_skipped_only_for_msgpack() {
    let (mut rooms, id) = room(1024, &[Parser::Json, Parser::MsgPack]);
    rooms.append(id, &Bytes::from_static(b"\x81\x024?"), DeliveryOptions::default(), position_notice).unwrap_err();
    append(&mut rooms, id, &frames(&[event(r#"["e"]"#)], Parser::Json), &[]);
    assert_eq!((rooms.next_behind(), rooms.next_behind()), (Some(json(id)), Some(msgpack(id))));
    assert_eq!(pending(&mut rooms, msgpack(id)).unwrap().0, frames(&[event(r#"["e"]"#)], Parser::MsgPack));
}

#[test]
fn a_malformed_payload_reaches_json_members_that_joined_after_a_msgpack_member() {
    let (mut rooms, id) = room(1024, &[Parser::MsgPack, Parser::Json]);
    rooms.append(id, &Bytes::from_static(b"\x81\x024?"), DeliveryOptions::default(), position_notice).unwrap_err();
    assert_eq!((rooms.next_behind(), rooms.next_behind()), (Some(json(id)), None));
}

#[test]
fn a_room_without_a_stream_is_small() {
    assert!(size_of::<Room>() <= 128, "{} bytes", size_of::<Room>());
}

#[test]
fn members_that_requested_positions_get_them_until_they_leave() {
    let (mut rooms, id) = room(1_000, &[]);
    let positions = Encoding { positions: true, ..Encoding::default() };
    let room = rooms.get_mut(id).unwrap();
    assert!(room.insert(member(1), Encoding::default()) && room.insert(member(2), Encoding::default()));
    assert!(!room.insert(member(2), positions), "it was already a member");
    assert!(!room.insert(member(2), Encoding::default()), "a second join keeps the positions");
    assert_eq!((room.members().count(), room.encodings().len()), (2, 2));
    let payload: Bytes = frames(&[event(r#"["e",1]"#)], Parser::Json).into();
    let (plain, at) = (DeliveryOptions::default(), Some(Position { lineage: 10, n: 7 }));
    let except = ["me".into()];
    for options in [DeliveryOptions { at, ..plain }, DeliveryOptions { volatile: true, ..excluding(&except) }, plain] {
        rooms.append(id, &payload, options, position_notice).unwrap();
    }
    let positioned = StreamId { room: id, encoding: positions };
    assert_eq!(pending(&mut rooms, json(id)).unwrap().0, payload.repeat(3));
    let placed = [position_notice(&RoomKey::new("/", "a")), payload.clone()].concat();
    assert_eq!(
        pending(&mut rooms, positioned).unwrap().0,
        [&placed.repeat(2), &payload[..]].concat(),
        "a notice has no position"
    );
    let place = placed.len() as u64;
    assert_eq!(
        skips(&rooms, positioned),
        [(place, 2 * place)],
        "an excluded member does not get the position notice either"
    );
    let room = rooms.get_mut(id).unwrap();
    assert!(room.remove(&member(2)) && room.insert(member(2), Encoding::default()));
    assert_eq!(room.encodings().len(), 1);
}

#[test]
fn a_member_that_starts_to_compress_is_in_exactly_one_stream() {
    let (mut rooms, id) = room(0, &[Parser::Json]);
    let room = rooms.get_mut(id).unwrap();
    room.set_window(member(0), Window::Full);
    // A join that is processed after the WebSocket has closed.
    assert!(!room.insert(member(0), Encoding::default()));
    let compressed = Encoding { window: Some(Window::Full), ..Encoding::default() };
    assert!(room.members().count() == 1 && room.stream(compressed).is_some_and(|stream| stream.contains(&member(0))));
}

/// The room `a` with `count` members that receive presence notices, and their stream.
fn present(count: u32) -> (Rooms, StreamId) {
    let ((mut rooms, id), encoding) = (room(1_000, &[]), Encoding { presence: true, ..Encoding::default() });
    (0..count).for_each(|index| assert!(rooms.get_mut(id).unwrap().insert(member(index), encoding)));
    (rooms, StreamId { room: id, encoding })
}

#[test]
fn notices_stand_between_the_messages_of_members_with_presence_only() {
    let ((mut rooms, stream), now) = (present(1), crate::runtime::clock::now());
    assert!(rooms.get_mut(stream.room).unwrap().insert(member(1), Encoding::default()));
    rooms.append_notice(stream.room, &Bytes::from_static(b"+"), now).unwrap();
    assert!(rooms.has_pending() && rooms.poll_timeout().is_none(), "a small room holds nothing back");
    append(&mut rooms, stream.room, b"a", &[]);
    rooms.append_notice(stream.room, &Bytes::from_static(b"-"), now).unwrap();
    assert_eq!(serve(&mut rooms, stream, 9), [(0, "+a-".to_owned())]);
    assert_eq!(serve(&mut rooms, json(stream.room), 9), [(1, "a".to_owned())]);
}

#[test]
fn a_steady_stream_of_notices_costs_a_large_room_few_writes() {
    let ((mut rooms, stream), start) = (present(2_000), crate::runtime::clock::now());
    let (mut writes, mut notices) = (0, 0);
    for ms in 0..1_200 {
        let now = start + std::time::Duration::from_millis(ms);
        if ms < 1_000 {
            rooms.append_notice(stream.room, &Bytes::from_static(b"+"), now).unwrap();
        }
        rooms.release_notices(now);
        if let Some(id) = rooms.next_behind() {
            let served = serve(&mut rooms, id, 512);
            writes += served.len();
            notices += served.iter().map(|(_, text)| text.len()).sum::<usize>();
            rooms.served(id);
        }
    }
    assert_eq!((notices, rooms.has_pending(), rooms.poll_timeout()), (1_000 * 2_000, false, None));
    assert!(writes <= 11 * 2_000, "{writes} writes");
}

#[test]
fn a_message_takes_the_held_notices_along() {
    let (mut rooms, stream) = present(100);
    rooms.append_notice(stream.room, &Bytes::from_static(b"+"), crate::runtime::clock::now()).unwrap();
    assert!(!rooms.has_pending());
    append(&mut rooms, stream.room, b"a", &[]);
    assert_eq!(rooms.next_behind(), Some(stream));
    assert_eq!(serve(&mut rooms, stream, 1), [(0, "+a".to_owned())]);
}
