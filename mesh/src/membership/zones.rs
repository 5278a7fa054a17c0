//! The failure zones of the cluster's processes. In an encoded roster (the member list that nodes exchange), these
//! entries come after the members.
//!
//! ```text
//! (node u16 | generation u64 | len u8 | zone, empty for none)*
//! ```
//!
//! Invariants:
//! - A process never changes its zone, so of two entries for a node the one with the higher generation is right.
//! - A node that does not list itself has no zone. A cluster without zones therefore sends no entries.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    Member, NodeId,
    config::MAX_NAME,
    identity::Identity,
    ring::Zones,
    wire::control::{CodecError, MAX_ROSTER},
};

const MAX_ENTRY: usize = 2 + 8 + 1 + MAX_NAME;

/// The latest known generation of each node, with its zone.
#[derive(Debug, Default)]
pub(super) struct KnownZones(BTreeMap<NodeId, (u64, Option<Arc<str>>)>);

impl KnownZones {
    /// The zone of one process; empty for none.
    pub(super) fn of(process: &Identity, zone: &str) -> KnownZones {
        let mut known = KnownZones::default();
        known.insert(process.node, process.generation, zone);
        known
    }

    /// Reads the bytes that follow the members in a roster of `sender`.
    pub(super) fn decode(sender: &Identity, mut bytes: &[u8]) -> Result<KnownZones, CodecError> {
        let mut known = KnownZones::of(sender, "");
        while !bytes.is_empty() {
            let mut head = bytes.split_off(..MAX_ENTRY - MAX_NAME).ok_or(CodecError::Truncated)?;
            let (node, generation, len) = (NodeId(head.get_u16()), head.get_u64(), head.get_u8());
            let zone = bytes.split_off(..usize::from(len)).ok_or(CodecError::Truncated)?;
            known.insert(node, generation, str::from_utf8(zone).map_err(|_| CodecError::Invalid)?);
        }
        Ok(known)
    }

    /// Appends the entries to an encoded roster, as far as they fit.
    pub(super) fn append_to(&self, roster: Bytes) -> Bytes {
        if !self.has_any() {
            return roster;
        }
        let mut out = BytesMut::from(roster);
        for (node, (generation, zone)) in self.0.iter().take(MAX_ROSTER.saturating_sub(out.len()) / MAX_ENTRY) {
            let zone = zone.as_deref().unwrap_or_default();
            out.put_u16(node.0);
            out.put_u64(*generation);
            out.put_u8(u8::try_from(zone.len()).unwrap_or(0));
            out.put_slice(zone.as_bytes());
        }
        out.freeze()
    }

    /// Adds the newer entries of `other`, and returns whether that can affect a view.
    pub(super) fn merge(&mut self, mut other: KnownZones) -> bool {
        other.0.retain(|node, (generation, _)| self.0.get(node).is_none_or(|(known, _)| known < generation));
        let has_zones = !other.0.is_empty();
        self.0.extend(other.0);
        has_zones && self.has_any()
    }

    /// The zones of these members. A restarted node counts as being in its last zone until its new one is known.
    pub(super) fn of_members<'a>(&self, members: impl Iterator<Item = &'a Member>) -> Zones {
        if !self.has_any() {
            return Zones::new();
        }
        members.filter_map(|member| Some((member.node, self.0.get(&member.node)?.1.clone()))).collect()
    }

    pub(super) fn retain(&mut self, nodes: &[NodeId]) {
        self.0.retain(|node, _| nodes.contains(node));
    }

    fn has_any(&self) -> bool {
        self.0.values().any(|(_, zone)| zone.is_some())
    }

    fn insert(&mut self, node: NodeId, generation: u64, zone: &str) {
        let zone = &zone[..zone.floor_char_boundary(MAX_NAME)];
        self.0.insert(node, (generation, (!zone.is_empty()).then(|| zone.into())));
    }
}
