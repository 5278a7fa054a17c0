//! `starling history backup`: writes the history of a running cluster to one file, slot by slot.
//!
//! Invariant: the file has each room as it was at some time after the command began, in order and without repeats.

use std::{collections::HashSet, path::Path};

use anyhow::Context as _;
use persistence::Record;
use serde_json::json;

use super::{FileArgs, cluster::Cluster, output::Output, progress::Progress};
use crate::{
    api::backup::SlotsAnswer,
    cli::{Exit, archive::Line, print_error, print_line},
};

/// How often the scan of one slot may begin.
const SCANS_MAX: usize = 10;

pub(super) fn run(args: &FileArgs) -> anyhow::Result<Exit> {
    write(args).context("no backup was made")
}

fn write(FileArgs { file, node }: &FileArgs) -> anyhow::Result<Exit> {
    let file = Some(file.as_path()).filter(|file| *file != Path::new("-"));
    let (cluster, mut out) = (Cluster::connect(node)?, Output::create(file)?);
    let (before, mut rooms, mut progress) = (cluster.slots()?, 0, Progress::new());
    out.put_header(false)?;
    for (done, slot) in before.slots.iter().enumerate() {
        rooms += write_slot(&cluster, *slot, &mut out, |out| {
            let (all, messages, megabytes) =
                (before.slots.len(), out.written().totals.messages, out.written().bytes / 1_000_000);
            progress.report(format_args!("{done} of {all} slots, {messages} messages, {megabytes} MB"));
        })?;
    }
    let after = cluster.slots()?;
    let (written, shortfall) = (out.finish()?, shortfall(&before, &after));
    let messages = written.totals.messages;
    let summary = if node.json {
        json!({ "rooms": rooms, "messages": messages, "bytes": written.bytes, "partial": shortfall.is_some() })
            .to_string()
    } else {
        format!("backed up {messages} messages of {rooms} rooms")
    };
    if file.is_some() {
        print_line(summary);
    } else {
        print_error(summary);
    }
    let Some((present, expected)) = shortfall else { return Ok(Exit::Ok) };
    print_error(format_args!(
        "warning: only {present} of {expected} nodes were present; the backup is usable, but may lack rooms"
    ));
    Ok(Exit::Unhealthy)
}

/// Writes the messages of a slot, and returns the number of their rooms.
fn write_slot(
    cluster: &Cluster<'_>,
    slot: u16,
    out: &mut Output,
    mut report: impl FnMut(&Output),
) -> anyhow::Result<usize> {
    let start = out.written();
    for _ in 0..SCANS_MAX {
        let mut rooms = HashSet::new();
        let is_complete = cluster.scan(slot, false, |frame, _| {
            let room = frame.room.as_bytes().clone();
            rooms.insert(room.to_vec());
            report(out);
            out.put(&Line::Message(Record { slot, room, n: frame.n, time_ms: frame.time_ms, body: frame.encode() }))
        })?;
        if is_complete {
            return Ok(rooms.len());
        }
        out.rewind(start)?;
    }
    anyhow::bail!("merges keep moving the messages of slot {slot}")
}

/// The present and the expected number of nodes, if so many were absent that they may hold both copies of a slot.
fn shortfall(before: &SlotsAnswer, after: &SlotsAnswer) -> Option<(usize, usize)> {
    let (present, expected) = (before.nodes.min(after.nodes), before.expected_nodes.max(before.nodes));
    (present + usize::from(mesh::slot::COPIES) <= expected).then_some((present, expected))
}
