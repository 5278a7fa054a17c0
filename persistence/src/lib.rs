//! Stores the recent message history of slots on disk: append-only segment files, with a catalog in sled.
//!
//! Invariants:
//! - This crate knows slots, rooms and offsets, but never interprets a record's body. It depends on no other crate of
//!   the workspace and on no async runtime.
//! - Only [`open`] and [`Store::close`] block. Every other call queues its work and returns.
//! - All writes form one ordered log. A write is durable after the next group commit (every 50 ms by default), and a
//!   crash preserves a prefix of the log.
//! - Damage costs the records that it hits. The store reports the loss and never returns corrupt data.
//!
//! | Layer | Modules |
//! |---|---|
//! | The handle | `store`, `queue`, `retention` |
//! | Threads | `supervisor` runs one `session` at a time, with its `writer` and `reclaimer`; `reader` serves reads |
//! | An open store | `disk`, `index`, `budget`, `reading`, `compaction`, `erasure`, `trimmer`, `recovery`, `opening` |
//! | Damage | `scrub` finds it, `repair` replaces records, `salvage` rebuilds the index; `segment_log` |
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
mod erasure;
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
mod range_key;
mod reader;
mod reading;
mod reclaimer;
mod recovery;
mod repair;
mod retention;
mod salvage;
mod schema;
mod scrub;
mod segment_log;
mod session;
mod signal;
mod sled_engine;
mod stats;
mod store;
mod supervisor;
mod trimmer;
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
pub use inspect::{copy_store, holds_store, is_in_use, last_write, store_bytes};
pub use queue::{QUEUED_READS_MAX, Status};
pub use repair::Damage;
pub use retention::{Retention, Window};
pub use stats::{COMMIT_BOUNDS_MS, Stats};
pub use store::{Store, open, open_with};

/// The longest room key (`namespace`, a zero byte, `room`) that a record may carry, in bytes.
pub const ROOM_BYTES_MAX: usize = 4096;

/// The longest value of [`Store::put_marker`], in bytes.
pub const MARKER_BYTES_MAX: usize = 64;

/// The configuration of an on-disk store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The data directory. The store lives in `history` below it, damaged ones in `quarantine-<n>`.
    pub dir: PathBuf,
    /// A record is dropped within ten seconds after its [`Record::time_ms`] is this old, or earlier if the store is
    /// full.
    pub retention: Duration,
    /// The limit on the total size of the files, including quarantined stores. A full store first reclaims the space of
    /// dead records and of those outside their [`Retention`], and then evicts the oldest live ones.
    pub max_bytes: u64,
    /// How long an accepted record may wait for its group commit.
    pub commit_interval: Duration,
    /// How long sled may take to open a small database on a disk that responds, before that database counts as damaged;
    /// at least ten seconds. Loading the history has no time limit.
    pub open_timeout: Duration,
    /// The limit of sled's page cache, in bytes.
    pub cache_bytes: u64,
}

impl Config {
    /// The default configuration for a data directory.
    pub fn new(dir: impl AsRef<Path>) -> Config {
        Config {
            dir: dir.as_ref().to_path_buf(),
            retention: Duration::from_secs(600),
            max_bytes: 512 * 1024 * 1024,
            commit_interval: Duration::from_millis(50),
            open_timeout: Duration::from_secs(20),
            cache_bytes: 32 * 1024 * 1024,
        }
    }
}

/// The storage backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Files that survive the process.
    Sled(Config),
    /// The same behaviour in memory. All records are lost when the process exits.
    Memory {
        /// The same as [`Config::retention`].
        retention: Duration,
        /// The memory limit for history.
        max_bytes: u64,
    },
}

/// One stored message: the key fields that order it, and an opaque body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The slot of the room.
    pub slot: u16,
    /// The room key: the namespace, a zero byte and the room name; 1 to [`ROOM_BYTES_MAX`] bytes.
    pub room: Bytes,
    /// Offset in the slot. Records may arrive in any order, and a later one supersedes an earlier one with the same
    /// slot, room and offset.
    pub n: u64,
    /// The wall time of the message in Unix milliseconds. Expiry and eviction remove the oldest records first.
    pub time_ms: u64,
    /// The encoded message.
    pub body: Bytes,
}

/// The result of [`open`]: the store, and the state that it found on disk.
#[derive(Debug)]
pub struct Opened {
    /// The handle of the open store.
    pub store: Store,
    /// The generation of this run: higher than all earlier generations of this directory, and at least `now_ms`. It is
    /// durable when `open` returns, unless the disk was unusable.
    pub generation: u64,
    /// Whether the last run ended with a successful [`Store::close`], so that no accepted write is missing. False on a
    /// first start and after a rebuild or a quarantine.
    pub clean: bool,
    /// The highest offset that each slot ever held, including records that retention has since removed. `None` if the
    /// disk was unusable ([`Store::status`] has the reason): the offsets are then unknown, and the store retries later.
    pub heads: Option<BTreeMap<u16, u64>>,
    /// The last durable [`Store::put_meta`] value of each slot from the previous run. Opening removes these values from
    /// the disk, so they must be written again for the next run.
    pub meta: BTreeMap<u16, Bytes>,
    /// Where the store was moved because it could be neither rebuilt nor migrated; this store then started empty.
    pub quarantined: Option<PathBuf>,
}

/// The state of one slot when the store was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotInventory {
    /// The highest `n` of a live record; 0 if there is none.
    pub last: u64,
    /// The last value of [`Store::put_marker`].
    pub marker: Option<Bytes>,
}

/// A request for [`Store::read`]: the records of one room with `after < n <= upto`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The slot of the room.
    pub slot: u16,
    /// The room key, as in [`Record::room`].
    pub room: Bytes,
    /// Exclusive lower bound.
    pub after: u64,
    /// Inclusive upper bound; `u64::MAX` for no bound.
    pub upto: u64,
    /// The maximum number of records to return.
    pub limit: usize,
    /// The maximum total size of the returned bodies. The first record is returned even if it is larger.
    pub max_bytes: usize,
    /// Whether to return the newest `limit` records of the range instead of the oldest.
    pub newest: bool,
    /// Retention by count: only this many of the room's newest records are visible. `usize::MAX` for no limit.
    pub keep: usize,
}

/// The result of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The records in ascending `n`, contiguous from the requested end of the range.
    pub records: Vec<Record>,
    /// Whether the range contains further records.
    pub more: bool,
    /// The number of damaged records encountered. They are never returned, and a non-empty page ends before one.
    pub damaged: u64,
    /// The highest offset of this slot that may have been removed by retention or lost with the disk at runtime; 0 if
    /// none.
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

/// One page of the result of [`Store::scan`] or [`Store::scan_slot`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// The records, sorted by slot and then by `n`.
    pub records: Vec<Record>,
    /// The cursor for the next page; `None` on the last page.
    pub next: Option<Cursor>,
    /// The number of damaged records that were skipped.
    pub damaged: u64,
}
