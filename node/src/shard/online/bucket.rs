//! One bucket on the shard that owns it: reads its records, and keeps them current.
//!
//! Invariants:
//! - One read or write is in flight at a time.
//! - The records are read again whenever another node may have owned the bucket meanwhile.
//! - A full record is written before the previous one expires or leaves the room's history.

use std::time::{Duration, Instant};

use bytes::Bytes;
use mesh::{
    room::RoomKey,
    slot::{Answer, History, Want},
    wire::term::Term,
};

use super::{
    listeners::Listeners,
    members,
    record::{Known, Record},
    saved::Saved,
    statuses::Statuses,
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::StatusResult,
    policy::recovery::{RENEW_INTERVAL, USER_RECORDS_KEPT},
    shard::env::Env,
    worker::command::Handled,
};

/// The pause after a read or write has failed.
const RETRY: Duration = Duration::from_millis(250);
/// After a partition, the time in which the two sides' histories merge and their members are listed again.
const MERGE_TIME: Duration = Duration::from_secs(3);
/// A bucket that this node takes over within this time after a partition is still treated as affected.
const AFTERMATH: Duration = Duration::from_secs(30);

/// What the buckets use of their shard's slots.
pub(crate) trait Slots {
    fn owns(&self, room: &RoomKey) -> bool;
    fn term(&self, room: &RoomKey) -> Option<Term>;
    /// The ids in the room's presence list that start with `prefix`.
    fn listed<'a>(&'a self, room: &RoomKey, prefix: &'a str) -> impl Iterator<Item = &'a str>;
    /// Returns the token with which the reply comes to `Online::note_answer`.
    fn read(&mut self, bucket: u8, room: &RoomKey, want: Want) -> u64;
    /// As `read`.
    fn write(&mut self, bucket: u8, room: &RoomKey, payload: Bytes) -> u64;
}

enum Io {
    /// The next request may start at this time.
    Idle(Instant),
    /// The records are newest first. Without a token, the page `next` is still to be requested.
    Reading {
        token: Option<u64>,
        records: Vec<Record>,
        next: Option<(u64, Option<u64>)>,
    },
    Writing {
        token: u64,
        is_full: bool,
    },
}

/// The users of a bucket whose records have been read.
struct Loaded {
    statuses: Statuses,
    /// The slot's term when the records were last read, and the time.
    read: (Option<Term>, Instant),
    /// When the last full record was written, and the number of writes since.
    full: Option<(Instant, usize)>,
}

pub(super) struct Bucket {
    number: u8,
    room: RoomKey,
    io: Io,
    loaded: Option<Loaded>,
    /// The last return of a long absent node after which all events have been repeated.
    repeated_for: Option<Instant>,
    saved: Saved,
}

impl Bucket {
    pub(super) fn new(number: u8, room: RoomKey, now: Instant) -> Bucket {
        Bucket { number, room, io: Io::Idle(now), loaded: None, repeated_for: None, saved: Saved::default() }
    }

    pub(super) fn room(&self) -> &RoomKey {
        &self.room
    }

    /// Handles a member of a user that has entered or left. One that has left keeps the user online until `offline_at`.
    pub(super) fn note_member(&mut self, id: &str, user: &str, offline_at: Instant, slots: &impl Slots) {
        let Some(Loaded { statuses, .. }) = &mut self.loaded else { return };
        if !slots.listed(&self.room, id).any(|listed| listed == id) {
            statuses.note_left(user, offline_at);
        }
        if slots.listed(&self.room, &members::prefix(user)).next().is_some() {
            statuses.note_connected(user);
        }
    }

    /// Returns false if the records have not been read yet.
    pub(super) fn note_handled(&mut self, env: &Env, handled: &Handled, now: Instant) -> bool {
        let Some(Loaded { statuses, .. }) = &mut self.loaded else { return false };
        let result = statuses.note_handled(&handled.user, (handled.event, handled.succeeded), deadline(env, now), now);
        env.context.metrics.worker_status_events.of(result).inc();
        if result == StatusResult::Failed {
            warn_limited!("a worker's handler for online or offline failed; the event will be repeated");
        }
        true
    }

    pub(super) fn note_answer(&mut self, env: &Env, answered: u64, answer: Answer, slots: &impl Slots, now: Instant) {
        // The request may be from an earlier time in which this shard owned the bucket.
        if !matches!(self.io, Io::Reading { token: Some(token), .. } | Io::Writing { token, .. } if token == answered) {
            return;
        }
        let (io, mut failure) = (std::mem::replace(&mut self.io, Io::Idle(now)), None);
        match (io, answer) {
            (Io::Reading { records, .. }, Answer::History(Ok(page))) => self.add_page(env, records, &page, slots, now),
            (Io::Writing { is_full, .. }, Answer::Published(result)) => {
                failure = result.err();
                self.end_write(failure.is_none(), is_full, now);
            }
            (_, Answer::History(Err(why))) => failure = Some(why),
            (_, _) => {}
        }
        if let Some(why) = failure {
            warn_limited!(?why, "cannot read or record which users are online; their events wait");
            self.io = Io::Idle(now + RETRY);
        }
    }

