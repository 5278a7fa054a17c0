//! Signed Engine.IO session ids. An id encodes the session's node, node generation, shard and protocol revision.
//!
//! Invariants:
//! - Only ids signed with the cluster's key parse, so a forged id never reaches a session lookup on any node.
//! - An id is a bearer secret. `Display` is for the wire only; `Debug` is for logs and omits the secret parts.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::engine::Revision;

/// Length of the signed part: node (16 bits), generation (24), revision (1), shard (7) and 96 random bits, big-endian.
const SIGNED: usize = 18;
/// Length of an id in bytes: the signed part plus a MAC truncated to 48 bits. 48 bits suffice because a guess must be
/// made online and must also match a live session.
const BYTES: usize = 24;
/// Marks an Engine.IO v3 session. The flag shares the shard byte, because a node has at most 64 shards.
const V3_FLAG: u8 = 0x80;
/// Length of the text form; a multiple of four base64 digits, so the encoding of an id is unique.
const CHARS: usize = 32;
/// Domain separation label: distinguishes this key from others derived from the cluster secret.
const KEY_LABEL: &[u8] = b"starling sid key v1";

/// The key that signs session ids; every node of a cluster derives the same one.
#[derive(Clone)]
pub struct SidKey(Hmac<Sha256>);

impl SidKey {
    /// Derives the signing key from a secret of any length.
    pub fn new(secret: &[u8]) -> SidKey {
        let digest = Sha256::new().chain_update(KEY_LABEL).chain_update(secret).finalize();
        // Pad the key with zeros, as HMAC would. A full-size key has a constructor that returns no `Result`.
        let mut block = hmac::digest::Key::<Hmac<Sha256>>::default();
        block.iter_mut().zip(digest).for_each(|(to, from)| *to = from);
        SidKey(Hmac::new(&block))
    }

    /// The untruncated MAC of the concatenation of `parts`.
    pub(crate) fn sign(&self, parts: &[&[u8]]) -> [u8; 32] {
        parts.iter().fold(self.0.clone(), |mac, part| mac.chain_update(part)).finalize().into_bytes().into()
    }

    fn mac(&self, signed: &[u8]) -> Hmac<Sha256> {
        self.0.clone().chain_update(signed)
    }
}

impl fmt::Debug for SidKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SidKey(redacted)")
    }
}

/// A session id: 24 bytes, or 32 base64url characters on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Sid([u8; BYTES]);

impl Sid {
    /// Creates a session id. Only the low 24 bits of `generation` and the low 7 bits of `shard` are stored. `random`
    /// must come from the operating system's generator.
    pub fn mint(node: u16, generation: u32, shard: u8, revision: Revision, random: [u8; 12], key: &SidKey) -> Sid {
        let mut bytes = [0; BYTES];
        let (signed, mac) = bytes.split_at_mut(SIGNED);
        signed[..2].copy_from_slice(&node.to_be_bytes());
        signed[2..5].copy_from_slice(&generation.to_be_bytes()[1..]);
        signed[5] = match revision {
            Revision::V4 => shard & !V3_FLAG,
            Revision::V3 => shard | V3_FLAG,
        };
        signed[6..].copy_from_slice(&random);
        mac.iter_mut().zip(key.mac(signed).finalize().into_bytes()).for_each(|(to, from)| *to = from);
        Sid(bytes)
    }

    /// Parses and verifies an id received from a client.
    ///
    /// # Errors
    /// Fails for any text that `mint` did not produce with the same key. Reply as for an unknown session; the two error
    /// variants differ only for metrics.
    pub fn parse(text: &str, key: &SidKey) -> Result<Sid, SidError> {
        if text.len() != CHARS {
            return Err(SidError::Malformed);
        }
        let mut bytes = [0; BYTES];
        match URL_SAFE_NO_PAD.decode_slice(text, &mut bytes) {
            Ok(BYTES) => {}
            Ok(_) | Err(_) => return Err(SidError::Malformed),
        }
        let (signed, mac) = bytes.split_at(SIGNED);
        key.mac(signed).verify_truncated_left(mac).map_err(|_| SidError::Forged)?;
        Ok(Sid(bytes))
    }

    /// The ordinal of the node that created the session.
    pub fn node(&self) -> u16 {
        u16::from_be_bytes([self.0[0], self.0[1]])
    }

    /// The low 24 bits of the node's generation, which numbers the runs of its process. Sessions from an earlier run no
    /// longer exist.
    pub fn generation(&self) -> u32 {
        u32::from_be_bytes([0, self.0[2], self.0[3], self.0[4]])
    }

    /// The index of the shard (worker thread) that serves the session.
    pub fn shard(&self) -> u8 {
        self.0[5] & !V3_FLAG
    }

    pub(crate) fn random(&self) -> &[u8] {
        &self.0[6..SIGNED]
    }

    /// The session's Engine.IO revision. It is in the id so that any node that receives a request can decode it.
    pub fn revision(&self) -> Revision {
        if self.0[5] & V3_FLAG == 0 { Revision::V4 } else { Revision::V3 }
    }
}

impl fmt::Display for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        base64::display::Base64Display::new(&self.0, &URL_SAFE_NO_PAD).fmt(f)
    }
}

impl fmt::Debug for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sid(node {}, generation {}, shard {})", self.node(), self.generation(), self.shard())
    }
}

/// Why a session id failed to parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SidError {
    /// Not 32 base64url characters.
    #[error("not a session id")]
    Malformed,
    /// Well formed, but not signed with our key.
    #[error("session id with a wrong signature")]
    Forged,
}

#[cfg(test)]
mod tests;
