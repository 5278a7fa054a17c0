//! Compares the users of one bucket that are connected with what the application has been sent.
//!
//! Invariants:
//! - A user is recorded as uncertain before an event is sent, and until a worker has confirmed it. Whichever node reads
//!   the records later therefore repeats every event that may be lost.
//! - A user has at most one event in flight, and the event states what is true when it is sent.
//! - A user who is not in `unsettled` is either connected and online, or neither.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use bytestring::ByteString;

use super::record::{Known, Record, Status};
use crate::{
    formats::maps::{HashMap, HashSet},
    metrics::StatusResult,
    worker::link::LinkId,
};

/// The most events of one bucket that are in flight. One whose handler takes longer than `SLOW` no longer counts.
const WINDOW: usize = 8;
const SLOW: Duration = Duration::from_secs(10);
/// While this many users of one bucket are uncertain, a new one waits, and is forgotten if it leaves first.
const UNCERTAIN_MAX: usize = 1_024;
/// The pause after a handler has failed. It doubles with each failure in a row, up to 64 times.
const RETRY: Duration = Duration::from_secs(1);

/// The receivers of the events.
pub(super) trait Workers {
    fn is_available(&self) -> bool;
    /// Sends an event. Returns its link and its number, or `None` if no worker can take it.
    fn send(&mut self, user: &str, online: bool) -> Option<(LinkId, u64)>;
    fn is_linked(&self, link: LinkId) -> bool;
}

#[derive(Clone, Copy, Debug)]
enum Presence {
    Connected,
    /// The user was connected, and counts as online until this time.
    Leaving(Instant),
    /// The user has not been seen here, and gets until this time to show.
    Missing(Instant),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Ready,
    /// `status` is what the user has once the event is confirmed.
    Sent {
        link: LinkId,
        event: u64,
        status: Status,
        at: Instant,
    },
    Paused {
        until: Instant,
    },
}

#[derive(Debug)]
struct Unsettled {
    presence: Presence,
    step: Step,
    failures: u8,
    /// The latest time until which a member that has left keeps the user online. A crashed node's members leave late,
    /// with an earlier time.
    held_until: Option<Instant>,
}

impl Unsettled {
    fn new(presence: Presence) -> Unsettled {
        Unsettled { presence, step: Step::Ready, failures: 0, held_until: None }
    }

    /// The true status, or `None` while it is open.
    fn wanted(&self, now: Instant) -> Option<Status> {
        match self.presence {
            Presence::Leaving(until) | Presence::Missing(until) if until <= now => Some(Status::Offline),
            Presence::Connected | Presence::Leaving(_) => Some(Status::Online),
            Presence::Missing(_) => None,
        }
    }
}

/// What the application has been sent, and which of that is not recorded yet.
#[derive(Debug, Default)]
struct Ledger {
    known: Known,
    unwritten: HashSet<ByteString>,
    /// The changed users in the record that is being written.
    writing: HashSet<ByteString>,
}

impl Ledger {
    fn get(&self, user: &str) -> Status {
        self.known.get(user).copied().unwrap_or(Status::Offline)
    }

    fn set(&mut self, user: &ByteString, status: Status) {
        let before =
            if status == Status::Offline { self.known.remove(user) } else { self.known.insert(user.clone(), status) };
        if before.unwrap_or(Status::Offline) != status {
            self.unwritten.insert(user.clone());
        }
    }

    fn is_written(&self, user: &str) -> bool {
        !self.unwritten.contains(user) && !self.writing.contains(user)
    }
}

/// The users of one bucket.
#[derive(Debug)]
pub(super) struct Statuses {
    ledger: Ledger,
    unsettled: HashMap<ByteString, Unsettled>,
}

