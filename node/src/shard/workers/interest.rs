//! Which rooms may have members on this shard. The node's [`RoomIndex`] has each room at once. The workers receive
//! reports, so that they can batch broadcasts to other rooms.
//!
//! Invariant: a report is only a hint. Every broadcast still reaches every node in order, so a late report costs a delay.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    formats::maps::HashSet,
    worker::{
        event::Event,
        link::Link,
        room_index::{RoomIndex, bucket},
    },
};

/// Each report wakes every worker.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// Unused buckets are withdrawn after this many joins, or after as many as the last sweep had to visit.
const SWEEP_JOINS_MIN: usize = 1_024;

#[derive(Default)]
pub(crate) struct Interest {
    index: Arc<RoomIndex>,
    shard: u8,
    /// What every linked worker has received.
    reported: HashSet<u32>,
    added: HashSet<u32>,
    removed: HashSet<u32>,
    next_report: Option<Instant>,
    joins: usize,
    visited: usize,
}

impl Interest {
    pub(super) fn new(index: Arc<RoomIndex>, shard: u8) -> Interest {
        Interest { index, shard, ..Interest::default() }
    }

    /// Notes that a room, or the id of a socket, has a member.
    pub(super) fn add(&mut self, room: &str) {
        let bucket = bucket(room);
        self.joins += 1;
        self.removed.remove(&bucket);
        if !self.reported.contains(&bucket) && self.added.insert(bucket) {
            self.index.insert(bucket, self.shard);
        }
    }

    pub(super) fn needs_sweep(&self) -> bool {
        self.joins > self.visited.max(SWEEP_JOINS_MIN)
    }

    /// Withdraws the buckets of all rooms but these.
    pub(super) fn sweep<'a>(&mut self, rooms: impl Iterator<Item = &'a str>) {
        (self.joins, self.visited) = (0, 0);
        let used = rooms.inspect(|_| self.visited += 1).map(bucket).collect();
        self.removed = &self.reported - &used;
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.has_changes() && !self.needs_sweep()
    }

    fn has_changes(&self) -> bool {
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
        for bucket in removed {
            self.reported.remove(&bucket);
            self.index.remove(bucket, self.shard);
        }
        self.reported.extend(added);
    }
}

fn send(link: &Link, added: &[u32], removed: &[u32]) {
    if link.hello().interest {
        link.queue(Event::Interest { added, removed });
    }
}
