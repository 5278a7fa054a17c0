//! Decides whether a worker's new link continues its earlier one, or whether this node's clients have missed operations.
//!
//! A worker keeps its numbered operations until every node has confirmed them, and sends them again on a new link. If it
//! does not return, the node *repairs* the gap from the tail of a peer. This module performs no I/O and reads no clock.
//!
//! Invariants:
//! - An operation takes effect on this node at most once, however many links carry it.
//! - If a worker that has been linked returns without an operation that clients could miss, the result is a gap.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{
    command::{Backlog, Hello, Start},
    tails::Head,
};

/// A worker keeps its operations for 30 s, and dials at least every 2 s.
const RETURN_TIMEOUT: Duration = Duration::from_secs(32);
/// A worker that has lost all its links gets this long to return, because only it can resend its events for sockets.
const REPAIR_DELAY: Duration = Duration::from_secs(3);
/// The most workers without a link that are remembered. No time limit is safe, because a worker can be frozen.
const WORKERS_MAX: usize = 16_384;

/// The positions of the last operations that a node has received from one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reached {
    /// Of any kind.
    pub(crate) last: u64,
    /// Of those that every node's journal covers.
    pub(crate) shared: u64,
}

impl Reached {
    /// The position up to which the node has the operations for all nodes.
    pub(crate) fn position(self) -> u64 {
        self.last.max(self.shared)
    }
}

/// What to do about a sender of which a peer has more.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    /// The sender may still return.
    Wait,
    /// The node has to fetch the operations after this position.
    Repair(u64),
}

/// A worker whose link has ended.
#[derive(Debug)]
struct Absent {
    reached: Reached,
    since: Instant,
}

/// What this node has received from the workers that have no link to it.
#[derive(Debug, Default)]
pub(crate) struct Continuity {
    absent: BTreeMap<String, Absent>,
    linked: BTreeSet<String>,
}

impl Continuity {
    /// Sets where a new link starts. The worker's earlier link must have been passed to [`Continuity::unlink`].
    pub(crate) fn link(&mut self, hello: &mut Hello, admits_clients: bool) {
        decide(hello, self.take(&hello.id), admits_clients);
    }

    /// Records a new link of an emitters' feed, and returns the position that the node has reached in it.
    pub(crate) fn link_feed(&mut self, feed: &str) -> u64 {
        self.take(feed).unwrap_or_default().position()
    }

    /// Whether a worker or a feed has a link.
    pub(crate) fn is_linked(&self, sender: &str) -> bool {
        self.linked.contains(sender)
    }

    /// Whether a sender without a link has been received or repaired beyond a position.
    pub(crate) fn has_passed(&self, sender: &str, position: u64) -> bool {
        self.position_of(sender).is_some_and(|reached| reached > position)
    }

    /// The sequence number up to which this node has received the operations of a disconnected worker or emitter feed,
    /// directly or through a peer. `None` if that sender is connected or unknown.
    pub(crate) fn position_of(&self, sender: &str) -> Option<u64> {
        self.absent.get(sender).map(|absent| absent.reached.position())
    }

    fn take(&mut self, sender: &str) -> Option<Reached> {
        self.linked.insert(sender.to_owned());
        self.absent.remove(sender).map(|absent| absent.reached)
    }

    /// Compares this node with the peer that has the most of a sender. The node has had clients for the time `serving`.
    pub(crate) fn compare(&mut self, head: &Head, serving: Duration, now: Instant) -> Option<Lag> {
        if self.is_linked(&head.sender) {
            return None;
        }
        if !self.absent.contains_key(&head.sender) {
            let shared = if head.age >= serving { head.visible } else { 0 };
            self.unlink(&head.sender, Reached { last: 0, shared }, now);
        }
        let Absent { reached, since, .. } = self.absent.get(&head.sender)?;
        let is_due = now >= *since + if head.is_linked { RETURN_TIMEOUT } else { REPAIR_DELAY };
        (head.visible > reached.position()).then(|| if is_due { Lag::Repair(reached.position()) } else { Lag::Wait })
    }

    /// As [`Continuity::link`], for a link that only brings a peer's tail. Returns false if that is no longer needed.
    pub(crate) fn repair(&mut self, hello: &mut Hello) -> bool {
        let Some(absent) = self.absent.get_mut(&hello.id).filter(|it| it.reached.position() < hello.position) else {
            return false;
        };
        let upto = hello.position;
        decide(hello, Some(absent.reached), true);
        absent.reached.shared = upto;
        true
    }

    /// Records the end of a link, after its last operation has been passed to the shards.
    pub(crate) fn unlink(&mut self, worker: &str, reached: Reached, now: Instant) {
        self.linked.remove(worker);
        self.absent.insert(worker.to_owned(), Absent { reached, since: now });
        if self.absent.len() > WORKERS_MAX
            && let Some(oldest) = self.absent.iter().min_by_key(|(_, it)| it.since).map(|(worker, _)| worker.clone())
        {
            self.absent.remove(&oldest);
        }
    }

    /// The `count` workers whose links have ended last.
    pub(crate) fn latest_absent(&self, count: usize) -> Vec<(String, Reached)> {
        let mut workers: Vec<_> = self.absent.iter().collect();
        workers.sort_by_key(|(_, absent)| absent.since);
        workers.into_iter().rev().take(count).map(|(worker, absent)| (worker.clone(), absent.reached)).collect()
    }

    /// Whether a worker or emitter feed lost its link so recently that it may still reconnect and resend operations.
    pub(crate) fn awaits_return(&self, now: Instant) -> bool {
        self.absent.values().any(|absent| now < absent.since + RETURN_TIMEOUT)
    }
}

/// Sets where a link starts, and which rooms have missed operations before it.
fn decide(hello: &mut Hello, known: Option<Reached>, admits_clients: bool) {
    let reached = known.unwrap_or_default();
    let lacks_visible = hello.visible.unwrap_or(hello.position) > reached.position();
    let has_loss = admits_clients && hello.backlog.is_some_and(|backlog| backlog.lost > reached.position());
    hello.lost_rooms = hello.lost_rooms.take().filter(|_| has_loss).and_then(|rooms| rooms.since(reached.position()));
    hello.start = match hello.backlog {
        Some(_) if has_loss && hello.lost_rooms.is_none() => Start::Gap,
        Some(Backlog { after, .. }) => {
            let upto = std::mem::replace(&mut hello.position, after.max(reached.shared));
            Start::Continued { after: reached.last.max(after), upto }
        }
        None if admits_clients && lacks_visible && (known.is_some() || hello.partial) => Start::Gap,
        None => Start::Fresh,
    };
}
