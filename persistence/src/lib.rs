//! Recent history of slots on disk: append-only segment files, with a catalog in sled.
//!
//! Invariants:
//! - This crate knows slots, rooms and offsets; what a record means is the caller's business. It imports no other crate
//!   of the workspace and no runtime.
//! - Only [`open`] and [`Store::close`] block. Every other call queues its work and returns.
//! - All writes form one ordered log. A write is durable one commit later (50 ms), and a crash keeps a prefix of the log.
//! - The store may lose everything (a damaged store is quarantined), but it reports the loss and never returns a wrong byte.
//!
//! | Layer | Modules |
//! |---|---|
//! | The handle | `store`, `queue` |
//! | Threads | `supervisor` runs one `session` at a time, with its `writer` and `reclaimer`; `reader` serves reads |
//! | An open store | `disk`, `index`, `budget`, `reading`, `compaction`, `recovery`, `opening` |
//! | Formats | `frame`, `checkpoint`, `generation`, `schema`, `legacy` |
//! | Storage | `volume`, implemented by `memory` and by `directory`, `files`, `catalog` and `sled_engine` |

#[cfg(fuzzing)]
pub mod fuzzing;

#[cfg(test)]
mod counted;
#[cfg(test)]
mod tests;

mod budget;
mod catalog;
mod checkpoint;
mod clock;
mod codec;
mod compaction;
mod directory;
mod disk;
mod error;
mod files;
mod frame;
mod fsutil;
mod generation;
mod index;
mod inspect;
mod legacy;
mod memory;
mod opening;
mod quarantine;
mod queue;
mod reader;
mod reading;
mod reclaimer;
mod recovery;
mod schema;
mod session;
mod signal;
mod sled_engine;
mod stats;
mod store;
mod supervisor;
mod volume;
mod watchdog;
mod write;
mod writer;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;

pub use error::{AppendError, CloseError, OpenError, ReadError};
pub use inspect::{copy_store, holds_store, is_in_use, store_bytes};
pub use queue::{QUEUED_READS_MAX, Status};
pub use stats::{COMMIT_BOUNDS_MS, Stats};
pub use store::{Store, open};

/// The longest room key (`namespace`, a zero byte, `room`) that a record may carry, in bytes.
pub const ROOM_BYTES_MAX: usize = 4096;

/// The longest value of [`Store::put_marker`], in bytes.
pub const MARKER_BYTES_MAX: usize = 64;

/// Bytes of files per byte of live history in schema 3.
#[deprecated(note = "most of `Config::max_bytes` now holds live history")]
pub const SPACE_FACTOR: u64 = 4;

/// A store on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The data directory. The store lives in `history` below it, damaged ones in `quarantine-<n>`.
    pub dir: PathBuf,
    /// A record is dropped within ten seconds after its [`Record::time_ms`] is this old, or earlier if the store is full.
    pub retention: Duration,
    /// What the files may take, quarantined stores included. A full store first reclaims the space of dead records, and then
    /// evicts the oldest live ones.
    pub max_bytes: u64,
    /// How long an accepted record may wait for its group commit.
    pub commit_interval: Duration,
    /// Bytes accepted and not yet durable. Full policy: the append is refused with [`AppendError::QueueFull`].
    pub queue_bytes: usize,
    /// How long sled may take to open a small database on a disk that responds, before that database counts as damaged; at
    /// least ten seconds. Loading the history has no time limit.
    pub open_timeout: Duration,
    /// The limit of sled's page cache, in bytes.
    pub cache_bytes: u64,
}

impl Config {
    /// The defaults of the design for a data directory.
    pub fn new(dir: impl AsRef<Path>) -> Config {
        Config {
            dir: dir.as_ref().to_path_buf(),
            retention: Duration::from_secs(600),
            max_bytes: 512 * 1024 * 1024,
            commit_interval: Duration::from_millis(50),
            queue_bytes: 8 * 1024 * 1024,
            open_timeout: Duration::from_secs(20),
            cache_bytes: 32 * 1024 * 1024,
        }
    }
}

