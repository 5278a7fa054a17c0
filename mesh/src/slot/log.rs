//! The data of one slot: its log, its rooms, deduplication, retention and history ranges.
//!
//! These are plain data structures. They send nothing, and import nothing from the other folders of `slot`.

mod dedupe;
mod history;
mod limits;
mod loss;
mod merged;
mod resume;
mod retention;
mod room_log;
mod shards;
mod slot_log;
mod slot_map;
mod term_starts;

pub(crate) use dedupe::{ID_WINDOW, RECENT_MAX};
pub use history::{Found, History, Scanned, Want};
pub(crate) use history::{HistoryReply, Range, RoomState, UNREACHABLE, assemble, put_frame, split_frame};
pub use limits::Limits;
pub(crate) use limits::resend_delay;
pub(crate) use merged::{MERGE_BITS, MERGED, mergeable, to_merged_frame};
pub use resume::Resume;
pub use retention::{Retention, RetentionLimits};
pub(crate) use room_log::{RoomLog, from_memory};
pub(crate) use shards::Shards;
pub(crate) use slot_log::{Nodes, PublishContext, PublishOutcome, RETRY_SOON, SlotLog, SlotRoom, Waiter};
pub(crate) use slot_map::SlotMap;
pub(crate) use term_starts::{Skipped, TermStarts};

/// Identifies a request from a shard of this node, so that the reply can be routed back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The requesting shard.
    pub shard: u8,
    /// The shard's id for the request.
    pub token: u64,
}

/// The position of a message in its slot: epoch and offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The slot's epoch.
    pub lineage: u64,
    /// The offset; 0 for a volatile message.
    pub n: u64,
}
