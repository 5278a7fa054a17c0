//! `starling history export`: writes the history of a stopped node as JSON Lines.

use std::collections::HashSet;
use std::fs::{self, OpenOptions};
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context as _;
use bytes::Bytes;
use mesh::{room::RoomKey, slot::Resume};
use persistence::Record;

use super::Summary;
use super::offline::OfflineStore;
use crate::{
    cli::archive::{Header, Line, Totals},
    state::tombstones::Tombstones,
    util::clock,
};

pub(super) fn run(dir: &Path, file: Option<&Path>) -> anyhow::Result<Summary> {
    anyhow::ensure!(persistence::holds_store(dir), "there is no store in {}", dir.display());
    let Some(file) = file else { return write_and_close(dir, &mut std::io::stdout().lock()) };
    anyhow::ensure!(!file.exists(), "{} exists: it is left alone", file.display());
    let part = file.with_extension("part");
    // Only the file's owner may read it, because it holds users' messages.
    let made = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part);
    let made = made.with_context(|| format!("cannot create {}", part.display()))?;
    let mut out = BufWriter::new(made);
    let summary = write_and_close(dir, &mut out).and_then(|summary| {
        out.into_inner().map_err(|error| error.into_error())?.sync_all()?;
        fs::rename(&part, file)?;
        Ok(summary)
    });
    if summary.is_err() {
        // Report the original error, not a failed cleanup.
        let _ = fs::remove_file(&part);
    }
    summary
}

/// Writes the export, and closes the store even if writing fails.
fn write_and_close(dir: &Path, out: &mut dyn Write) -> anyhow::Result<Summary> {
    let offline = OfflineStore::open(dir)?;
    let written = write(&offline, dir, out);
    offline.close()?;
    written
}

fn write(offline: &OfflineStore, dir: &Path, out: &mut dyn Write) -> anyhow::Result<Summary> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut put = |line: &Line| -> anyhow::Result<()> {
        let text = line.text().context("a message is of another version: export with the version that wrote it")?;
        writeln!(out, "{text}").context("cannot write the file")
    };
    put(&Line::Header(Header::new(host, clock::wall_ms(), offline.clean)))?;
    let mut totals = Totals::default();
    // The resume state of a replicated slot is valid only together with its replica, so it is not exported.
    for (slot, state) in offline.states.iter().filter_map(|(slot, saved)| Some((*slot, Resume::from_saved(saved)?))) {
        put(&Line::Slot { slot, state: state.encode() })?;
        totals.slots += 1;
    }
    let tombstones = Tombstones::read(dir);
    let is_deleted = |record: &Record| {
        RoomKey::from_bytes(record.room.clone()).is_some_and(|room| record.time_ms < tombstones.deleted_before(&room))
    };
    let mut rooms: HashSet<Bytes> = HashSet::new();
    let damaged = offline.scan(|record| {
        if is_deleted(&record) {
            return Ok(());
        }
        rooms.insert(record.room.clone());
        totals.messages += 1;
        put(&Line::Message(record))
    })?;
    put(&Line::End(totals))?;
    out.flush().context("cannot write the file")?;
    Ok(Summary { rooms: rooms.len(), totals, clean: offline.clean, damaged })
}
