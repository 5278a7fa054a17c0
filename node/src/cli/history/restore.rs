//! `starling history restore`: adds the messages of a file to a running cluster, slot by slot.
//!
//! Invariants:
//! - The whole file is validated before the first message is sent.
//! - Only messages that would change their slot are sent, so a second run continues an interrupted one.
//! - The report comes from reading the cluster afterwards, because a store can drop what it has accepted.

use std::collections::BTreeSet;

use anyhow::Context as _;
use mesh::{slot::Inventory, wire::message::Frame};
use serde_json::json;

use super::{
    FileArgs,
    cluster::Cluster,
    input::Input,
    progress::Progress,
    verify::{self, Outcome, Sent},
};
use crate::{
    api::backup::{EncodedFrame, RESTORE_FRAMES_MAX},
    cli::{Exit, archive::Line, print_error, print_line},
    runtime::clock,
};

/// The most bytes of messages in one request, unless it has only one.
const BATCH_BYTES: usize = 512 << 10;

pub(super) fn run(args: &FileArgs) -> anyhow::Result<Exit> {
    let (cluster, input, messages) = prepare(args).context("nothing was restored")?;
    let mut restore = Restore::default();
    restore.load(&cluster, &input, messages).context("the restore is incomplete: run it again to continue")?;
    let outcome = verify::run(&cluster, &input, &restore.sent);
    let outcome = outcome.context("all messages were sent, but the result is unknown: run the restore again")?;
    print_line(if args.node.json { summary_json(messages, outcome) } else { summary_text(messages, outcome) });
    if outcome.dropped == 0 {
        return Ok(Exit::Ok);
    }
    print_error(format_args!(
        "error: the cluster has not kept {} messages; if its stores are full, raise store.max_bytes and restore again",
        outcome.dropped
    ));
    Ok(Exit::Unhealthy)
}

fn summary_json(messages: u64, Outcome { added, present, expired, excess, dropped }: Outcome) -> String {
    let mut summary = json!({ "messages": messages, "added": added, "present": present, "expired": expired });
    for (name, count) in [("excess", excess), ("dropped", dropped)].into_iter().filter(|(_, count)| *count > 0) {
        summary[name] = count.into();
    }
    summary.to_string()
}

fn summary_text(messages: u64, Outcome { added, present, expired, excess, dropped }: Outcome) -> String {
    let mut parts = vec![
        format!("restored {added} of {messages} messages"),
        format!("{present} were present, deleted or superseded"),
        format!("{expired} were beyond history.ttl or in rooms without history"),
    ];
    parts.extend((excess > 0).then(|| format!("{excess} were beyond history.size")));
    parts.extend((dropped > 0).then(|| format!("{dropped} were dropped")));
    parts.join("; ")
}

/// Reaches the cluster, validates the file and counts its messages.
fn prepare(FileArgs { file, node }: &FileArgs) -> anyhow::Result<(Cluster<'_>, Input, u64)> {
    let (cluster, input) = (Cluster::connect(node)?, Input::open(file, &std::env::temp_dir())?);
    let (mut lines, mut progress) = (0_u64, Progress::new());
    let (_, totals) = input.each_line(|_| {
        lines += 1;
        progress.report(format_args!("checked {lines} lines"));
        Ok(())
    })?;
    Ok((cluster, input, totals.messages))
}

#[derive(Default)]
struct Restore {
    /// The slot of the last message, and what the cluster held of it.
    slot: Option<u16>,
    inventory: Inventory,
    batch: Vec<EncodedFrame>,
    batch_bytes: usize,
    changed_slots: BTreeSet<u16>,
    sent: Sent,
}

impl Restore {
    fn load(&mut self, cluster: &Cluster<'_>, input: &Input, messages: u64) -> anyhow::Result<()> {
        let (mut done, mut progress) = (0_u64, Progress::new());
        input.each_line(|line| {
            let Line::Message(record) = line else { return Ok(()) };
            progress.report(format_args!("{done} of {messages} messages"));
            done += 1;
            self.add(cluster, Frame::decode(record.body)?)
        })?;
        self.end_slot(cluster)?;
        for (done, slot) in self.changed_slots.iter().enumerate() {
            progress.report(format_args!("{done} of {} slots are in order", self.changed_slots.len()));
            cluster.wait_until_sorted(*slot)?;
        }
        Ok(())
    }

    fn add(&mut self, cluster: &Cluster<'_>, frame: Frame) -> anyhow::Result<()> {
        if self.slot != Some(frame.slot) {
            self.end_slot(cluster)?;
            (self.slot, self.inventory) = (Some(frame.slot), cluster.headers(frame.slot, Inventory::add)?);
        }
        let selected = self.inventory.select(frame, clock::wall_ms());
        self.sent.messages.push(selected.is_some());
        let Some(bytes) = selected.map(|frame| frame.encode()) else { return Ok(()) };
        if self.batch.len() == RESTORE_FRAMES_MAX || self.batch_bytes + bytes.len() > BATCH_BYTES {
            self.send(cluster)?;
        }
        self.batch_bytes += bytes.len();
        self.batch.push(EncodedFrame(bytes));
        Ok(())
    }

    fn end_slot(&mut self, cluster: &Cluster<'_>) -> anyhow::Result<()> {
        if let Some(slot) = self.slot.take().filter(|_| !self.batch.is_empty()) {
            self.send(cluster)?;
            self.changed_slots.insert(slot);
            // The sort runs while the next slots are sent, and `load` waits for its end.
            let _ = cluster.sort(slot);
        }
        Ok(())
    }

    fn send(&mut self, cluster: &Cluster<'_>) -> anyhow::Result<()> {
        let accepted = cluster.restore(std::mem::take(&mut self.batch))?;
        self.batch_bytes = 0;
        self.sent.accepted += accepted as u64;
        Ok(())
    }
}
