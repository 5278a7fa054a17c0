//! Public socket ids. An id encodes the socket's node and shard, and is signed with the cluster's key.
//!
//! Unlike the session's `Sid`, a socket id is not secret and grants nothing. It is signed because every socket is in a
//! room named after its id, and every node must be able to distinguish such rooms from ordinary ones.
//!
//! An id has two forms. The plain one begins with its node and shard. In the masked one every character looks random,
//! because applications name guests and rooms after a part of the id. Stored sessions can still have plain ids.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use crate::{Sid, SidKey, engine::Revision, socketio::ROOT_NAMESPACE};

/// Length of the signed part: node (16 bits), shard (8) and 64 random bits, big-endian.
const SIGNED: usize = 11;
/// Length of the signed part plus a MAC truncated to 32 bits. A random room name passes as an id with a chance of one
/// in two billion.
const BYTES: usize = 15;
/// Length of the text form, as long as the reference server's ids.
pub const CHARS: usize = 20;
/// Domain separation label: session ids are signed with the same key.
const LABEL: &[u8] = b"socket";
/// Domain separation label for socket ids derived from a legacy client's session id.
const LEGACY_LABEL: &[u8] = b"old socket";

/// The last random bytes of a legacy client's session id if its socket ids are masked, so that all nodes derive the same.
const MASK_MARK: [u8; 3] = *b"msk";

/// Creates a socket id in the plain form. `random` must come from the operating system's generator.
pub fn mint(node: u16, shard: u8, random: [u8; 8], key: &SidKey) -> String {
    URL_SAFE_NO_PAD.encode(signed(node, shard, random, key))
}

/// As [`mint`], in the masked form.
pub fn mint_masked(node: u16, shard: u8, random: [u8; 8], key: &SidKey) -> String {
    URL_SAFE_NO_PAD.encode(toggle_mask(signed(node, shard, random, key)))
}

/// Changes the random bytes for a legacy client's session id, so that [`of_own_name`] derives masked ids from it. With
/// its MAC, the session id still has 120 secret bits.
pub fn mark_for_masking(mut random: [u8; 12]) -> [u8; 12] {
    random[12 - MASK_MARK.len()..].copy_from_slice(&MASK_MARK);
    random
}

fn signed(node: u16, shard: u8, random: [u8; 8], key: &SidKey) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    bytes[..2].copy_from_slice(&node.to_be_bytes());
    bytes[2] = shard;
    bytes[3..SIGNED].copy_from_slice(&random);
    let mac = key.sign(&[LABEL, &bytes[..SIGNED]]);
    bytes[SIGNED..].copy_from_slice(&mac[..BYTES - SIGNED]);
    bytes
}

/// Combines the node and the shard with three other parts of the id, so that they also repeat none of those.
fn toggle_mask(mut bytes: [u8; BYTES]) -> [u8; BYTES] {
    for index in 0..3 {
        bytes[index] ^= bytes[index + 3] ^ bytes[index + 7] ^ bytes[index + 12];
    }
    bytes
}

fn decode(name: &str) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    (name.len() == CHARS && URL_SAFE_NO_PAD.decode_slice(name, &mut bytes) == Ok(BYTES)).then_some(bytes)
}

/// The id that a Socket.IO 1 or 2 client computes for its own socket. It contains the session id, so it is secret.
pub fn own_name(sid: &Sid, namespace: &str) -> String {
    if namespace == ROOT_NAMESPACE { sid.to_string() } else { format!("{namespace}#{sid}") }
}

/// Derives the public socket id from the id that a Socket.IO 1 or 2 client computes ([`own_name`]); `None` if `name` is
/// not such an id. The derivation is one-way: the public id does not reveal the session id.
pub fn of_own_name(name: &str, key: &SidKey) -> Option<String> {
    let sid = name.rsplit_once('#').map_or(name, |(_, sid)| sid);
    let sid = Sid::parse(sid, key).ok().filter(|sid| sid.revision() == Revision::V3)?;
    let [a, b, c, d, e, f, g, h, ..] = key.sign(&[LEGACY_LABEL, name.as_bytes()]);
    let mint = if sid.random().ends_with(&MASK_MARK) { mint_masked } else { mint };
    Some(mint(sid.node(), sid.shard(), [a, b, c, d, e, f, g, h], key))
}

