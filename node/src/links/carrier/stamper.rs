//! Writes the stamps of one worker's carried links, and reports the worker's own operations as seen.
//!
//! Invariants:
//! - One stamp covers all frames of a read, because the worker wrote them before it.
//! - An operation counts as seen only after its stamp.

use crate::worker::{
    causes::{Causes, Stamp, Version},
    command::Command,
    event::Event,
};

pub(super) struct Stamper {
    source: u64,
    /// What the stamps for all links have covered.
    version: Version,
    /// Whether the frames of this read have their stamp.
    is_stamped: bool,
    /// The position of the next frame, which can come with a later read.
    next: Option<u64>,
    /// The position of this read's last operation for all links.
    last: Option<u64>,
}

impl Stamper {
    pub(super) fn new(source: u64) -> Stamper {
        Stamper { source, version: Version::default(), is_stamped: false, next: None, last: None }
    }

    /// Appends the stamp for all links, unless this read has had it or nothing is new.
    pub(super) fn stamp_all(&mut self, causes: &Causes, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_stamped, true) {
            let stamp;
            (stamp, self.version) = causes.stamp(self.source, self.version);
            encode(&stamp, out);
        }
    }

    /// A stamp for one link. The next one for all links repeats it.
    pub(super) fn stamp_one(&self, causes: &Causes) -> Vec<u8> {
        let mut frame = Vec::new();
        if !self.is_stamped {
            encode(&causes.stamp(self.source, self.version).0, &mut frame);
        }
        frame
    }

    /// Takes each command for all links.
    pub(super) fn note(&mut self, command: &Command) {
        if let Command::Position(position) = command {
            self.next = Some(*position);
        } else {
            self.last = self.next.take().or(self.last);
        }
    }

    /// Must precede the dispatch of the read's commands on this node.
    pub(super) fn end_read(&mut self, causes: &Causes) {
        self.is_stamped = false;
        if let Some(position) = self.last.take() {
            causes.note_seen(self.source, position);
        }
    }
}

fn encode(stamp: &Stamp, out: &mut Vec<u8>) {
    if !stamp.is_empty() {
        Event::After(stamp).encode(out);
    }
}
