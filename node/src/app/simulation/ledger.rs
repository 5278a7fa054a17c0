//! The events that were sent, those that each session has received, and the trace of a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher as _,
};

use foldhash::fast::FixedState;

use super::plan::Ms;

/// The rooms of every socket. The empty name stands for the namespace, and the last room may have a history.
pub(super) const ROOMS: [&str; 3] = ["", "news", "chat"];
/// A node subscribes to a room in the background, so the HTTP API may not reach a new member at once.
const SUBSCRIBE_TIME: Ms = 8_000;
/// A node may need its peers' replies to learn that it has missed events of the HTTP API.
const NOTICE_TIME: Ms = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Worker(usize),
    Emitter,
    Api,
}

#[derive(Debug)]
struct Event {
    source: Source,
    /// A room or a socket id.
    room: String,
    sent: Ms,
    /// Its sender has crashed, or has been refused.
    may_be_lost: bool,
}

/// The connections of a client between which it has recovered.
struct Session {
    socket: String,
    began: Ms,
    last_connected: Ms,
    /// The time at which each event arrived.
    received: BTreeMap<usize, Ms>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) now: Ms,
    /// The users that are online according to the workers' handlers.
    pub(super) online: BTreeSet<String>,
    /// The longest time that an event or a connect has taken.
    pub(super) longest_wait: Ms,
    events: Vec<Event>,
    sessions: Vec<Session>,
    trace: Vec<(Ms, String)>,
}

impl Ledger {
    pub(super) fn note(&mut self, line: String) {
        self.trace.push((self.now, line));
    }

    pub(super) fn trace(&self, lines: usize) -> String {
        let last = &self.trace[self.trace.len().saturating_sub(lines)..];
        last.iter().map(|(at, line)| format!("{at:>6} {line}\n")).collect()
    }

    /// A hash of the trace.
    pub(super) fn digest(&self) -> u64 {
        FixedState::default().hash_one(&self.trace)
    }

    /// Returns the number of a new event.
    pub(super) fn send(&mut self, source: Source, room: &str) -> usize {
        self.note(format!("{source:?} sends {} to {room:?}", self.events.len()));
        self.events.push(Event { source, room: room.to_owned(), sent: self.now, may_be_lost: false });
        self.events.len() - 1
    }

    pub(super) fn excuse(&mut self, event: usize) {
        self.events[event].may_be_lost = true;
    }

    pub(super) fn excuse_since(&mut self, source: Source, since: Ms) {
        self.events.iter_mut().for_each(|event| event.may_be_lost |= event.source == source && event.sent >= since);
    }

    pub(super) fn begin_session(&mut self, socket: String) -> usize {
        self.sessions.push(Session { socket, began: self.now, last_connected: self.now, received: BTreeMap::new() });
        self.sessions.len() - 1
    }

    pub(super) fn session_count(&self) -> usize {
        self.sessions.len()
    }

    pub(super) fn socket_of(&self, session: usize) -> &str {
        &self.sessions[session].socket
    }

    pub(super) fn note_connected(&mut self, session: usize) {
        self.sessions[session].last_connected = self.now;
    }

    /// Fails if the event is a repeat, or if a later one of the same sender and room has overtaken it.
    pub(super) fn receive(&mut self, session: usize, number: usize) -> Result<(), String> {
        self.note(format!("session {session} gets {number}"));
        let event = &self.events[number];
        self.longest_wait = self.longest_wait.max(self.now - event.sent);
        match self.received_from(session, number) {
            Some((later, _)) if later == number => Err(format!("session {session} got {number} twice: {event:?}")),
            Some((later, _)) if !event.may_be_lost => {
                Err(format!("session {session} got {number} after {later}: {event:?}"))
            }
            Some(_) | None => {
                self.sessions[session].received.insert(number, self.now);
                Ok(())
            }
        }
    }

    /// Fails if a session has gone on after an event that it lacks, or is `connected` and lacks any.
    pub(super) fn check_complete(&self, connected: &[usize]) -> Result<(), String> {
        for (index, session) in self.sessions.iter().enumerate() {
            let mut reached = BTreeSet::new();
            for (number, event @ Event { source, room, sent, may_be_lost }) in self.events.iter().enumerate() {
                if session.received.contains_key(&number) {
                    reached.insert((source, room));
                    continue;
                }
                let (subscribe, notice) = if *source == Source::Api { (SUBSCRIBE_TIME, NOTICE_TIME) } else { (0, 0) };
                let is_member = ROOMS.contains(&&**room) && *sent > session.began + subscribe;
                let is_due = is_member
                    || *room == session.socket
                    || (*sent > session.began && reached.contains(&(source, room)));
                let went_on =
                    || self.received_from(index, number).is_some_and(|(_, at)| at + notice <= session.last_connected);
                if is_due && !may_be_lost && (connected.contains(&index) || went_on()) {
                    return Err(format!("session {index} lacks {number}: {event:?}"));
                }
            }
        }
        Ok(())
    }

    /// The first event from `number` on that has its sender and its room and has reached the session, with the time.
    fn received_from(&self, session: usize, number: usize) -> Option<(usize, Ms)> {
        let stream = |number: usize| (self.events[number].source, &self.events[number].room);
        let mut later = self.sessions[session].received.range(number..);
        later.find(|(later, _)| stream(**later) == stream(number)).map(|(later, at)| (*later, *at))
    }
}
