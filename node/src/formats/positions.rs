//! The recovery token: a client's position in each of its rooms, appended to every event of a recoverable session.
//! Socket.IO calls it the offset. In worker mode it also has a position for each worker, with the worker's id as the key.
//!
//! Invariants:
//! - A token is absolute, so the server need not remember what it sent.
//! - It omits rooms in which nothing was sent since the session joined.
//! - Sessions at the same positions in the same rooms have equal tokens.
//! - Parsing accepts any input without panicking. A forged token harms only its sender, because positions are checked
//!   against the record.
//!
//! Layout, in URL-safe base64: `version u8 | (room_hash u64, n varint)* | check u16`. Integers are big-endian; the
//! offset `n` is in groups of seven bits, lowest first. The hash covers the room and its lineage, so a position from
//! another lineage never matches.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mesh::room::RoomKey;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const VERSION: u8 = 1;
/// The longest token that is parsed: a key and the longest varint for each of 2,048 rooms and workers.
const TEXT_MAX: usize = (3 + 2_048 * (8 + 10)) * 4 / 3 + 4;

/// Hashes a room and its epoch (`lineage`), to identify the room in a recovery token.
pub(crate) fn room_hash(room: &RoomKey, lineage: u64) -> u64 {
    xxh3_64_with_seed(room.as_bytes(), lineage)
}

/// A session's last delivered offset in each room, sorted by room hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Positions(SmallVec<(u64, u64), 2>);

impl Positions {
    /// Records that everything up to offset `n` was sent in a room.
    pub(crate) fn advance(&mut self, room_hash: u64, n: u64) {
        match self.0.binary_search_by_key(&room_hash, |(room_hash, _)| *room_hash) {
            Ok(at) => self.0[at].1 = self.0[at].1.max(n),
            Err(at) => self.0.insert(at, (room_hash, n)),
        }
    }

    /// Replaces these positions with those of `other`.
    pub(crate) fn copy_from(&mut self, other: &Positions) {
        self.0.clone_from(&other.0);
    }

    /// Removes the position in a room.
    pub(crate) fn forget(&mut self, room_hash: u64) {
        self.0.retain(|(other, _)| *other != room_hash);
    }

    /// The offset in a room, or `None` if nothing was sent there since the session joined.
    pub(crate) fn at(&self, room_hash: u64) -> Option<u64> {
        self.0.binary_search_by_key(&room_hash, |(room_hash, _)| *room_hash).ok().map(|at| self.0[at].1)
    }

    /// As [`Positions::at`], with 0 for none.
    pub(crate) fn of(&self, key: u64) -> u64 {
        self.at(key).unwrap_or(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Advances to every position of `other`.
    pub(crate) fn merge(&mut self, other: &Positions) {
        other.iter().for_each(|(key, n)| self.advance(key, n));
    }

    /// Whether no position of `other` is ahead.
    pub(crate) fn covers(&self, other: &Positions) -> bool {
        other.iter().all(|(key, n)| self.of(key) >= n)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(u64) -> bool) {
        self.0.retain(|(key, _)| keep(*key));
    }

    /// Encodes the positions as a token, which needs no JSON escapes.
    pub(crate) fn to_token(&self) -> String {
        let mut bytes: SmallVec<u8, 64> = SmallVec::new();
        bytes.push(VERSION);
        for (room_hash, n) in &self.0 {
            bytes.extend(room_hash.to_be_bytes());
            let mut rest = *n;
            while rest >= 0x80 {
                // The lowest seven bits, with the continuation bit set.
                bytes.push((rest & 0x7f) as u8 | 0x80);
                rest >>= 7;
            }
            bytes.push((rest & 0x7f) as u8);
        }
        let check = check(&bytes);
        bytes.extend(check);
        URL_SAFE_NO_PAD.encode(&bytes)
    }

    /// Parses a token. Returns `None` if it is malformed.
    pub(crate) fn from_token(token: &str) -> Option<Positions> {
        if token.len() > TEXT_MAX {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (body, checksum) = bytes.split_last_chunk::<2>()?;
        if *checksum != check(body) {
            return None;
        }
        let (VERSION, mut rest) = body.split_first().map(|(version, rest)| (*version, rest))? else { return None };
        let mut positions = Positions::default();
        while !rest.is_empty() {
            let (room_hash, tail) = rest.split_first_chunk::<8>()?;
            let (n, tail) = varint(tail)?;
            positions.advance(u64::from_be_bytes(*room_hash), n);
            rest = tail;
        }
        Some(positions)
    }
}

impl FromIterator<(u64, u64)> for Positions {
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(pairs: I) -> Positions {
        let mut positions = Positions::default();
        pairs.into_iter().for_each(|(key, n)| positions.advance(key, n));
        positions
    }
}

impl Serialize for Positions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_token())
    }
}

impl<'de> Deserialize<'de> for Positions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Positions, D::Error> {
        Positions::from_token(&String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("invalid positions"))
    }
}

fn check(bytes: &[u8]) -> [u8; 2] {
    let [high, low, ..] = xxh3_64(bytes).to_be_bytes();
    [high, low]
}

fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut n = 0_u64;
    for (at, byte) in bytes.iter().enumerate().take(10) {
        n |= u64::from(byte & 0x7f).checked_shl(u32::try_from(7 * at).ok()?)?;
        if byte & 0x80 == 0 {
            return Some((n, &bytes[at + 1..]));
        }
    }
    None
}
