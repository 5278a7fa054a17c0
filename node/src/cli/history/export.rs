//! `starling history export`: writes the history of a stopped node as JSON Lines.

use std::collections::HashSet;
use std::path::Path;

use bytes::Bytes;
use mesh::{room::RoomKey, slot::Resume};
use persistence::Record;

use super::output::Output;
use super::{Summary, open_store};
use crate::{
    cli::archive::Line,
    state::{offline_store::OfflineStore, tombstones::Tombstones},
};

pub(super) fn run(dir: &Path, file: Option<&Path>) -> anyhow::Result<Summary> {
    anyhow::ensure!(persistence::holds_store(dir), "there is no store in {}", dir.display());
    let mut out = Output::create(file)?;
    let offline = open_store(dir)?;
    let tombstones = Tombstones::read(dir);
    let written = write(&offline, &tombstones, &mut out);
    // The store is closed even if writing has failed.
    offline.close()?;
    let summary = written?;
    out.finish(tombstones.deletions())?;
    Ok(summary)
}

fn write(offline: &OfflineStore, tombstones: &Tombstones, out: &mut Output) -> anyhow::Result<Summary> {
    out.put_header(offline.clean)?;
    // The resume state of a replicated slot is valid only together with its replica, so it is not exported.
    for (slot, state) in offline.states.iter().filter_map(|(slot, saved)| Some((*slot, Resume::from_saved(saved)?))) {
        out.put(&Line::Slot { slot, state: state.encode() })?;
    }
    // An edited message is exported as it is now, so the record of the edit is not needed.
    let is_obsolete = |record: &Record| {
        RoomKey::from_bytes(record.room.clone())
            .is_some_and(|room| room.holds_edits() || record.time_ms < tombstones.deleted_before(&room))
    };
    let mut rooms: HashSet<Bytes> = HashSet::new();
    let damaged = offline.scan(|record| {
        if is_obsolete(&record) {
            return Ok(());
        }
        rooms.insert(record.room.clone());
        out.put(&Line::Message(record))
    })?;
    let (totals, was_rebuilt) = (out.written().totals, offline.was_rebuilt());
    Ok(Summary { rooms: rooms.len(), totals, clean: offline.clean, damaged, was_rebuilt })
}
