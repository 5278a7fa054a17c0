//! Finds out whether a data folder that no running node uses still has stored events.
//!
//! Invariant: a store that cannot be read counts as having events.

use std::{path::Path, time::Duration};

use anyhow::ensure;
use mesh::wire::message::Frame;
use parking_lot::Mutex;

use super::{
    offline_store::OfflineStore,
    replicated_set::{self, ReplicatedSet as _},
    tombstones::Tombstones,
};
use crate::{auth::Revoked, files::private_store::PrivateStore, policy::recovery, runtime::clock};

/// Serializes the reads of stores, because a store that one thread has open would look to another thread as if a node
/// used it.
static READING: Mutex<()> = Mutex::new(());

/// Whether no process uses the data folder, and its stored events have not all expired. This does not open the store.
pub(crate) fn may_have_events(folder: &PrivateStore) -> bool {
    folder.expiry().is_some_and(|expiry| expiry > Duration::from_millis(clock::wall_ms())) && !folder.is_in_use()
}

/// Like [`may_have_events`], but reads the store to be sure. This blocks, and ends the folder's recoverable sessions.
pub(crate) fn has_events(folder: &PrivateStore) -> bool {
    let _reading = READING.lock();
    let oldest = Duration::from_millis(clock::wall_ms()).saturating_sub(folder.record().ttl);
    may_have_events(folder) && ensure_no_event_after(folder.path(), oldest).is_err()
}

pub(crate) fn has_revocations(folder: &PrivateStore) -> bool {
    replicated_set::file(folder.path(), Revoked::KIND).exists()
}

/// Whether the folder has token revocations or erasures, which a new folder would lack.
pub(crate) fn has_restrictions(folder: &PrivateStore) -> bool {
    has_revocations(folder) || !Tombstones::read(folder.path()).all().is_empty()
}

fn ensure_no_event_after(dir: &Path, oldest: Duration) -> anyhow::Result<()> {
    let is_event = |frame: Frame| {
        let is_internal = frame.room.holds_edits() || recovery::is_record(frame.room.room());
        !is_internal && !frame.is_deletion() && !frame.is_removed() && Duration::from_millis(frame.time_ms) > oldest
    };
    let store = OfflineStore::open(dir)?;
    let scanned = store.scan(|record| {
        ensure!(!Frame::decode(record.body).is_ok_and(is_event), "the store has an event");
        Ok(())
    });
    store.close().and(scanned).map(drop)
}
