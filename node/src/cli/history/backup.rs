//! `starling history backup`: writes the history of a running cluster to one file, slot by slot.
//!
//! Invariants:
//! - The file has each room as a reader found it at some time after the command began, in order and without repeats.
//! - The exit code is 0 only if no node knows of a message that the file lacks.

use std::{collections::BTreeSet, path::Path};

use anyhow::Context as _;
use mesh::{room::RoomKey, wire::message::Frame};
use persistence::Record;
use serde_json::json;

use super::{
    FileArgs,
    cluster::Cluster,
    newest::{Newest, owned},
    output::Output,
    progress::Progress,
};
use crate::{
    api::backup::{ScanRequest, SlotsAnswer},
    cli::{Exit, archive::Line, print_error, print_line},
    logging::terminal::printable,
    state::tombstones::Deletions,
};

/// How often the scan of one slot may begin.
const SCANS_MAX: usize = 10;
/// A slot of up to this size is held in memory until its newest messages are known. A larger one is read twice.
const HELD_BYTES_MAX: usize = 16 << 20;
/// The memory of a held message besides its payload.
const HELD_OVERHEAD: usize = 400;
/// The most damaged rooms that the warning names.
const NAMED_ROOMS_MAX: usize = 5;

/// The rooms that have been written.
#[derive(Default)]
struct Rooms {
    all: BTreeSet<RoomKey>,
    /// Those that have lost a message.
    damaged: BTreeSet<RoomKey>,
}

pub(super) fn run(args: &FileArgs) -> anyhow::Result<Exit> {
    write(args).context("no backup was made")
}

fn write(FileArgs { file, node }: &FileArgs) -> anyhow::Result<Exit> {
    let file = Some(file.as_path()).filter(|file| *file != Path::new("-"));
    let (cluster, mut out) = (Cluster::connect(node)?, Output::create(file)?);
    let (before, mut rooms, mut progress) = (cluster.slots()?, Rooms::default(), Progress::new());
    out.put_header(false)?;
    for (done, slot) in before.slots.iter().enumerate() {
        let Rooms { all, damaged } = write_slot(&cluster, *slot, &mut out, |out| {
            let (all, messages, megabytes) =
                (before.slots.len(), out.written().totals.messages, out.written().bytes / 1_000_000);
            progress.report(format_args!("{done} of {all} slots, {messages} messages, {megabytes} MB"));
        })?;
        rooms.all.extend(all);
        rooms.damaged.extend(damaged);
    }
    let after = cluster.slots()?;
    // A room that is in the file reports its own losses. Otherwise the damage is in a copy that was not read.
    let listed = after.damaged_rooms.iter().map(|(namespace, room)| RoomKey::new(namespace, room));
    rooms.damaged.extend(listed.filter(|room| !rooms.all.contains(room)));
    let written = out.finish(Deletions::default())?;
    let warnings: Vec<String> = absence(&before, &after).into_iter().chain(damage(&rooms.damaged)).collect();
    let (rooms, messages, is_partial) = (rooms.all.len(), written.totals.messages, !warnings.is_empty());
    let summary = if node.json {
        json!({ "rooms": rooms, "messages": messages, "bytes": written.bytes, "partial": is_partial }).to_string()
    } else {
        format!("backed up {messages} messages of {rooms} rooms")
    };
    if file.is_some() {
        print_line(summary);
    } else {
        print_error(summary);
    }
    warnings.iter().for_each(|warning| print_error(format_args!("warning: {warning}")));
    Ok(if is_partial { Exit::Unhealthy } else { Exit::Ok })
}

/// Writes the messages of a slot, and begins again if they move meanwhile.
fn write_slot(
    cluster: &Cluster<'_>,
    slot: u16,
    out: &mut Output,
    mut report: impl FnMut(&Output),
) -> anyhow::Result<Rooms> {
    let start = out.written();
    for _ in 0..SCANS_MAX {
        if let Some(rooms) = try_slot(cluster, slot, out, &mut report)? {
            return Ok(rooms);
        }
        out.rewind(start)?;
    }
    anyhow::bail!("merges keep moving the messages of slot {slot}")
}

/// Writes the newest `history.size` messages of each room of a slot. Returns `None` if they have moved.
fn try_slot(
    cluster: &Cluster<'_>,
    slot: u16,
    out: &mut Output,
    report: &mut impl FnMut(&Output),
) -> anyhow::Result<Option<Rooms>> {
    let mut request = ScanRequest { slot, ..ScanRequest::default() };
    let (mut newest, mut held, mut bytes) = (Newest::default(), Vec::new(), 0);
    let is_complete = cluster.scan(&mut request, |frame, size| {
        report(out);
        newest.add(&frame, size);
        bytes += frame.payload.len() + HELD_OVERHEAD;
        held.extend((bytes <= HELD_BYTES_MAX).then_some(frame));
        Ok(())
    })?;
    if !is_complete {
        return Ok(None);
    }
    let mut rooms = Rooms::default();
    let mut put = |frame: Frame| {
        report(out);
        if newest.has(&frame) { rooms.put(&frame, out) } else { Ok(()) }
    };
    if bytes <= HELD_BYTES_MAX {
        held.into_iter().try_for_each(put)?;
        return Ok(Some(rooms));
    }
    drop(held);
    Ok(cluster.scan(&mut request, |frame, _| put(frame))?.then_some(rooms))
}

impl Rooms {
    fn put(&mut self, frame: &Frame, out: &mut Output) -> anyhow::Result<()> {
        if !self.all.contains(&frame.room) {
            self.all.insert(owned(&frame.room));
        }
        if frame.is_next_to_loss() {
            self.damaged.insert(owned(&frame.room));
        }
        let (slot, room) = (frame.slot, frame.room.as_bytes().clone());
        out.put(&Line::Message(Record { slot, room, n: frame.n, time_ms: frame.time_ms, body: frame.encode() }))
    }
}

/// A warning if so many nodes were absent that they may hold both copies of a slot.
fn absence(before: &SlotsAnswer, after: &SlotsAnswer) -> Option<String> {
    let (present, expected) = (before.nodes.min(after.nodes), before.expected_nodes.max(before.nodes));
    (present + usize::from(mesh::slot::COPIES) <= expected)
        .then(|| format!("only {present} of {expected} nodes were present; the backup is usable, but may lack rooms"))
}

/// A warning if rooms have lost messages.
fn damage(rooms: &BTreeSet<RoomKey>) -> Option<String> {
    let name = |room: &RoomKey| format!("{} in {}", room.room(), room.namespace());
    let (count, names) = (rooms.len(), rooms.iter().take(NAMED_ROOMS_MAX).map(name).collect::<Vec<_>>());
    let names = printable(names.join(", "));
    (count > 0).then(|| format!("the backup is usable, but lacks damaged messages of {count} rooms, such as {names}"))
}
