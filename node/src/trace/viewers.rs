//! The live traces that follow connections of this node.
//!
//! The node that serves a live trace polls every node for it, so a viewer needs no cleanup: it ends with its lease.
//!
//! Invariant: a viewer's queue is bounded in bytes, and the viewer receives the number of entries that did not fit.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::entry::{ConnectionId, Entry, Filter, Kind, Note, Subject};
use crate::runtime::clock;

const LEASE: Duration = Duration::from_secs(5);
const VIEWERS_MAX: usize = 16;
const QUEUE_BYTES: usize = 1 << 20;

/// What a live trace requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) id: u64,
    pub(crate) filter: Filter,
    pub(crate) payloads: bool,
}

pub(crate) struct Viewer {
    subscription: Subscription,
    queue: Mutex<Queue>,
    /// The open connections that have been in the filter's room.
    members: Mutex<BTreeSet<ConnectionId>>,
}

#[derive(Default)]
struct Queue {
    entries: Vec<Entry>,
    bytes: usize,
    skipped: u64,
}

impl Viewer {
    /// Whether the viewer receives this subject's packets. One without a filter receives only notes.
    pub(crate) fn follows(&self, subject: &Subject<'_>) -> bool {
        !self.subscription.filter.is_empty() && self.selects(subject)
    }

    fn selects(&self, subject: &Subject<'_>) -> bool {
        self.subscription.filter.matches(subject)
            && (self.room().is_none() || subject.connection.is_some_and(|id| self.members.lock().contains(&id)))
    }

    pub(crate) fn room(&self) -> Option<&str> {
        self.subscription.filter.room.as_deref()
    }

    pub(crate) fn add_member(&self, connection: ConnectionId) {
        self.members.lock().insert(connection);
    }

    pub(crate) fn remove_member(&self, connection: ConnectionId) {
        self.members.lock().remove(&connection);
    }

    pub(crate) fn wants_payloads(&self) -> bool {
        self.subscription.payloads
    }

    pub(crate) fn push(&self, mut entry: Entry) {
        entry.payload.take_if(|_| !self.wants_payloads());
        let mut queue = self.queue.lock();
        if queue.bytes < QUEUE_BYTES {
            queue.bytes += entry.weight();
            queue.entries.push(entry);
        } else {
            queue.skipped += 1;
        }
    }

    fn take(&self) -> Vec<Entry> {
        let Queue { mut entries, skipped, .. } = std::mem::take(&mut *self.queue.lock());
        if skipped > 0 {
            let text = format!("{skipped} entries were skipped, because they came faster than this trace is read");
            entries.push(Note::general(Kind::Notice, &text).to_entry(clock::wall_us()));
        }
        entries
    }
}

#[derive(Default)]
pub(crate) struct Viewers {
    /// Each with the end of its lease.
    leases: Mutex<Vec<(Instant, Arc<Viewer>)>>,
    version: AtomicU64,
}

impl Viewers {
    /// Starts or renews a viewer. Returns whether it is new, and its entries, or `None` if there are too many viewers.
    pub(crate) fn poll(&self, subscription: &Subscription, now: Instant) -> Option<(bool, Vec<Entry>)> {
        self.expire(now);
        let mut leases = self.leases.lock();
        if let Some((until, viewer)) = leases.iter_mut().find(|(_, it)| it.subscription.id == subscription.id) {
            *until = now + LEASE;
            return Some((false, viewer.take()));
        }
        (leases.len() < VIEWERS_MAX).then(|| {
            let viewer =
                Viewer { subscription: subscription.clone(), queue: Mutex::default(), members: Mutex::default() };
            leases.push((now + LEASE, Arc::new(viewer)));
            self.version.fetch_add(1, Relaxed);
            (true, Vec::new())
        })
    }

    pub(crate) fn expire(&self, now: Instant) {
        if self.leases.lock().extract_if(.., |(until, _)| *until <= now).count() > 0 {
            self.version.fetch_add(1, Relaxed);
        }
    }

    /// Changes whenever a viewer starts or ends.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Relaxed)
    }

    pub(crate) fn all(&self) -> Vec<Arc<Viewer>> {
        self.leases.lock().iter().map(|(_, viewer)| viewer.clone()).collect()
    }

    pub(super) fn show(&self, time_us: u64, note: &Note<'_>) {
        for viewer in self.all() {
            let is_for_all = !note.has_client() && !matches!(note.kind, Kind::Exception | Kind::Unhandled);
            if is_for_all || viewer.selects(&note.subject) {
                viewer.push(note.to_entry(time_us));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_viewer_learns_what_it_missed_and_an_absent_one_ends() {
        let (viewers, subscription, now) = (Viewers::default(), Subscription::default(), clock::now());
        assert!(viewers.poll(&subscription, now).unwrap().0);
        (0..10_000).for_each(|_| viewers.show(0, &Note::general(Kind::Deploy, "text")));
        let (_, mut entries) = viewers.poll(&subscription, now + LEASE / 2).unwrap();
        let notice = entries.pop().unwrap();
        assert!(notice.text.starts_with(&format!("{} entries were skipped", 10_000 - entries.len())));
        viewers.expire(now + LEASE);
        assert_eq!(viewers.all().len(), 1);
        viewers.expire(now + 2 * LEASE);
        assert!(viewers.all().is_empty());
    }
}
