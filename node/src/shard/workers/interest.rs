//! Reports to the workers which rooms may have members on this shard, so that they can batch broadcasts to other rooms.
//!
//! Invariant: this is only a hint. Every broadcast still reaches every node in order, so a late report costs a delay.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use crate::worker::{event::Event, link::Link};

/// Room names share this many buckets.
const BUCKETS: u32 = 1 << 18;
/// Each report wakes every worker.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// Unused buckets are withdrawn after this many joins, or after as many as the last sweep had to visit.
const SWEEP_JOINS_MIN: usize = 1_024;

/// FNV-1a over UTF-16 code units, which JavaScript can compute without encoding the name.
fn bucket(room: &str) -> u32 {
    room.encode_utf16().fold(0x811c_9dc5, |hash: u32, unit| (hash ^ u32::from(unit)).wrapping_mul(0x0100_0193))
        % BUCKETS
}

#[derive(Default)]
pub(super) struct Interest {
    /// What every linked worker has received.
    reported: HashSet<u32>,
    added: HashSet<u32>,
    removed: HashSet<u32>,
    next_report: Option<Instant>,
    joins: usize,
    visited: usize,
}

impl Interest {
    /// Notes that a room, or the id of a socket, has a member.
    pub(super) fn add(&mut self, room: &str) {
        let bucket = bucket(room);
        self.joins += 1;
        self.removed.remove(&bucket);
        self.added.extend((!self.reported.contains(&bucket)).then_some(bucket));
    }

    pub(super) fn needs_sweep(&self) -> bool {
        self.joins > self.visited.max(SWEEP_JOINS_MIN)
    }

    /// Withdraws the buckets of all rooms but these.
    pub(super) fn sweep(&mut self, rooms: &[impl AsRef<str>]) {
        let used = rooms.iter().map(|room| bucket(room.as_ref())).collect();
        (self.removed, self.joins, self.visited) = (&self.reported - &used, 0, rooms.len());
    }

    pub(super) fn has_changes(&self) -> bool {
        !(self.added.is_empty() && self.removed.is_empty())
    }

    /// Sends a new link what the others have received.
    pub(super) fn greet(&self, link: &Link) {
        send(link, &Vec::from_iter(self.reported.iter().copied()), &[]);
    }

    /// Sends the changes, unless the last report was too recent.
    pub(super) fn report<'a>(&mut self, links: impl Iterator<Item = &'a Link>, now: Instant) {
        if !self.has_changes() || self.next_report.is_some_and(|at| now < at) {
            return;
        }
        self.next_report = Some(now + REPORT_INTERVAL);
        let [added, removed] = [&mut self.added, &mut self.removed].map(|set| Vec::from_iter(std::mem::take(set)));
        links.for_each(|link| send(link, &added, &removed));
        removed.iter().for_each(|bucket| _ = self.reported.remove(bucket));
        self.reported.extend(added);
    }
}

fn send(link: &Link, added: &[u32], removed: &[u32]) {
    if link.hello().interest {
        link.queue(Event::Interest { added, removed });
    }
}
