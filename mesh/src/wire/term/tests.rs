//! Golden tests for the encoding of term messages and replicated frames.

use bytes::Bytes;
use bytestring::ByteString;

use super::*;
use crate::{
    room::RoomKey,
    wire::{
        address::{Address, Purpose},
        message::{
            Control, DecodeError, Frame, LaneMessage, Origin, REPLICATE_HEADER, decode_replicate, encode_replicate,
            plain,
        },
    },
};

fn incarnation(node: u16) -> Incarnation {
    Incarnation { node: NodeId(node), generation: 7 }
}

fn term(number: u32) -> Term {
    let id = TermId { number, lineage: 9 };
    let triple = ReplicaSet { owner: incarnation(0), replica: Some(incarnation(1)), witness: None };
    Term { id, parent: TermId { number: number - 1, ..id }, triple }
}

fn frame() -> Frame {
    let room = RoomKey::new("/", "lobby");
    Frame {
        slot: room.slot(),
        room,
        lineage: 9,
        term: 2,
        n: 4,
        prev: 3,
        origin: Origin { node: NodeId(3), generation: 5, shard: 1, oseq: 5 },
        time_ms: 1,
        flags: 0,
        id: ByteString::new(),
        from: ByteString::new(),
        except: Vec::new(),
        payload: Bytes::from_static(b"x"),
    }
}

#[test]
fn the_encoding_of_term_messages_is_stable() {
    let id = TermId { number: 2, lineage: 9 };
    let known = { [(9, 300), (0, 0), (0, 0), (0, 0), (0, 0), (0, 0), (0, 0), (0, 0)] };
    // A term: its number and epoch, its parent's number and epoch, the owner, the replica (present) and the witness
    // (absent).
    let [two, three] = [[2, 9, 1, 9, 0, 7, 1, 1, 7, 0], [3, 9, 2, 9, 0, 7, 1, 1, 7, 0]];
    let golden: [(TermMessage, Vec<u8>); 7] = [
        (TermMessage::Ask { term: term(2), next: term(3) }, [&[0][..], &two, &three].concat()),
        (TermMessage::Exists(term(2)), [&[1][..], &two].concat()),
        (
            TermMessage::Began { term: term(2), from: 1, stamped: id, base: 300 },
            [&[2][..], &two, &[1, 2, 9, 251, 44, 1]].concat(),
        ),
        (TermMessage::Ack { term: id, n: Some(4), whole: true }, vec![3, 2, 9, 1, 4, 1]),
        (TermMessage::Shown { term: id, n: 3 }, vec![4, 2, 9, 3]),
        (TermMessage::Yield { term: term(2) }, [&[5][..], &two].concat()),
        (TermMessage::Welcome { term: term(2), known }, [&[6][..], &two, &[9, 251, 44, 1], &[0; 14]].concat()),
    ];
    for (message, bytes) in golden {
        let control = Control::Slot { slot: 300, say: message };
        let encoded = control.encode();
        assert_eq!(encoded, [&[0x21, 11, 251, 44, 1][..], &bytes].concat(), "{message:?}");
        assert_eq!(LaneMessage::decode(&encoded), Ok(LaneMessage::Control(control)));
        assert_eq!(Address::peek(&encoded), Ok(Address::Slot(300)));
    }
    assert_eq!(Control::Told { shard: 1, of: 2, lane: 3 }.encode()[..], [0x21, 12, 1, 2, 3]);
    assert_eq!(Control::Beat.encode()[..], [0x21, 13]);
}

#[test]
fn a_replicated_frame_is_the_room_frame_behind_a_term_id() {
    let id = TermId { number: 6, lineage: 9 };
    let encoded = encode_replicate(id, &frame());
    assert_eq!(encoded[..REPLICATE_HEADER], [0x25, 1, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 9]);
    assert_eq!(plain(&encoded), frame().encode());
    assert_eq!(decode_replicate(encoded.clone()), Ok((id, frame())));
    assert_eq!(Address::peek(&encoded), Ok(Address::Slot(frame().slot)));
    assert_eq!(Purpose::peek(&encoded), Some(Purpose::Keep));
    for end in 0..encoded.len() - frame().payload.len() {
        assert!(decode_replicate(encoded.slice(..end)).is_err(), "{end} bytes were accepted as a complete frame");
    }
    assert_eq!(decode_replicate(encode_replicate(id, &Frame { n: 0, ..frame() })), Err(DecodeError::MalformedName));
}

#[test]
fn the_purpose_of_a_frame_is_read_from_its_header() {
    assert_eq!(Purpose::peek(&frame().encode()), Some(Purpose::Show));
    assert_eq!(Purpose::peek(&Frame { term: 0, ..frame() }.encode()), Some(Purpose::Publish));
    assert_eq!(Purpose::peek(&Control::Beat.encode()), None);
}
