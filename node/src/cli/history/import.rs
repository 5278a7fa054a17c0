//! `starling history import`: loads an export file into the store of a stopped node.
//!
//! Invariants: the whole file is validated before the store is opened. Only slots that the store has never used are
//! filled, because a slot's messages share one offset counter. If the import fails, the messages already written are
//! deleted.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use persistence::Record;

use super::input::Input;
use super::offline::OfflineStore;
use super::{Summary, refuse_if_in_use};
use crate::cli::archive::Line;

/// Messages are appended to the store in batches of about this size.
const GROUP_BYTES: usize = 256 << 10;

pub(super) fn run(dir: &Path, file: &Path) -> anyhow::Result<Summary> {
    refuse_if_in_use(dir)?;
    let file = &Input::open(file, dir)?;
    let mut slots = BTreeSet::new();
    let (rooms, totals) = file.each_line(|line| {
        match line {
            Line::Message(record) => drop(slots.insert(record.slot)),
            Line::Slot { slot, .. } => drop(slots.insert(slot)),
            Line::Header(_) | Line::End(_) => {}
        }
        Ok(())
    })?;
    let mut offline = OfflineStore::open(dir)?;
    let filled = ensure_slots_unused(&offline, &slots).and_then(|()| fill(&mut offline, file));
    offline.close()?;
    filled.map(|clean| Summary { rooms, totals, clean, damaged: 0 })
}

/// Fails if the store has, or once had, messages in any of these slots.
fn ensure_slots_unused(offline: &OfflineStore, slots: &BTreeSet<u16>) -> anyhow::Result<()> {
    let known: Vec<&u16> = slots.iter().filter(|slot| offline.heads.contains_key(slot)).collect();
    let (count, first) = (known.len(), known.first());
    if let Some(first) = first {
        anyhow::bail!(
            "the store has messages in {count} of {} slots already, for example in slot {first}: import into an empty \
             data directory",
            slots.len()
        );
    }
    Ok(())
}

/// Appends the file's messages to the store. Returns whether the exported store was closed cleanly.
fn fill(offline: &mut OfflineStore, file: &Input) -> anyhow::Result<bool> {
    let mut clean = false;
    let mut group: Vec<Record> = Vec::new();
    let mut bytes = 0;
    let mut begun: BTreeSet<(u16, Bytes)> = BTreeSet::new();
    let mut states = Vec::new();
    let done = file.each_line(|line| {
        match line {
            Line::Header(header) => clean = header.clean,
            Line::Slot { slot, state } => states.push((slot, state)),
            Line::Message(record) => {
                bytes += record.body.len();
                begun.insert((record.slot, record.room.clone()));
                group.push(record);
            }
            Line::End(_) => bytes = GROUP_BYTES,
        }
        if bytes >= GROUP_BYTES {
            offline.append(&group)?;
            (bytes, group) = (0, Vec::new());
        }
        Ok(())
    });
    if let Err(error) = done {
        for (slot, room) in &begun {
            offline.forget(*slot, room)?;
        }
        return Err(error.context("nothing was imported"));
    }
    if clean {
        offline.states.extend(states);
    }
    Ok(clean)
}
