//! How far a client has got in each of its rooms, as the string that every event of a recoverable session ends with.
//!
//! Invariants: a token is absolute, so that nobody has to remember what was sent; rooms in which nothing was sent since the
//! session joined are not in it; sessions that are equally far in equal rooms have equal tokens. Reading is total, and a token
//! that somebody made up harms only himself: positions are held against what the record says (`decide`).
//!
//! Layout, in URL-safe base64: `version u8 | (place u64, n varint)* | check u16`; big-endian, `n` in groups of seven bits, the
//! lowest first. A place is a hash of a room and its lineage: a position in another lineage is another place.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mesh::room::RoomKey;
use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::ROOMS_MAX;

const VERSION: u8 = 1;
/// Longest text that is looked at: a place and the longest number for each room.
const TEXT_MAX: usize = (3 + ROOMS_MAX * (8 + 10)) * 4 / 3 + 4;

/// A room in one of its lineages.
pub(crate) fn place(room: &RoomKey, lineage: u64) -> u64 {
    xxh3_64_with_seed(room.as_bytes(), lineage)
}

/// See the module. Rises by place.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Positions(SmallVec<[(u64, u64); 2]>);

impl Positions {
    /// Everything up to `n` was sent there.
    pub(crate) fn advance(&mut self, place: u64, n: u64) {
        match self.0.binary_search_by_key(&place, |(place, _)| *place) {
            Ok(at) => self.0[at].1 = self.0[at].1.max(n),
            Err(at) => self.0.insert(at, (place, n)),
        }
    }

    /// As far as `other` is, in the same rooms.
    pub(crate) fn go_to(&mut self, other: &Positions) {
        self.0.clone_from(&other.0);
    }

    /// The place is none of the session's any more.
    pub(crate) fn forget(&mut self, place: u64) {
        self.0.retain(|(other, _)| *other != place);
    }

    /// How far the session is there; `None` = nothing was sent since it joined.
    pub(crate) fn at(&self, place: u64) -> Option<u64> {
        self.0.binary_search_by_key(&place, |(place, _)| *place).ok().map(|at| self.0[at].1)
    }

    /// The token; it needs no escapes.
    pub(crate) fn to_token(&self) -> String {
        let mut bytes: SmallVec<[u8; 64]> = SmallVec::new();
        bytes.push(VERSION);
        for (place, n) in &self.0 {
            bytes.extend_from_slice(&place.to_be_bytes());
            let mut rest = *n;
            while rest >= 0x80 {
                // The lowest seven bits, and that more follow.
                bytes.push((rest & 0x7f) as u8 | 0x80);
                rest >>= 7;
            }
            bytes.push((rest & 0x7f) as u8);
        }
        let check = check(&bytes);
        bytes.extend_from_slice(&check);
        URL_SAFE_NO_PAD.encode(&bytes)
    }

    /// What a token says; `None` if it is none of ours.
    pub(crate) fn of_token(token: &str) -> Option<Positions> {
        if token.len() > TEXT_MAX {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (body, said) = bytes.split_last_chunk::<2>()?;
        if *said != check(body) {
            return None;
        }
        let (VERSION, mut rest) = body.split_first().map(|(version, rest)| (*version, rest))? else { return None };
        let mut positions = Positions::default();
        while !rest.is_empty() {
            let (place, behind) = rest.split_first_chunk::<8>()?;
            let (n, behind) = varint(behind)?;
            positions.advance(u64::from_be_bytes(*place), n);
            rest = behind;
        }
        Some(positions)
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
