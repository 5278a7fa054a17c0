//! Reads what is left of one segment. This module does no I/O.
//!
//! The checksum of a body also covers its header. A header in a damaged frame is therefore trusted if a body matches
//! it, and the bodies that follow lost headers can be found again by their checksums.

use std::ops::Range;

use super::search;
use crate::{
    codec::{Input, to_usize},
    frame::{self, Header, Item},
    index::Condition,
};

/// A search that fails reads all remaining bodies, so a segment gets only this many for guessed headers, and as many
/// for certain ones.
const FAILED_SEARCHES_MAX: u32 = 32;
/// A body that a search found must be followed by the body of one of this many later headers, or end the file. One
/// 32-bit checksum alone could match by chance at one of millions of offsets.
const CONFIRMING_HEADERS: usize = 16;

/// One result, in the order of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Salvaged<'a> {
    /// A record, with the offset of its body.
    Record {
        header: Header<'a>,
        offset: u64,
        condition: Condition,
    },
    Other(Item<'a>),
    /// A damaged part of the log begins here.
    Unreadable,
}

enum Candidate<'a> {
    /// An item of an intact frame.
    Certain(Item<'a>),
    /// These bytes of a damaged part of the log can be decoded as a header.
    Guess(Header<'a>, Range<usize>),
    Unreadable,
}

impl<'a> Candidate<'a> {
    fn header(&self) -> Option<Header<'a>> {
        match self {
            Candidate::Certain(item) => item.header(),
            Candidate::Guess(header, _) => Some(*header),
            Candidate::Unreadable => None,
        }
    }
}

pub(super) fn read<'a>(log: &'a [u8], bodies: &[u8]) -> Vec<Salvaged<'a>> {
    let candidates = candidates(log, bodies.len());
    let condition_at = |header: &Header<'_>, at: usize| {
        let stored = bodies.get(at..).and_then(|rest| rest.get(..to_usize(header.stored_len()))).unwrap_or_default();
        if header.matches(stored) {
            Condition::Live
        } else if stored.starts_with(&header.erasure_mark()) {
            Condition::Dead
        } else {
            Condition::Damaged
        }
    };
    let is_at = |header: &Header<'_>, at: usize| condition_at(header, at) != Condition::Damaged;
    // While `is_aligned`, the next body is known to start at `cursor`.
    let (mut cursor, mut is_aligned, mut guessed_to) = (0, true, 0);
    let (mut found, mut failed_searches) = (Vec::new(), [0; 2]);
    for (number, candidate) in candidates.iter().enumerate() {
        let (header, guess_end) = match candidate {
            Candidate::Certain(Item::Record(header)) => (*header, None),
            Candidate::Guess(header, bytes) if bytes.start >= guessed_to => (*header, Some(bytes.end)),
            Candidate::Guess(..) => continue,
            Candidate::Certain(item) => {
                found.push(Salvaged::Other(*item));
                continue;
            }
            Candidate::Unreadable => {
                is_aligned = false;
                found.push(Salvaged::Unreadable);
                continue;
            }
        };
        let len = to_usize(header.stored_len());
        if !is_aligned && !is_at(&header, cursor) {
            let later = || candidates[number + 1..].iter().filter_map(Candidate::header).take(CONFIRMING_HEADERS);
            let is_confirmed = |at: usize| at + len == bodies.len() || later().any(|next| is_at(&next, at + len));
            let failed = &mut failed_searches[usize::from(guess_end.is_some())];
            let search = || search::find(&header, bodies, cursor, is_confirmed);
            let Some(at) = (*failed < FAILED_SEARCHES_MAX).then(search).flatten() else {
                *failed += 1;
                continue;
            };
            cursor = at;
        }
        found.push(Salvaged::Record { header, offset: cursor as u64, condition: condition_at(&header, cursor) });
        (cursor, is_aligned, guessed_to) = (cursor + len, guess_end.is_none(), guess_end.unwrap_or(guessed_to));
    }
    found
}

fn candidates(log: &[u8], bodies_len: usize) -> Vec<Candidate<'_>> {
    let (mut candidates, mut at, mut is_readable) = (Vec::new(), 0, true);
    while at < log.len() {
        if let Some(frame) = frame::decode(&log[at..]).next() {
            candidates.extend(frame.items.into_iter().map(Candidate::Certain));
            (at, is_readable) = (at + to_usize(frame.len), true);
            continue;
        }
        if std::mem::take(&mut is_readable) {
            candidates.push(Candidate::Unreadable);
        }
        let mut input = Input::new(&log[at..]);
        if let Some(Item::Record(header)) = Item::decode(&mut input)
            && header.room.len() <= crate::ROOM_BYTES_MAX
            && to_usize(header.stored_len()) <= bodies_len
        {
            candidates.push(Candidate::Guess(header, at..log.len() - input.rest().len()));
        }
        at += 1;
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four frames of three records each.
    fn segment() -> (Vec<u8>, Vec<u8>) {
        let (mut log, mut bodies) = (Vec::new(), Vec::new());
        for number in 0..4_u8 {
            let items = [1, 2, 3].map(|at| {
                let n = number * 3 + at;
                let header = Header { slot: 1, room: b"/\0a", n: n.into(), time_ms: 1 << 40, len: n.into() };
                let body = vec![n; n.into()];
                bodies.extend([&header.checksum(&body)[..], &body].concat());
                Item::Record(header)
            });
            log.extend(frame::encode(u64::from(number) + 1, &items));
        }
        (log, bodies)
    }

    #[test]
    fn a_flipped_bit_in_the_log_costs_at_most_one_record() {
        let (log, bodies) = segment();
        let whole = read(&log, &bodies);
        assert_eq!(whole.len(), 12);
        for bit in 0..log.len() * 8 {
            let mut flipped = log.clone();
            for (flips, at) in [(1, bit / 8), (2, (bit / 8 + log.len() / 2) % log.len())] {
                flipped[at] ^= 1 << (bit % 8);
                let mut found = read(&flipped, &bodies);
                found.retain(|it| *it != Salvaged::Unreadable);
                assert!(found.len() >= 12 - flips && found.iter().all(|it| whole.contains(it)), "bit {bit}: {found:?}");
            }
        }
    }
}
