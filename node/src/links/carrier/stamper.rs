//! Writes the stamps on one worker's carried links. A stamp lists the positions of other senders that this node has
//! seen, and the receiving node waits for those (see `worker::causes`).
//!
//! Invariants:
//! - One stamp covers all frames of one read from the worker's link, because the worker wrote them before that read.
//! - Other senders' stamps name the worker's operations only after those have been stamped themselves.

use crate::worker::{
    causes::{Causes, Stamp, Version},
    command::Command,
    event::Event,
};

pub(super) struct Stamper {
    source: u64,
    /// The version of the table of senders that the last stamp for all links has covered.
    version: Version,
    /// Whether the frames of the current read have been stamped.
    is_stamped: bool,
    /// The position from a `POSITION` frame. The frame that it numbers may arrive with a later read.
    next: Option<u64>,
    /// The position of the current read's last operation for all links.
    last: Option<u64>,
}

impl Stamper {
    pub(super) fn new(source: u64) -> Stamper {
        Stamper { source, version: Version::default(), is_stamped: false, next: None, last: None }
    }

    /// Appends the stamp for all links, unless the current read has one already or no position has changed.
    pub(super) fn stamp_all(&mut self, causes: &Causes, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_stamped, true) {
            let stamp;
            (stamp, self.version) = causes.stamp(self.source, self.version);
            encode(&stamp, out);
        }
    }

    /// Encodes a stamp for a single link. The next stamp for all links repeats its positions.
    pub(super) fn stamp_one(&self, causes: &Causes) -> Vec<u8> {
        let mut frame = Vec::new();
        if !self.is_stamped {
            encode(&causes.stamp(self.source, self.version).0, &mut frame);
        }
        frame
    }

    /// Tracks the worker's position. Call it with each command that goes to all links.
    pub(super) fn note(&mut self, command: &Command) {
        if let Command::Position(position) = command {
            self.next = Some(*position);
        } else {
            self.last = self.next.take().or(self.last);
        }
    }

    /// Ends a read, and lets other senders' stamps name its operations. Must precede their dispatch on this node.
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
