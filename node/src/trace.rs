//! What has happened to this node's connections, for `starling trace` and the console.
//!
//! A [`Note`] goes into the bounded `record`, and to the `viewers` that follow its connection live.
//!
//! Invariants:
//! - A note holds no payload, credential or session id.
//! - A shard holds a lock only to append. It never waits for a search or a viewer.

mod entry;
mod record;
mod viewers;

use std::{
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use self::record::Record;
pub(crate) use self::{
    entry::{Actor, Cause, ConnectionId, Entry, Filter, Kind, Note, Subject, cut},
    record::{Excerpt, Search},
    viewers::{Subscription, Viewer, Viewers},
};
use crate::runtime::clock;

pub(crate) struct Trace {
    record: Mutex<Record>,
    viewers: Viewers,
}

impl Default for Trace {
    fn default() -> Trace {
        Trace { record: Mutex::new(Record::new(clock::wall_us())), viewers: Viewers::default() }
    }
}

impl Trace {
    pub(crate) fn add(&self, note: Note<'_>) {
        let (note, time_us) = (note.shortened(), clock::wall_us());
        let Subject { socket, user, address, .. } = note.subject;
        let (address, cause) = (address.map(tracing::field::display), note.cause.map(|(_, cause)| cause));
        tracing::debug!(kind = ?note.kind, socket, user, address, cause, "{}", note.text);
        lock(&self.record).append(time_us, &note);
        self.viewers.show(time_us, &note);
    }

    /// Records the refusal of a client that has no session.
    pub(crate) fn add_refusal(&self, address: IpAddr, cause: &Cause) {
        self.add(Note::caused(Kind::Refuse, Subject { address: Some(address), ..Subject::default() }, cause));
    }

    /// Reads the whole record, which takes milliseconds.
    pub(crate) fn search(&self, search: &Search) -> Excerpt {
        let snapshot = lock(&self.record).clone();
        snapshot.search(search)
    }

    pub(crate) fn record_bytes(&self) -> usize {
        lock(&self.record).bytes()
    }

    pub(crate) fn viewers(&self) -> &Viewers {
        &self.viewers
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
