//! The keys that sign session and socket ids. They are derived from the cluster keys.
//!
//! Invariants: a node recognizes the ids that it issued, for up to [`KEPT`] key rotations. New ids are signed with the
//! oldest accepted cluster key, which every node has at every step of a rotation.

use std::sync::Arc;

use arc_swap::ArcSwap;
use mesh::ClusterKeys;
use protocol::sid::SidKey;

/// Number of keys retained, including the signing key.
const KEPT: usize = 8;

/// The signing key and the other accepted keys, replaced atomically on rotation.
pub(crate) struct SidKeys(ArcSwap<Ring>);

/// The secret from which a key is made.
type Secret = [u8; 32];

struct Ring {
    signing: Arc<SidKey>,
    /// Keys that are accepted but not used for signing.
    others: Vec<SidKey>,
    /// The secrets of all keys, newest first. The first belongs to the current cluster key.
    secrets: Vec<Secret>,
    /// The index of the signing key in `secrets`.
    signer: usize,
}

impl SidKeys {
    /// Creates the single signing key of a standalone node from `secret`.
    pub(crate) fn alone(secret: &Secret) -> SidKeys {
        SidKeys(ArcSwap::from_pointee(Ring::new([*secret], 0)))
    }

    /// Derives the keys from the cluster keys.
    pub(crate) fn new(keys: &ClusterKeys) -> SidKeys {
        SidKeys(ArcSwap::from_pointee(Ring::of(keys, &[])))
    }

    /// As [`SidKeys::new`], but signs with the current key, for a rotation in which every node has that one.
    pub(crate) fn signing_with_current(keys: &ClusterKeys) -> SidKeys {
        SidKeys(ArcSwap::from_pointee(Ring::new(Ring::of(keys, &[]).secrets, 0)))
    }

    /// Switches to new cluster keys, and keeps accepting recent ones.
    pub(crate) fn rotate(&self, keys: &ClusterKeys) {
        self.0.rcu(|ring| Ring::of(keys, &ring.secrets));
    }

    /// The secrets of all keys but that of the current cluster key, newest first.
    pub(crate) fn retired(&self) -> Vec<u8> {
        self.0.load().secrets[1..].concat()
    }

    /// Also accepts the keys in the result of another process's [`SidKeys::retired`].
    pub(crate) fn learn(&self, retired: &[u8]) {
        let learnt: Vec<Secret> = retired.chunks(size_of::<Secret>()).filter_map(|key| key.try_into().ok()).collect();
        self.0.rcu(|ring| {
            let (in_use, known) = ring.secrets.split_at(ring.signer + 1);
            // Keys that precede the first common one are newer than those known here.
            let (newer, older) = learnt.split_at(learnt.iter().take_while(|key| !known.contains(key)).count());
            Ring::new([in_use, newer, known, older].concat(), ring.signer)
        });
    }

    /// The key that signs new ids.
    pub(crate) fn signing(&self) -> Arc<SidKey> {
        self.0.load().signing.clone()
    }

    /// Calls `recognise` with each key, and returns the first result that is `Some`.
    pub(crate) fn find<T>(&self, mut recognise: impl FnMut(&SidKey) -> Option<T>) -> Option<T> {
        let ring = self.0.load();
        recognise(&ring.signing).or_else(|| ring.others.iter().find_map(recognise))
    }
}

impl Ring {
    fn of(keys: &ClusterKeys, known: &[Secret]) -> Ring {
        let secrets = keys.iter().map(|key| key.derive("sid")).chain(known.iter().copied());
        Ring::new(secrets, usize::from(keys.previous.is_some()))
    }

    /// Keeps the first [`KEPT`] distinct `candidates`, of which there is at least one.
    fn new(candidates: impl IntoIterator<Item = Secret>, signer: usize) -> Ring {
        let mut secrets = Vec::new();
        for secret in candidates {
            if secrets.len() < KEPT && !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
        let signer = signer.min(secrets.len() - 1);
        let mut others: Vec<_> = secrets.iter().map(|secret| SidKey::new(secret)).collect();
        Ring { signing: Arc::new(others.remove(signer)), others, secrets, signer }
    }
}

#[cfg(test)]
mod tests {
    use mesh::ClusterKey;
    use protocol::socket_id::{self, Place};

    use super::*;

    fn key(n: u8) -> ClusterKey {
        ClusterKey::from_bytes(format!("a cluster key of a test, number {n:02}").as_bytes()).unwrap()
    }

    fn mint(keys: &SidKeys) -> String {
        socket_id::mint(3, 1, [7; 8], &keys.signing())
    }

    fn knows(keys: &SidKeys, id: &str) -> bool {
        keys.find(|key| socket_id::place(id, key)) == Some(Place { node: 3, shard: 1 })
    }

    #[test]
    fn ids_are_recognised_by_every_node_at_every_step_of_a_change() {
        let both = ClusterKeys { current: key(2), previous: Some(key(1)) };
        let (early, late) = (SidKeys::new(&key(1).into()), SidKeys::new(&key(1).into()));
        let before = mint(&early);
        early.rotate(&both);
        assert!(knows(&late, &mint(&early)), "a node that has only the old key");
        late.rotate(&both);
        early.rotate(&key(2).into());
        assert!(knows(&late, &mint(&early)) && knows(&early, &mint(&late)), "a node that has both");
        late.rotate(&key(2).into());
        let fresh = SidKeys::new(&key(2).into());
        assert!(knows(&fresh, &mint(&early)), "a node started with the new key");
        assert!(knows(&early, &before) && knows(&late, &before), "an id from before the change");
    }

    #[test]
    fn a_new_process_learns_the_retired_keys_but_not_the_current_one() {
        let running = SidKeys::new(&key(1).into());
        let before = mint(&running);
        running.rotate(&key(2).into());
        let (fresh, excluded) = (SidKeys::new(&key(2).into()), SidKeys::new(&key(1).into()));
        fresh.learn(&running.retired());
        excluded.learn(&running.retired());
        assert!(knows(&fresh, &before) && knows(&running, &mint(&fresh)));
        assert!(!knows(&excluded, &mint(&running)));
    }

    #[test]
    fn old_keys_are_dropped_after_enough_rotations() {
        let keys = SidKeys::new(&key(0).into());
        let first = mint(&keys);
        for n in 1..KEPT {
            keys.rotate(&key(u8::try_from(n).unwrap()).into());
        }
        assert!(knows(&keys, &first));
        keys.rotate(&key(99).into());
        assert!(!knows(&keys, &first));
    }
}