/// What holds the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Files that survive the process.
    Sled(Config),
    /// The same behaviour in memory: nothing survives, nothing is promised to.
    Memory {
        /// As [`Config::retention`].
        retention: Duration,
        /// The memory that history may take.
        max_bytes: u64,
        /// As [`Config::queue_bytes`].
        queue_bytes: usize,
    },
}

/// One stored message: key fields that the store orders by, and a body that it never looks into.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The slot of the room.
    pub slot: u16,
    /// `namespace`, a zero byte, `room`; 1 to [`ROOM_BYTES_MAX`] bytes.
    pub room: Bytes,
    /// Offset in the slot. Records may arrive in any order, and a later one supersedes an earlier one with the same slot,
    /// room and offset.
    pub n: u64,
    /// Wall time of the message in Unix milliseconds. Expiry and eviction go by it, oldest first.
    pub time_ms: u64,
    /// The message.
    pub body: Bytes,
}

/// What [`open`] found.
#[derive(Debug)]
pub struct Opened {
    /// The handle.
    pub store: Store,
    /// Higher than every generation this directory ever had, and at least `now_ms`; durable before `open` returned, unless
    /// the disk could not be used.
    pub generation: u64,
    /// The last stop was a [`Store::close`] that succeeded: nothing accepted is missing. False on a first start and after
    /// a quarantine, where there is nothing to go on from.
    pub clean: bool,
    /// Slot to the highest `n` it ever held (records that retention dropped meanwhile count). `None` if the disk could not
    /// be used ([`Store::status`] says why): it may hold any number, and will be read again later.
    pub heads: Option<BTreeMap<u16, u64>>,
    /// Slot to the value of its last [`Store::put_meta`] that became durable in the life before this one. It is gone from
    /// the disk now: what a slot is to find next time has to be written again.
    pub meta: BTreeMap<u16, Bytes>,
    /// Where the store was moved because it was damaged or too old to migrate; this store then started empty.
    pub quarantined: Option<PathBuf>,
}

/// What [`open`] found of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlotInventory {
    /// The highest `n` of a live record; 0 if there is none.
    pub last: u64,
    /// The last value of [`Store::put_marker`].
    pub marker: Option<Bytes>,
}

/// A question for [`Store::read`]: records of one room with `after < n <= upto`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The slot of the room.
    pub slot: u16,
    /// The room key, as in [`Record::room`].
    pub room: Bytes,
    /// Exclusive lower bound.
    pub after: u64,
    /// Inclusive upper bound; `u64::MAX` asks for everything.
    pub upto: u64,
    /// Most records to return.
    pub limit: usize,
    /// Most body bytes to return; the first record is returned even when it alone is larger.
    pub max_bytes: usize,
    /// True: the newest `limit` records of the range. False: the oldest.
    pub newest: bool,
    /// Retention by count: only the room's newest so many records exist. `usize::MAX` asks for all that are kept.
    pub keep: usize,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Ascending `n`, contiguous at the requested end of the range.
    pub records: Vec<Record>,
    /// The range holds more than this.
    pub more: bool,
    /// Damaged records that the read met. They are in no page, and a page ends before one unless it would be empty.
    pub damaged: u64,
    /// The highest `n` of this slot that retention (or the loss of the disk at runtime) may have taken; 0 = nothing was.
    pub trimmed_through: u64,
}

/// Where a scan continues; the default is the beginning. For [`Store::scan_slot`] it is an offset: the scan returns the
/// records after it. For [`Store::scan`] it is opaque. It converts to and from `u64`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(u64);

impl From<u64> for Cursor {
    fn from(number: u64) -> Cursor {
        Cursor(number)
    }
}

impl From<Cursor> for u64 {
    fn from(cursor: Cursor) -> u64 {
        cursor.0
    }
}

/// A part of the answer to [`Store::scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// Ascending by slot, then by `n`.
    pub records: Vec<Record>,
    /// Where the next part begins; `None` = this was the last.
    pub next: Option<Cursor>,
    /// Damaged records that were left out.
    pub damaged: u64,
}