/// The node and shard encoded in a socket id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The node's unique number in the cluster.
    pub node: u16,
    /// The index of the shard (worker thread) on that node.
    pub shard: u8,
}

/// Decodes the location from a socket id; `None` if `name` is not a socket id of this cluster. The socket may have
/// disconnected since.
pub fn place(name: &str, key: &SidKey) -> Option<Place> {
    let bytes = decode(name)?;
    verify(toggle_mask(bytes), key).or_else(|| verify(bytes, key))
}

fn verify(bytes: [u8; BYTES], key: &SidKey) -> Option<Place> {
    let mac = key.sign(&[LABEL, &bytes[..SIGNED]]);
    let place = Place { node: u16::from_be_bytes([bytes[0], bytes[1]]), shard: bytes[2] };
    (bytes[SIGNED..] == mac[..BYTES - SIGNED]).then_some(place)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_recognized_only_with_the_same_key() {
        let key = SidKey::new(b"secret");
        let id = mint(3, 1, [7; 8], &key);
        assert_eq!(id.len(), 20);
        assert_eq!(place(&id, &SidKey::new(b"secret")), Some(Place { node: 3, shard: 1 }));
        assert_eq!(place(&id, &SidKey::new(b"another")), None);
    }

    #[test]
    fn a_legacy_client_id_maps_to_a_socket_id_only_with_the_same_key() {
        let key = SidKey::new(b"secret");
        let sid = |revision| Sid::mint(3, 1, 9, revision, [7; 12], &key);
        let old = sid(Revision::V3);
        let ids = ["/", "/a", "/b"].map(|nsp| of_own_name(&own_name(&old, nsp), &key).unwrap());
        assert!(ids[0] != ids[1] && ids[1] != ids[2]);
        assert!(ids.iter().all(|id| place(id, &key) == Some(Place { node: 3, shard: 9 })));
        for name in ["", "#", "lobby", "/a#lobby", &ids[0], &own_name(&sid(Revision::V4), "/")] {
            assert_eq!(of_own_name(name, &key), None, "{name}");
        }
        assert_eq!(of_own_name(&old.to_string(), &SidKey::new(b"another")), None);
    }

    #[test]
    fn every_character_of_a_masked_id_varies_and_both_forms_name_their_place() {
        let key = SidKey::new(b"secret");
        let random = |n: u32| key.sign(&[&n.to_be_bytes()])[..8].try_into().unwrap();
        let ids: Vec<String> = (0..2_000).map(|n| mint_masked(3, 1, random(n), &key)).collect();
        for position in 0..CHARS {
            let seen: std::collections::BTreeSet<u8> = ids.iter().map(|id| id.as_bytes()[position]).collect();
            assert_eq!(seen.len(), 64, "character {position}");
        }
        let plain = mint(3, 1, random(0), &key);
        assert_eq!([&ids[0], &plain].map(|id| place(id, &key)), [Some(Place { node: 3, shard: 1 }); 2]);
    }

    #[test]
    fn a_legacy_client_has_a_masked_id_only_if_its_session_is_marked() {
        let key = SidKey::new(b"secret");
        let id = |random| of_own_name(&Sid::mint(3, 1, 9, Revision::V3, random, &key).to_string(), &key).unwrap();
        let is_plain = |id: &str, key| verify(decode(id).unwrap(), key).is_some();
        assert_eq!([[7; 12], mark_for_masking([7; 12])].map(|random| is_plain(&id(random), &key)), [true, false]);
    }

    #[test]
    fn room_names_are_not_ids() {
        let key = SidKey::new(b"secret");
        for name in ["", "lobby", "AAAAAAAAAAAAAAAAAAAA", "twenty characters!!!", "äääääääääääääääääääää"]
        {
            assert_eq!(place(name, &key), None, "{name}");
        }
    }
}