/// Inputs. A user who is not connected, and whose departure was not seen, goes offline at `deadline`.
impl Statuses {
    pub(super) fn new<'a>(known: Known, connected: impl Iterator<Item = &'a str>, deadline: Instant) -> Statuses {
        let missing = known.keys().map(|user| (user.clone(), Unsettled::new(Presence::Missing(deadline))));
        let unsettled = missing.chain(connected.map(|user| (user.into(), Unsettled::new(Presence::Connected))));
        Statuses { unsettled: unsettled.collect(), ledger: Ledger { known, ..Ledger::default() } }
    }

    pub(super) fn note_connected(&mut self, user: &str) {
        self.set_presence(user, Presence::Connected);
    }

    pub(super) fn note_left(&mut self, user: &str, offline_at: Instant) {
        let entry = self.set_presence(user, Presence::Leaving(offline_at));
        entry.presence =
            Presence::Leaving(*entry.held_until.insert(entry.held_until.unwrap_or(offline_at).max(offline_at)));
    }

    /// Records the end of a handler. If its event was not the awaited one, it may have overwritten a newer status.
    pub(super) fn note_handled(
        &mut self,
        user: &ByteString,
        (handled, succeeded): (u64, bool),
        deadline: Instant,
        now: Instant,
    ) -> StatusResult {
        match self.unsettled.get_mut(user) {
            Some(entry)
                if let Step::Sent { event, status, .. } = entry.step
                    && event == handled =>
            {
                if succeeded {
                    (entry.step, entry.failures) = (Step::Ready, 0);
                    self.ledger.set(user, status);
                    return StatusResult::Handled;
                }
                entry.step = Step::Paused { until: now + RETRY * (1 << entry.failures.min(6)) };
                entry.failures = entry.failures.saturating_add(1);
                StatusResult::Failed
            }
            _ => {
                self.doubt(user, deadline);
                StatusResult::Late
            }
        }
    }

    /// Compares the records, which another node may have written to, with what is known here.
    pub(super) fn reconcile(&mut self, stored: &Known, deadline: Instant) {
        let differs =
            |user: &&ByteString| self.ledger.is_written(user) && stored.get(*user) != self.ledger.known.get(*user);
        let users: Vec<ByteString> = stored.keys().chain(self.ledger.known.keys()).filter(differs).cloned().collect();
        users.iter().for_each(|user| self.doubt(user, deadline));
    }

    /// Corrects who is connected. The list may have changed unnoticed while another node owned the bucket.
    pub(super) fn relist<'a>(&mut self, connected: impl Iterator<Item = &'a str>, deadline: Instant) {
        for user in self.users() {
            self.unsettled.entry(user).or_insert(Unsettled::new(Presence::Connected));
        }
        for entry in self.unsettled.values_mut().filter(|entry| matches!(entry.presence, Presence::Connected)) {
            entry.presence = Presence::Missing(deadline);
        }
        connected.for_each(|user| self.note_connected(user));
    }

    /// Forgets the users who came and left without an event. `advance` does that too.
    pub(super) fn forget_visitors(&mut self, now: Instant) {
        let Statuses { ledger, unsettled } = self;
        unsettled
            .retain(|user, entry| ledger.get(user) != Status::Offline || entry.wanted(now) != Some(Status::Offline));
    }

    /// Makes `offline` due for all who are not connected. Returns the number of users who are not offline yet.
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        for entry in self.unsettled.values_mut() {
            if let Presence::Leaving(until) | Presence::Missing(until) = &mut entry.presence {
                (*until, entry.held_until) = (now, None);
            }
        }
        self.ledger.known.len()
    }

    /// Repeats the event of every user who is online.
    pub(super) fn doubt_all(&mut self, deadline: Instant) {
        self.users().iter().for_each(|user| self.doubt(user, deadline));
    }

    fn doubt(&mut self, user: &ByteString, deadline: Instant) {
        let presence =
            if self.ledger.get(user) == Status::Online { Presence::Connected } else { Presence::Missing(deadline) };
        if let Step::Sent { status, .. } =
            &mut self.unsettled.entry(user.clone()).or_insert(Unsettled::new(presence)).step
        {
            *status = Status::Uncertain;
        }
        self.ledger.set(user, Status::Uncertain);
    }

    fn set_presence(&mut self, user: &str, presence: Presence) -> &mut Unsettled {
        let entry = self.unsettled.entry(user.into()).or_insert(Unsettled::new(presence));
        entry.presence = presence;
        entry
    }
}

/// Outputs.
impl Statuses {
    /// Sends the events that are due. Returns the number of events whose link has ended.
    pub(super) fn advance(&mut self, workers: &mut impl Workers, now: Instant) -> u64 {
        let is_in_flight = |entry: &&Unsettled| matches!(entry.step, Step::Sent { at, .. } if now < at + SLOW);
        let (mut in_flight, mut lost) = (self.unsettled.values().filter(is_in_flight).count(), 0);
        let mut uncertain = self.unsettled.keys().filter(|user| self.ledger.get(user) == Status::Uncertain).count();
        let is_available = workers.is_available();
        self.unsettled.retain(|user, entry| {
            match entry.step {
                Step::Sent { link, .. } if workers.is_linked(link) => return true,
                Step::Paused { until } if now < until => return true,
                Step::Sent { .. } => lost += 1,
                Step::Paused { .. } | Step::Ready => {}
            }
            entry.step = Step::Ready;
            let Some(status) = entry.wanted(now) else { return true };
            let known = self.ledger.get(user);
            if known == status {
                return entry.held_until.is_some_and(|until| now < until);
            }
            if is_available && (known != Status::Offline || uncertain < UNCERTAIN_MAX) {
                uncertain += usize::from(known != Status::Uncertain);
                self.ledger.set(user, Status::Uncertain);
                if in_flight < WINDOW
                    && self.ledger.is_written(user)
                    && let Some((link, event)) = workers.send(user, status == Status::Online)
                {
                    entry.step = Step::Sent { link, event, status, at: now };
                    in_flight += 1;
                }
            }
            true
        });
        if self.unsettled.is_empty() {
            self.unsettled.shrink_to_fit();
        }
        lost
    }

    /// Starts a write of the changes, and with `all` of every user who is not offline. Returns `None` if there is none.
    pub(super) fn begin_write(&mut self, all: bool) -> Option<Record> {
        let Ledger { known, unwritten, writing } = &mut self.ledger;
        *writing = std::mem::take(unwritten);
        let others = all.then(|| known.keys().filter(|user| !writing.contains(*user))).into_iter().flatten();
        let status = |user| (user, known.get(user).copied().unwrap_or(Status::Offline));
        let mut users = writing.iter().chain(others).map(status).peekable();
        users.peek().is_some().then(|| Record::of(users))
    }

    pub(super) fn end_write(&mut self, is_written: bool) {
        let users = std::mem::take(&mut self.ledger.writing);
        if !is_written {
            self.ledger.unwritten.extend(users);
        }
    }

    /// The users who are not offline.
    pub(super) fn users(&self) -> Vec<ByteString> {
        self.ledger.known.keys().cloned().collect()
    }
}
