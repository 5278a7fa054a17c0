//! Which rooms may have members on this shard. The node's [`RoomIndex`] has each room at once. The workers receive
//! reports, so that they can batch broadcasts to other rooms.
//!
//! Invariant: a report is only a hint. Every broadcast still reaches every node in order, so a late report costs a delay.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    formats::maps::HashSet,
    worker::{
        event::Event,
        link::{Link, LinkId},
        room_index::{RoomIndex, bucket},
    },
};

/// Each report wakes every worker.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// The workers of other instances get their reports this much more rarely for each of them, so that a cluster's packets
/// for one join do not grow with its size.
const INTERVAL_PER_FOREIGN_LINK: Duration = Duration::from_millis(25);
const FOREIGN_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// Unused buckets are withdrawn after this many joins, or after as many as the last sweep had to visit.
const SWEEP_JOINS_MIN: usize = 1_024;

/// The buckets of one or more reports. A worker counts them, so their order does not matter.
#[derive(Default)]
struct Changes {
    added: Vec<u32>,
    removed: Vec<u32>,
}

#[derive(Default)]
pub(crate) struct Interest {
    index: Arc<RoomIndex>,
    shard: u8,
    /// What every linked worker has received, or has in `held`.
    reported: HashSet<u32>,
    added: HashSet<u32>,
    removed: HashSet<u32>,
    next_report: Option<Instant>,
    held: BTreeMap<LinkId, Changes>,
    next_foreign_report: Option<Instant>,
    joins: usize,
    visited: usize,
}

impl Interest {
    pub(crate) fn new(index: Arc<RoomIndex>, shard: u8) -> Interest {
        Interest { index, shard, ..Interest::default() }
    }

    /// Notes that a room, or the id of a socket, has a member.
    pub(crate) fn add(&mut self, room: &str) {
        let bucket = bucket(room);
        self.joins += 1;
        self.removed.remove(&bucket);
        if !self.reported.contains(&bucket) && self.added.insert(bucket) {
            self.index.insert(bucket, self.shard);
        }
    }

    pub(crate) fn needs_sweep(&self) -> bool {
        self.joins > self.visited.max(SWEEP_JOINS_MIN)
    }

    /// Withdraws the buckets of all rooms but these.
    pub(crate) fn sweep<'a>(&mut self, rooms: impl Iterator<Item = &'a str>) {
        (self.joins, self.visited) = (0, 0);
        let used = rooms.inspect(|_| self.visited += 1).map(bucket).collect();
        self.removed = &self.reported - &used;
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.has_changes() && self.held.is_empty() && !self.needs_sweep()
    }

    fn has_changes(&self) -> bool {
        !(self.added.is_empty() && self.removed.is_empty())
    }

    /// Sends a new link what the others have received.
    pub(crate) fn greet(&self, link: &Link) {
        send(link, &Vec::from_iter(self.reported.iter().copied()), &[]);
    }

    /// Sends the changes, unless the last report was too recent.
    pub(crate) fn report<'a>(&mut self, links: impl Iterator<Item = &'a Link>, now: Instant) {
        let has_new = self.has_changes() && self.next_report.is_none_or(|at| at <= now);
        let is_for_all = self.next_foreign_report.is_none_or(|at| at <= now);
        let releases_held = is_for_all && !self.held.is_empty();
        if !has_new && !releases_held {
            return;
        }
        self.next_report = Some(now + REPORT_INTERVAL);
        let [added, removed] = [&mut self.added, &mut self.removed].map(|set| Vec::from_iter(std::mem::take(set)));
        let (mut held, mut foreign_interval) = (std::mem::take(&mut self.held), Duration::ZERO);
        for link in links {
            let mut changes = held.remove(&link.id()).unwrap_or_default();
            changes.added.extend(&added);
            changes.removed.extend(&removed);
            foreign_interval += INTERVAL_PER_FOREIGN_LINK * u32::from(link.only_broadcasts());
            if link.only_broadcasts() && !is_for_all {
                self.held.insert(link.id(), changes);
            } else if !changes.added.is_empty() || !changes.removed.is_empty() {
                send(link, &changes.added, &changes.removed);
            }
        }
        if is_for_all {
            self.next_foreign_report = Some(now + foreign_interval.min(FOREIGN_INTERVAL_MAX));
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{runtime::clock, worker::command::Hello};

    #[test]
    fn the_workers_of_other_instances_get_all_rooms_in_fewer_reports() {
        let link = |id| Link::new(LinkId(id), Hello { interest: true, ..Hello::default() }, 0);
        let (links, mut interest, start) = (Vec::from_iter((0..9).map(link)), Interest::default(), clock::now());
        links[1..].iter().for_each(|link| link.duty().set_foreign(true));

        for (step, room) in (0..).zip(["a", "b", "c"]) {
            interest.add(room);
            interest.report(links.iter(), start + REPORT_INTERVAL * step);
        }
        assert!(!interest.is_idle());
        interest.report(links.iter(), start + INTERVAL_PER_FOREIGN_LINK * 8);

        assert!(interest.is_idle());
        assert_reports(&links[0], &[&["a"], &["b"], &["c"]]);
        assert_reports(&links[8], &[&["a"], &["b", "c"]]);
    }

    fn assert_reports(link: &Link, reports: &[&[&str]]) {
        let (mut sent, mut expected) = (Vec::new(), Vec::new());
        link.take_output(&mut sent);
        for rooms in reports {
            let added = Vec::from_iter(rooms.iter().copied().map(bucket));
            Event::Interest { added: &added, removed: &[] }.encode(&mut expected);
        }
        assert_eq!(sent, expected);
    }
}
