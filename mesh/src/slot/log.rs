//! The data of one slot: its log, its rooms, deduplication, retention and history ranges.
//!
//! These are plain data structures. They send nothing, and import nothing from the other folders of `slot`.

mod dedupe;
mod history;
mod limits;
mod merged;
mod resume;
mod room_log;
mod shards;
mod slot_log;
mod term_starts;

pub(crate) use dedupe::{ID_WINDOW, RECENT_MAX};
pub use history::{Found, History, Scanned, Want};
pub(crate) use history::{Range, Reply, RoomFacts, UNREACHABLE, assemble};
pub use limits::{Keep, Limits, Retention};
pub(crate) use merged::{MERGED, brought};
pub use resume::Resume;
pub(crate) use room_log::{RoomLog, from_memory};
pub(crate) use shards::Shards;
pub(crate) use slot_log::{Book, BookRoom, Nodes, Rules, Verdict, Waiter};
pub(crate) use term_starts::Starts;

/// Who waits for an answer: a shard of this node, and its own name for the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The asking shard.
    pub shard: u8,
    /// Its token.
    pub token: u64,
}

/// The place a message got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The slot's lineage.
    pub lineage: u64,
    /// The offset; 0 for a volatile message.
    pub n: u64,
}
