//! Writes the *stamps* on the links that this node forwards for one worker. A stamp lists the operations of other
//! workers and emitters that this node has seen, and the receiving node waits for those (see `worker::causes`).
//!
//! Invariants:
//! - One stamp covers all frames of one read from the worker's link, because the worker wrote them before that read.
//! - An operation of this worker gets its own stamp before another sender's stamp can list it. Two operations
//!   therefore never wait for each other.

use crate::worker::{
    causes::{Causes, Stamp, Version},
    command::Command,
    event::Event,
};

pub(super) struct Stamper {
    source: u64,
    /// The version of `Causes` when the causal dependencies were last sent to all peers. Only later changes are sent
    /// next.
    version: Version,
    /// Whether all peers have been given the causal dependencies for the current read from the worker's link.
    is_stamped: bool,
    /// The links that have been given those dependencies on their own during the current read.
    stamped_links: Vec<u32>,
    /// The position that a `POSITION` frame has announced for the worker's next operation, which may arrive with a
    /// later read.
    next: Option<u64>,
    /// The position (sequence number) of the last operation in the current read from the worker's link, counting only
    /// operations that go to all peers.
    last: Option<u64>,
}

impl Stamper {
    pub(super) fn new(source: u64) -> Stamper {
        let (version, stamped_links) = Default::default();
        Stamper { source, version, is_stamped: false, stamped_links, next: None, last: None }
    }

    /// Appends a frame with the worker's new causal dependencies to `out`, which goes to all peers. Does nothing if
    /// there are none, or the current read from the worker already has such a frame.
    pub(super) fn stamp_all(&mut self, causes: &Causes, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_stamped, true) {
            let stamp;
            (stamp, self.version) = causes.stamp(self.source, self.version);
            encode(&stamp, out);
        }
    }

    /// Encodes the worker's new causal dependencies for a single link, once per read from the worker. The next
    /// `stamp_all` repeats them, because the other peers lack them.
    pub(super) fn stamp_one(&mut self, link: u32, causes: &Causes) -> Vec<u8> {
        let mut frame = Vec::new();
        if !self.is_stamped && !self.stamped_links.contains(&link) {
            self.stamped_links.push(link);
            encode(&causes.stamp(self.source, self.version).0, &mut frame);
        }
        frame
    }

    /// Tracks the position (sequence number) of the worker's last operation. Call it with each command that goes to all
    /// peers.
    pub(super) fn note(&mut self, command: &Command) {
        if let Command::Position(position) = command {
            self.next = Some(*position);
        } else {
            self.last = self.next.take().or(self.last);
        }
    }

    /// Ends a read from the worker's link, and makes its operations causal dependencies of what other workers and
    /// emitters send next. Call it before this node dispatches those operations.
    pub(super) fn end_read(&mut self, causes: &Causes) {
        self.is_stamped = false;
        self.stamped_links.clear();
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
