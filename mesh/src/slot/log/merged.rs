//! Frames that are republished in another lineage when two lineages merge.
//!
//! Such a frame has the merging node as its origin, and carries its first origin along for deduplication.

use crate::{
    NodeId,
    wire::{
        message::{FLAG_AGAIN, FLAG_PAST, Frame, Origin},
        triple::Life,
    },
};

/// The shard of origins that are not shards: an owner that brings another lineage its frames (`heal`).
pub(crate) const MERGED: u8 = u8::MAX;

/// Who first published a merged frame, in two fields that an unstamped frame has no use for: the lineage that stays may have
/// it already. An `oseq` counts the publishes of one shard of one life: 40 bits last for ever.
fn pack(origin: Origin) -> (u64, u64) {
    (origin.generation, (origin.oseq << 24) | (u64::from(origin.node.0) << 8) | u64::from(origin.shard))
}

/// A stamped frame as something to publish in another lineage, with a name of who brings it.
pub(crate) fn brought(frame: &Frame, by: Life, oseq: u64, past: bool) -> Frame {
    let origin = Origin { node: by.node, generation: by.generation, shard: MERGED, oseq };
    let (lineage, n) = pack(frame.origin);
    let past = if past { FLAG_PAST } else { 0 };
    Frame { origin, lineage, term: 0, n, prev: 0, flags: frame.flags | FLAG_AGAIN | past, ..frame.clone() }
}

/// Reads `pack`'s fields.
pub(super) fn unpack(frame: &Frame) -> Origin {
    let [.., high, low, shard] = frame.n.to_be_bytes();
    let node = NodeId(u16::from_be_bytes([high, low]));
    Origin { node, generation: frame.lineage, shard, oseq: frame.n >> 24 }
}
