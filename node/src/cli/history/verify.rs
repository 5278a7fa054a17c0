//! Compares a restored file with what the cluster's readers find.
//!
//! Invariant: every message of the file is counted exactly once.

use std::{collections::HashMap, thread, time::Duration};

use mesh::{
    slot::Inventory,
    wire::message::{Frame, Origin},
};

use super::{cluster::Cluster, input::Input, newest::Newest, progress::Progress};
use crate::{
    api::backup::{EncodedFrame, RESTORE_FRAMES_MAX},
    cli::archive::Line,
    runtime::clock,
};

/// A full store removes its oldest messages shortly after the write that filled it.
const EVICTION_WAIT: Duration = Duration::from_secs(1);
/// How often the file is compared while the cluster keeps removing its messages.
const PASSES_MAX: usize = 3;

/// What a restore has sent.
#[derive(Default)]
pub(super) struct Sent {
    /// For each message of the file, whether it was sent.
    pub(super) messages: Vec<bool>,
    /// How many of the sent messages the cluster has accepted.
    pub(super) accepted: u64,
}

/// The messages of a file, by what became of them.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    /// Sent by this restore, and readable.
    pub(super) added: u64,
    /// Readable before, or deleted or edited since.
    pub(super) present: u64,
    /// Beyond `history.ttl`, or in a room without history.
    pub(super) expired: u64,
    /// Beyond `history.size`.
    pub(super) excess: u64,
    /// Within the retention, but missing.
    pub(super) dropped: u64,
}

/// Counts the messages of the file, once the stores have made room for them.
pub(super) fn run(cluster: &Cluster<'_>, input: &Input, sent: &Sent) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    for _ in 0..PASSES_MAX {
        if sent.accepted > 0 {
            thread::sleep(EVICTION_WAIT);
        }
        let before = std::mem::replace(&mut outcome, compare(cluster, input, sent)?);
        if outcome.dropped == before.dropped {
            break;
        }
    }
    Ok(outcome)
}

fn compare(cluster: &Cluster<'_>, input: &Input, sent: &Sent) -> anyhow::Result<Outcome> {
    let mut pass =
        Pass { cluster, slot: None, stored: Stored::default(), missing: Vec::new(), outcome: Outcome::default() };
    let (mut done, mut progress) = (0, Progress::new());
    input.each_line(|line| {
        let Line::Message(record) = line else { return Ok(()) };
        progress.report(format_args!("verified {done} of {} messages", sent.messages.len()));
        done += 1;
        pass.add(Frame::decode(record.body)?, sent.messages.get(done - 1) == Some(&true))
    })?;
    pass.judge_missing()?;
    Ok(pass.outcome)
}

/// What the cluster holds of one slot.
#[derive(Default)]
struct Stored {
    inventory: Inventory,
    newest: Newest,
    /// The offset and the revision of each message.
    messages: HashMap<Origin, (u64, u64)>,
}

impl Stored {
    fn add(&mut self, frame: &Frame, size: u32) {
        self.inventory.add(frame, size);
        self.newest.add(frame, size);
        self.messages.insert(frame.identity(), (frame.n, frame.revision()));
    }

    fn is_readable(&self, frame: &Frame) -> bool {
        self.messages.get(&frame.identity()).is_some_and(|(offset, revision)| {
            *revision >= frame.revision() && (frame.is_deletion() || self.newest.has_offset(&frame.room, *offset))
        })
    }
}

/// One comparison of the file with the cluster.
struct Pass<'a> {
    cluster: &'a Cluster<'a>,
    slot: Option<u16>,
    stored: Stored,
    /// The headers of the slot's missing messages. Only a node can judge which of them have expired.
    missing: Vec<EncodedFrame>,
    outcome: Outcome,
}

impl Pass<'_> {
    fn add(&mut self, mut frame: Frame, was_sent: bool) -> anyhow::Result<()> {
        if self.slot != Some(frame.slot) {
            self.judge_missing()?;
            (self.slot, self.stored) = (Some(frame.slot), self.cluster.headers(frame.slot, Stored::add)?);
        }
        frame.payload.clear();
        let (is_readable, is_full) = (self.stored.is_readable(&frame), self.stored.newest.is_full(&frame.room));
        match self.stored.inventory.select(frame, clock::wall_ms()) {
            _ if is_readable && was_sent => self.outcome.added += 1,
            _ if is_readable => self.outcome.present += 1,
            _ if is_full => self.outcome.excess += 1,
            Some(missing) => self.missing.push(EncodedFrame(missing.encode())),
            None => self.outcome.present += 1,
        }
        if self.missing.len() == RESTORE_FRAMES_MAX { self.judge_missing() } else { Ok(()) }
    }

    fn judge_missing(&mut self) -> anyhow::Result<()> {
        let count = self.missing.len() as u64;
        if count == 0 {
            return Ok(());
        }
        let retained = self.cluster.count_retained(std::mem::take(&mut self.missing))?;
        self.outcome.dropped += retained as u64;
        self.outcome.expired += count.saturating_sub(retained as u64);
        Ok(())
    }
}
