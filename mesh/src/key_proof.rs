//! Proves over an open link that the peer holds a cluster key, so that the link can outlive the key of its certificate.
//!
//! Invariant: a proof is derived from the key, the link's TLS session and the proving node. It reveals nothing about the
//! key, and is worthless on another link or in the other direction.

use std::sync::Arc;

use crate::{ClusterKey, ClusterKeys, Mesh, NodeId, link::Link};

const PROOF_BYTES: usize = 32;

impl Mesh {
    /// Proofs that this node holds each of its keys, to be sent to `peer`. Empty without a link to it.
    pub fn key_proofs(&self, peer: NodeId) -> Vec<u8> {
        let (links, keys, me) = (self.shared.links.load(), self.shared.keys.load(), self.shared.me.load().node);
        keys.iter().filter_map(|key| proof(links.get(&peer)?, key, me)).flatten().collect()
    }

    /// Verifies the result of `peer`'s [`Mesh::key_proofs`]. If it proves one of `keys`, [`Mesh::rotate`] keeps the link
    /// open for as long as that key is accepted.
    pub fn verify_key_proofs(&self, peer: NodeId, keys: &ClusterKeys, proofs: &[u8]) {
        let links = self.shared.links.load();
        let Some(link) = links.get(&peer) else { return };
        let is_proven = |key: &&ClusterKey| {
            proof(link, key, peer).is_some_and(|expected| proofs.chunks(PROOF_BYTES).take(2).any(|got| got == expected))
        };
        if let Some(key) = keys.iter().find(is_proven) {
            link.proven_key.store(Some(Arc::new(key.name())));
        }
    }
}

fn proof(link: &Link, key: &ClusterKey, prover: NodeId) -> Option<[u8; PROOF_BYTES]> {
    let mut session = [0; 16];
    link.connection.export_keying_material(&mut session, b"EXPORTER-starling-key-proof", &[]).ok()?;
    Some(key.derive(&format!("mesh key proof {prover} {:032x}", u128::from_be_bytes(session))))
}
