//! What has happened to this node's connections, for `starling trace` and the console.
//!
//! A [`Note`] goes into the bounded `record`, and to the `viewers` that follow its connection live.
//!
//! Invariants:
//! - A note holds no payload, credential or session id.
//! - A shard holds a lock only to append. It never waits for a search or a viewer.

mod cause;
mod entry;
mod period;
mod record;
mod viewers;

use parking_lot::Mutex;

use self::record::Record;
pub(crate) use self::{
    cause::{Actor, Cause},
    entry::{ConnectionId, Entry, Filter, Kind, Note, Subject, cut},
    period::{Moment, Period},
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
        self.record.lock().append(time_us, &note);
        self.viewers.show(time_us, &note);
    }

    /// Records the refusal of a client that has no session.
    pub(crate) fn add_refusal(&self, subject: Subject<'_>, cause: &Cause) {
        self.add(Note::caused(Kind::Refuse, subject, cause));
    }

    /// Records a join or a leave, for searches by room. A live trace gets it from the connection's probe.
    pub(crate) fn add_membership(&self, note: Note<'_>) {
        let (note, time_us) = (note.shortened(), clock::wall_us());
        self.record.lock().append(time_us, &note);
    }

    /// Reads the whole record, which takes milliseconds.
    pub(crate) fn search(&self, search: &Search) -> Excerpt {
        let snapshot = self.record.lock().clone();
        snapshot.search(search)
    }

    pub(crate) fn record_bytes(&self) -> usize {
        self.record.lock().bytes()
    }

    pub(crate) fn viewers(&self) -> &Viewers {
        &self.viewers
    }
}
