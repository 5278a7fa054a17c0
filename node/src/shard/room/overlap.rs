//! Delivers a broadcast once to a socket that is in several of its rooms.
//!
//! Each room gets its own copy of the message, and each copy excludes the members of the rooms before it. The mesh
//! carries at most 255 excluded names, so a large broadcast packs the earlier rooms into a single name, a *digest*: a
//! NUL character, which no room name contains, followed by a hash of each room. Digests are stored with history, so
//! their format must not change. A node that does not know digests takes one for an empty room, and may deliver
//! duplicates.

use std::collections::HashSet;

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use bytestring::ByteString;
use xxhash_rust::xxh3::xxh3_64;

const DIGEST_PREFIX: &str = "\0";
/// Characters per room in a digest: 48 bits in base64.
const HASH_CHARS: usize = 8;
/// A broadcast with more rooms and exceptions than this packs its room names into a digest of hashes.
const NAMES_MAX: usize = 128;

/// Computes the rooms that each per-room copy of a broadcast excludes, so that no socket receives it twice.
pub(crate) struct Overlap<'a> {
    rooms: &'a [ByteString],
    digest: Option<ByteString>,
}

impl<'a> Overlap<'a> {
    /// Prepares the exclusions for a broadcast to `rooms`. `exceptions` is the number of names that every copy excludes
    /// anyway.
    pub(crate) fn new(rooms: &'a [ByteString], exceptions: usize) -> Overlap<'a> {
        Overlap { rooms, digest: (rooms.len() + exceptions > NAMES_MAX).then(|| digest(rooms)) }
    }

    /// Whether the exclusions are digests, which only nodes of this cluster understand.
    pub(crate) fn is_packed(&self) -> bool {
        self.digest.is_some()
    }

    /// The names that exclude the members of the first `count` rooms.
    pub(crate) fn excluding(&self, count: usize) -> Vec<ByteString> {
        match &self.digest {
            Some(digest) if count > 0 => {
                let omitted = (self.rooms.len() - count) * HASH_CHARS;
                vec![digest.slice_ref(&digest[..digest.len() - omitted])]
            }
            Some(_) | None => self.rooms[..count].to_vec(),
        }
    }
}

/// The room hashes unpacked from the digests in a message's list of exclusions.
pub(crate) struct Digests<'a>(HashSet<&'a [u8]>);

impl<'a> Digests<'a> {
    /// Collects the digests in `except`. Does not allocate if there is none.
    pub(crate) fn among(except: &'a [ByteString]) -> Digests<'a> {
        let digests = except.iter().filter_map(|name| name.strip_prefix(DIGEST_PREFIX));
        Digests(digests.flat_map(|hashes| hashes.as_bytes().chunks(HASH_CHARS)).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a digest contains this room or socket id.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains(hash(name).as_bytes())
    }
}

/// Packs the hashes of these rooms into one name for a message's `except` list. The name starts with a dummy hash of
/// zeros, so that it is never mistaken for one of the metadata tags that the mesh stores in that list.
pub(crate) fn digest(rooms: &[ByteString]) -> ByteString {
    let hashes: String = rooms.iter().map(|room| hash(room)).collect();
    format!("{DIGEST_PREFIX}{}{hashes}", "0".repeat(HASH_CHARS)).into()
}

/// Whether an excluded name is a digest (a packed list of room hashes) rather than a room or socket id.
pub(crate) fn is_digest(name: &str) -> bool {
    name.starts_with(DIGEST_PREFIX)
}

fn hash(room: &str) -> String {
    STANDARD_NO_PAD.encode(&xxh3_64(room.as_bytes()).to_be_bytes()[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_rooms_are_excluded_by_name_and_many_by_one_digest() {
        let rooms: Vec<ByteString> = (0..300).map(|n| format!("room-{n}").into()).collect();
        assert_eq!(Overlap::new(&rooms[..64], 64).excluding(2), rooms[..2]);
        let many = Overlap::new(&rooms, 0);
        assert!(many.excluding(0).is_empty());
        let except = many.excluding(299);
        let digests = Digests::among(&except);
        let named = |room: &ByteString| digests.contains(room);
        assert!(except.len() == 1 && rooms[..299].iter().all(named) && !named(&rooms[299]));
    }

    #[test]
    fn no_digest_begins_with_a_letter() {
        let rooms: Vec<ByteString> = (0..300).map(|n| format!("room-{n}").into()).collect();
        for first in 0..100 {
            assert!(Overlap::new(&rooms[first..], 0).excluding(1)[0].starts_with("\x000"), "{first}");
        }
    }

    /// The first six bytes of the XXH3 test vector for empty input, 0x2D06800538D394C2.
    #[test]
    fn the_hash_is_frozen() {
        assert_eq!(hash(""), "LQaABTjT");
    }
}
