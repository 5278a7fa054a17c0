//! Splits a full member list into parts that fit in control messages, and reassembles it.
//!
//! Invariants:
//! - The parts of one list are consecutive in their lane, and the first and the last are flagged.
//! - A new first part discards the unfinished list.
//! - An unfinished list has the same member limit as a complete one.
//!
//! Layout of a part's members, big-endian: `(node u16 | id len u16 | body len u16 | id | body)*`.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};

use crate::{
    NodeId,
    slot::api::Member,
    wire::{fields::take_text, message::DecodeError, presence::Part},
};

/// The most members listed per room. Further joins with presence fail with `limit_reached`.
pub(super) const MEMBERS_MAX: usize = 10_000;
/// The size limit of one part, well below that of a control message.
const PART_BYTES: usize = 32 * 1024;

/// One decoded part of a member list.
#[derive(Debug)]
pub(super) struct DecodedPart {
    first: bool,
    last: bool,
    members: Vec<(NodeId, Member)>,
}

impl DecodedPart {
    /// Decodes a part's members.
    pub(super) fn decode(Part { first, last, members }: Part<'_>) -> Result<DecodedPart, DecodeError> {
        let mut bytes = Bytes::copy_from_slice(members);
        let mut members = Vec::new();
        while bytes.has_remaining() {
            let node = NodeId(bytes.try_get_u16()?);
            let id_len = usize::from(bytes.try_get_u16()?);
            let body_len = usize::from(bytes.try_get_u16()?);
            let (id, body) = (take_text(&mut bytes, id_len)?, take_text(&mut bytes, body_len)?);
            members.push((node, Member { id, body }));
        }
        Ok(DecodedPart { first, last, members })
    }
}

/// Fuzz target: checks that decoded members encode to the same bytes.
#[cfg(fuzzing)]
pub(crate) fn assert_one_form(members: &[u8]) {
    let Ok(part) = DecodedPart::decode(Part { first: true, last: true, members }) else { return };
    let again = in_parts(part.members.into_iter(), |part| Bytes::copy_from_slice(part.members));
    assert_eq!(again.concat(), members);
}

/// Splits `members` into parts and encodes each with `encode`.
pub(super) fn in_parts(
    members: impl Iterator<Item = (NodeId, Member)>,
    encode: impl Fn(Part<'_>) -> Bytes,
) -> Vec<Bytes> {
    let mut parts: Vec<Vec<u8>> = vec![Vec::new()];
    for (node, Member { id, body }) in members {
        // Both lengths always fit: an id has less than 300 bytes, and a body little more than the kilobyte allowed for a member's
        // `info`.
        let (Ok(id_len), Ok(body_len)) = (u16::try_from(id.len()), u16::try_from(body.len())) else { continue };
        if parts.last().is_some_and(|part| part.len() + id.len() + body.len() > PART_BYTES) {
            parts.push(Vec::new());
        }
        let Some(part) = parts.last_mut() else { continue };
        part.put_u16(node.0);
        part.put_u16(id_len);
        part.put_u16(body_len);
        part.put_slice(id.as_bytes());
        part.put_slice(body.as_bytes());
    }
    let last = parts.len() - 1;
    let encode = |(at, members): (usize, &Vec<u8>)| encode(Part { first: at == 0, last: at == last, members });
    parts.iter().enumerate().map(encode).collect()
}

/// Partly received member lists, by sender.
#[derive(Debug, Default)]
pub(super) struct Incoming(BTreeMap<NodeId, Vec<(NodeId, Member)>>);

impl Incoming {
    /// Adds a part, and returns the whole list if it was the last.
    pub(super) fn add(&mut self, from: NodeId, part: DecodedPart) -> Option<Vec<(NodeId, Member)>> {
        let DecodedPart { first, last, members } = part;
        if first {
            self.0.insert(from, Vec::new());
        }
        // Ignore a list whose first part is missing. Its sender will resend it.
        let gathered = self.0.get_mut(&from)?;
        gathered.extend(members);
        if gathered.len() > MEMBERS_MAX {
            self.0.remove(&from);
            return None;
        }
        if last { self.0.remove(&from) } else { None }
    }

    pub(super) fn forget(&mut self, from: NodeId) {
        self.0.remove(&from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_part_is_stable_and_truncation_is_rejected() {
        let member = Member { id: "ab".into(), body: "{}".into() };
        let parts = in_parts([(NodeId(258), member)].into_iter(), |part| {
            assert!(part.first && part.last);
            Bytes::copy_from_slice(part.members)
        });
        assert_eq!(parts, [&[1, 2, 0, 2, 0, 2, b'a', b'b', b'{', b'}'][..]]);
        for end in 1..parts[0].len() {
            let part = Part { first: true, last: true, members: &parts[0][..end] };
            assert!(DecodedPart::decode(part).is_err(), "{end} bytes");
        }
    }

    #[test]
    fn a_large_list_is_split_into_parts_and_reassembled() {
        let members =
            (0..300u16).map(|n| (NodeId(n), Member { id: format!("{n}").into(), body: "x".repeat(1_000).into() }));
        let members: Vec<(NodeId, Member)> = members.collect();
        let mut incoming = Incoming::default();
        let mut complete = Vec::new();
        let marks = std::cell::RefCell::new(Vec::new());
        let parts = in_parts(members.clone().into_iter(), |part| {
            assert!(part.members.len() <= PART_BYTES);
            marks.borrow_mut().push((part.first, part.last));
            Bytes::copy_from_slice(part.members)
        });
        for (bytes, (first, last)) in parts.iter().zip(marks.into_inner()) {
            let part = DecodedPart::decode(Part { first, last, members: bytes }).unwrap();
            complete.extend(incoming.add(NodeId(1), part));
        }
        assert_eq!(complete, [members]);
        let late = DecodedPart { first: false, last: true, members: Vec::new() };
        assert_eq!(incoming.add(NodeId(1), late), None, "a list without its first part");
    }
}
