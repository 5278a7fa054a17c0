//! Decides whether a worker's new link continues its earlier one, or whether this node's clients have missed operations.
//!
//! A worker keeps its numbered operations until every node has confirmed them, and sends them again on a new link. This
//! module performs no I/O and reads no clock.
//!
//! Invariants:
//! - An operation takes effect on this node at most once, however many links carry it.
//! - If a worker that has been linked returns without an operation that clients could miss, the result is a gap.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::command::{Backlog, Hello, Start};

/// A worker keeps its operations for 30 s, and dials at least every 2 s.
const RETURN_TIMEOUT: Duration = Duration::from_secs(32);
/// After a crash, the other nodes list the worker for less than this time.
const CRASH_TIME: Duration = Duration::from_secs(1);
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

/// A worker whose link has ended.
#[derive(Debug)]
struct Absent {
    reached: Reached,
    since: Instant,
    /// The highest position that another node has reported, for as long as the worker may be running there.
    elsewhere: Option<u64>,
}

/// What this node has received from the workers that have no link to it.
#[derive(Debug, Default)]
pub(crate) struct Continuity {
    absent: BTreeMap<String, Absent>,
}

impl Continuity {
    /// Sets where a new link starts. The worker's earlier link must have been passed to [`Continuity::unlink`].
    pub(crate) fn link(&mut self, hello: &mut Hello, admits_clients: bool) {
        let known = self.absent.remove(&hello.id).map(|absent| absent.reached);
        let reached = known.unwrap_or_default();
        let lacks_visible = hello.visible.unwrap_or(hello.position) > reached.last;
        hello.start = match hello.backlog {
            Some(Backlog { lost, .. }) if admits_clients && lost > reached.last => Start::Gap,
            Some(Backlog { after, .. }) => {
                let upto = std::mem::replace(&mut hello.position, after.max(reached.shared));
                Start::Continued { after: reached.last.max(after), upto }
            }
            None if admits_clients && lacks_visible && (known.is_some() || hello.partial) => Start::Gap,
            None => Start::Fresh,
        };
    }

    /// Records the end of a link, after its last operation has been passed to the shards.
    pub(crate) fn unlink(&mut self, worker: &str, reached: Reached, now: Instant) {
        self.absent.insert(worker.to_owned(), Absent { reached, since: now, elsewhere: Some(0) });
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

    /// Whether [`Continuity::review`] has anything to decide.
    pub(crate) fn needs_review(&self) -> bool {
        self.absent.values().any(|absent| absent.elsewhere.is_some())
    }

    /// Takes the position of each running worker's last visible operation, as the other nodes had it at `now`. Returns
    /// the workers that can no longer send this node what it lacks, each with the position at which that gap ends.
    pub(crate) fn review(&mut self, reports: &[(String, u64)], now: Instant) -> Vec<(String, u64)> {
        let mut gaps = Vec::new();
        for (worker, absent) in self.absent.iter_mut().filter(|(_, absent)| now >= absent.since + CRASH_TIME) {
            let reported = reports.iter().filter(|(of, _)| of == worker).map(|(_, position)| *position).max();
            absent.elsewhere = absent.elsewhere.max(reported);
            if now < absent.since + RETURN_TIMEOUT {
                continue;
            }
            let highest = std::mem::replace(&mut absent.elsewhere, reported);
            if let Some(position) = highest.filter(|position| *position > absent.reached.last) {
                (absent.reached, absent.since) = (Reached { last: position, shared: position }, now);
                gaps.push((worker.clone(), position));
            }
        }
        gaps
    }
}
