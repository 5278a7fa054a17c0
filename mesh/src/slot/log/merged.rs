//! Frames that are republished in another epoch when two epochs merge.
//!
//! Such a frame has the merging node as its origin, and carries its first origin along for deduplication.

use std::{collections::VecDeque, sync::Arc};

use crate::{
    NodeId,
    wire::{
        message::{FLAG_HISTORY_ONLY, FLAG_MAYBE_DUPLICATE, Frame, Origin},
        rewrite::BRANCH_MAX,
        term::Incarnation,
    },
};

/// The reserved shard number in the origin of a merged frame, which a node resends from another epoch.
pub(crate) const MERGED: u8 = u8::MAX;

/// The number of low bits of a publish sequence number (`oseq`) that count the frames within one epoch merge.
pub(crate) const MERGE_BITS: u32 = 32;
/// The branch numbers set aside for each term, so that successive owners use different ones.
const BRANCHES_PER_TERM: u64 = 8;
/// The most branches that an owner distinguishes at a time.
const BRANCHES_MAX: usize = 32;

/// Numbers the merges that an owner receives, so that sorting can keep the order within each.
#[derive(Debug, Default)]
pub(super) struct Branches(VecDeque<((Origin, u16), u64)>);

impl Branches {
    /// The branch of a frame that arrives from a merging node in the term with this number.
    pub(super) fn of(&mut self, frame: &Frame, term: u32) -> u16 {
        let source = (Origin { oseq: frame.origin.oseq >> MERGE_BITS, ..frame.origin }, frame.branch());
        let known = self.0.iter().find(|(known, _)| *known == source).map(|(_, count)| *count);
        let count = known.unwrap_or_else(|| {
            let count = self.0.back().map_or(0, |(_, last)| last + 1).max(u64::from(term) * BRANCHES_PER_TERM);
            if self.0.len() == BRANCHES_MAX {
                self.0.pop_front();
            }
            self.0.push_back((source, count));
            count
        });
        1 + u16::try_from(count % u64::from(BRANCH_MAX)).unwrap_or(0)
    }
}

/// Packs a merged frame's original origin into the epoch and offset fields, which are unused until a publish gets its
/// position. The receiving owner needs the origin to detect duplicates. The origin's sequence number gets 40 bits,
/// which suffice because it counts the publishes of one shard in one process.
fn pack(origin: Origin) -> (u64, u64) {
    (origin.generation, (origin.oseq << 24) | (u64::from(origin.node.0) << 8) | u64::from(origin.shard))
}

/// Converts a frame into a publish for another epoch, with the merging node as its origin. `past` marks it as history
/// that must not be delivered again.
pub(crate) fn to_merged_frame(frame: &Frame, by: Incarnation, oseq: u64, past: bool) -> Frame {
    let origin = Origin { node: by.node, generation: by.generation, shard: MERGED, oseq };
    let (epoch, n) = pack(frame.origin);
    let past = if past || frame.revision() > 0 { FLAG_HISTORY_ONLY } else { 0 };
    Frame {
        origin,
        lineage: epoch,
        term: 0,
        n,
        prev: 0,
        flags: frame.flags | FLAG_MAYBE_DUPLICATE | past,
        ..frame.clone()
    }
}

/// What another epoch needs of a frame. The record of an edit is valid only in its own log, so its message takes its
/// place.
pub(crate) fn mergeable(frame: Arc<Frame>) -> Option<Arc<Frame>> {
    if frame.room.holds_edits() { frame.edited_message().map(Arc::new) } else { Some(frame) }
}

/// Reads the origin that `pack` stored in a frame.
pub(super) fn unpack(frame: &Frame) -> Origin {
    let [.., high, low, shard] = frame.n.to_be_bytes();
    let node = NodeId(u16::from_be_bytes([high, low]));
    Origin { node, generation: frame.lineage, shard, oseq: frame.n >> 24 }
}
