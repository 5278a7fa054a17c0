//! The record of client observations, one entry per event. It is the only input of the checker.
//!
//! Invariants: a session's entries are in the order in which they occurred; `t` is `CLOCK_MONOTONIC`, which all
//! processes of a machine share, so entries of several processes can be merged; an entry is one line of JSON.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write as _};

use serde::{Deserialize, Serialize};

use crate::clock;

/// A timestamped event of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Nanoseconds of the monotonic clock.
    pub(crate) t: u64,
    /// The session: one logical client, across all of its connections.
    pub(crate) who: String,
    #[serde(flatten)]
    pub(crate) what: Event,
}

/// A position in a room.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) epoch: String,
    /// The offset within the epoch.
    pub(crate) offset: u64,
}

/// One item of history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    #[serde(flatten)]
    pub(crate) at: Position,
    pub(crate) mid: String,
}

/// The event of an [`Entry`]. A `mid` is a message id of the form `ROUND.PUBLISHER.ROOM.NUMBER`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(crate) enum Event {
    /// A message was sent, for the first time or again with the same `id`.
    Publish { room: String, mid: String },
    /// The message was acked.
    Acked { room: String, mid: String, at: Position },
    /// The message was refused, so it must not be stored.
    Refused { room: String, mid: String, code: String },
    /// The outcome is unknown: the connection closed, the reply timed out, or the reply reported an unknown outcome.
    Unknown { room: String, mid: String, why: String },
    /// The client connected.
    Connected { node: String },
    /// The client lost its connection.
    Disconnected { why: String },
    /// The client left voluntarily and will not reconnect.
    Left,
    /// The client's reconnect delay has passed, and it is trying to connect.
    Retrying,
    /// The client reconnected with its session id. `recovered` is true if the session and its rooms were restored.
    Returned { recovered: bool },
    /// A join succeeded, on a new connection or on one that was already in the room.
    Joined { room: String, at: Position, since: Option<Position>, recovered: Option<bool>, items: Vec<Item> },
    /// A message arrived live. `room` is the room named in the message; `mid` begins with `?` if its checksum is wrong.
    Received { room: String, mid: String },
    /// The client received a `room:gap` notice.
    Gap { room: String, at: Position },
    /// The complete history of a room, read after all faults had ended.
    History { room: String, at: Position, items: Vec<Item> },
    /// An action of the test on the servers, such as a kill.
    Mark { what: String },
}

/// Collects entries and appends them to a file.
pub(crate) struct Recorder {
    entries: RefCell<Vec<Entry>>,
    file: RefCell<BufWriter<std::fs::File>>,
    /// The error of a failed write, which `take` reports.
    write_error: Cell<Option<io::ErrorKind>>,
}

impl Recorder {
    /// Creates a recorder that overwrites this file.
    pub(crate) fn create(path: &std::path::Path) -> io::Result<Recorder> {
        let file = RefCell::new(BufWriter::new(std::fs::File::create(path)?));
        Ok(Recorder { entries: RefCell::default(), file, write_error: Cell::new(None) })
    }

    /// Records an event of session `who` at the current time.
    pub(crate) fn add(&self, who: &str, what: Event) {
        self.push(Entry { t: clock::now_ns(), who: who.to_owned(), what });
    }

    /// Records an entry that already has a timestamp, such as one from another process.
    pub(crate) fn push(&self, entry: Entry) {
        let mut file = self.file.borrow_mut();
        let written = serde_json::to_writer(&mut *file, &entry).map_err(io::Error::from);
        if let Err(error) = written.and_then(|()| file.write_all(b"\n")) {
            self.write_error.set(Some(error.kind()));
        }
        self.entries.borrow_mut().push(entry);
    }

    /// The number of rooms in which a publish was acked since the last [`Event::Mark`].
    pub(crate) fn active_rooms(&self) -> usize {
        let entries = self.entries.borrow();
        let newest = entries.iter().rev().take_while(|entry| !matches!(entry.what, Event::Mark { .. }));
        let acked =
            |entry: &'_ Entry| if let Event::Acked { room, .. } = &entry.what { Some(room.clone()) } else { None };
        newest.filter_map(acked).collect::<BTreeSet<_>>().len()
    }

    /// Removes and returns all entries, sorted by time.
    ///
    /// # Errors
    /// The file could not be written, so a finding could not be investigated afterwards.
    pub(crate) fn take(&self) -> io::Result<Vec<Entry>> {
        self.file.borrow_mut().flush()?;
        if let Some(kind) = self.write_error.get() {
            return Err(kind.into());
        }
        let mut entries = std::mem::take(&mut *self.entries.borrow_mut());
        entries.sort_by_key(|entry| entry.t);
        Ok(entries)
    }
}
