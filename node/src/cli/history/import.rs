//! `starling history import`: loads an export file into the store of a stopped node.
//!
//! Invariants: the whole file is validated before the store is opened. Only slots that the store has never used are
//! filled, because a slot's messages share one offset counter. If the import fails, the messages already written are
//! deleted.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use bytes::Bytes;
use mesh::wire::message::Frame;
use persistence::Record;

use super::input::Input;
use super::{Summary, open_store, refuse_if_in_use};
use crate::{
    cli::archive::Line,
    state::{
        offline_store::OfflineStore,
        tombstones::{Deletions, Tombstones},
    },
};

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
            Line::Header(_) | Line::End(..) => {}
        }
        Ok(())
    })?;
    let mut offline = open_store(dir)?;
    let filled = ensure_slots_unused(&offline, &slots).and_then(|()| fill(&mut offline, dir, file));
    offline.close()?;
    filled.map(|clean| Summary { rooms, totals, clean, damaged: 0, was_rebuilt: false })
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
fn fill(offline: &mut OfflineStore, dir: &Path, file: &Input) -> anyhow::Result<bool> {
    let mut clean = false;
    let mut group: Vec<Record> = Vec::new();
    let mut bytes = 0;
    let mut begun: BTreeSet<(u16, Bytes)> = BTreeSet::new();
    let (mut states, mut deletions) = (Vec::new(), Deletions::default());
    let done = file.each_line(|line| {
        match line {
            Line::Header(header) => clean = header.clean,
            Line::Slot { slot, state } => states.push((slot, state)),
            Line::Message(record) => {
                // A file without `deletions` has only the record of each deletion. The room's mark was taken from the
                // clock just after that, so the room keeps its epoch or gets a new one, but never its earlier one.
                if let Some(frame) = Frame::decode(record.body.clone()).ok().filter(Frame::is_deletion) {
                    deletions.add_mark(&frame.room, frame.time_ms);
                }
                bytes += record.body.len();
                begun.insert((record.slot, record.room.clone()));
                group.push(record);
            }
            Line::End(_, listed) => {
                bytes = GROUP_BYTES;
                if !listed.is_empty() {
                    deletions = listed;
                }
            }
        }
        if bytes >= GROUP_BYTES {
            offline.append(&group)?;
            (bytes, group) = (0, Vec::new());
        }
        Ok(())
    });
    let done = done.and_then(|_| Tombstones::import(dir, deletions).context("cannot save the deletions"));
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