    /// Sends the events that are due, and starts the next read or write.
    pub(super) fn run(&mut self, env: &Env, slots: &mut impl Slots, listeners: &mut Listeners, now: Instant) {
        let returns = env.context.absences.returns();
        let merged_at = |returned: Option<Instant>| returned.map(|at| at + MERGE_TIME).filter(|at| *at <= now);
        let is_outdated = self.loaded.as_ref().is_none_or(|Loaded { read: (term, at), .. }| {
            *term != slots.term(&self.room) || merged_at(returns.any).is_some_and(|merged| *at < merged)
        });
        if is_outdated && matches!(self.io, Io::Idle(at) if at <= now) {
            self.io = Io::Reading { token: None, records: Vec::new(), next: None };
        }
        if let Io::Reading { token: token @ None, next, .. } = &mut self.io {
            let want = Want::Page { limit: u32::MAX, since: *next, reverse: true };
            *token = Some(slots.read(self.number, &self.room, want));
        }
        let Some(Loaded { statuses, full, .. }) = &mut self.loaded else { return };
        if is_outdated {
            return statuses.forget_visitors(now);
        }
        // The other side has reported this side's users as offline, and its records of that may be overwritten.
        if merged_at(returns.long).is_some_and(|at| now < at + AFTERMATH) && self.repeated_for != returns.long {
            self.repeated_for = returns.long;
            statuses.doubt_all(deadline(env, now));
        }
        let lost = statuses.advance(listeners, now);
        env.context.metrics.worker_status_events.of(StatusResult::Lost).inc_by(lost);
        if matches!(self.io, Io::Idle(at) if at <= now) {
            let is_full = full.is_none_or(|(at, writes)| at + RENEW_INTERVAL <= now || writes >= USER_RECORDS_KEPT / 2);
            if let Some(record) = statuses.begin_write(is_full) {
                self.io = Io::Writing { token: slots.write(self.number, &self.room, record.encode()), is_full };
                self.saved.note_change();
            }
        }
        self.saved.update(env, self.number, || statuses.users(), now);
    }

    /// As [`Statuses::expire`].
    pub(super) fn expire_users(&mut self, now: Instant) -> usize {
        self.loaded.as_mut().map_or(0, |loaded| loaded.statuses.expire(now))
    }

    /// Writes the standalone node's copy if it is not current. This blocks.
    pub(super) fn save(&mut self, env: &Env) {
        if let Some(Loaded { statuses, .. }) = &self.loaded {
            self.saved.flush(env, self.number, &statuses.users());
        }
    }

    fn add_page(&mut self, env: &Env, mut records: Vec<Record>, page: &History, slots: &impl Slots, now: Instant) {
        records.extend(page.frames.iter().filter_map(|frame| Record::decode(&frame.payload)));
        if let Some(oldest) = page.frames.last().filter(|_| !page.complete) {
            self.io = Io::Reading { token: None, records, next: Some((oldest.n, Some(page.lineage))) };
            return;
        }
        // Records expire one by one, so those that are left may name only some of the users in the copy.
        let mut known = if self.loaded.is_none() { Saved::read(env, self.number) } else { Known::default() };
        records.into_iter().rev().for_each(|record| record.apply(&mut known));
        let read = (slots.term(&self.room), now);
        let connected = slots.listed(&self.room, "").filter_map(|id| Some(members::parse(id)?.0));
        if let Some(loaded) = &mut self.loaded {
            loaded.statuses.reconcile(&known, deadline(env, now));
            loaded.statuses.relist(connected, deadline(env, now));
            loaded.read = read;
        } else {
            self.loaded =
                Some(Loaded { statuses: Statuses::new(known, connected, deadline(env, now)), read, full: None });
        }
    }

    fn end_write(&mut self, is_written: bool, is_full: bool, now: Instant) {
        let Some(Loaded { statuses, full, .. }) = &mut self.loaded else { return };
        statuses.end_write(is_written);
        // A write that has timed out may be in the history too.
        *full = if is_written && is_full { Some((now, 0)) } else { full.map(|(at, writes)| (at, writes + 1)) };
    }
}

/// When a user goes offline who is not listed now. The user's node may not have reported to this one yet.
fn deadline(env: &Env, now: Instant) -> Instant {
    let config = &env.settings.config;
    now + config.workers.offline_after.max(config.cluster.presence_ghost)
}
