//! Sockets whose clients can come back: their records are written, and what has to wait for that waits.
//!
//! Invariants: the client is told its private id when the record is on two nodes, and enters a room when its record says so; a
//! session without a record that could be written is none, and its client is told no private id; the record of a socket that
//! goes says whether its client may come back.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Answer, Ask, Publish, Stamp},
    wire::message::Refusal,
};

use super::{Asker, Entry, Gateway, Question};
use crate::{
    metrics::RecoveryResult,
    shard::{
        connection::Socket,
        handler::{Departure, Identity},
        message::Message,
        recovery::{self, Entered, Entrance, Fence, Kind, Phase, ROOMS_MAX, Record, Session},
        room::RoomId,
    },
    util::{clock, conn_key::ConnKey},
};

/// How often a live session is written again, so that it outlives `RECORD_TTL`.
const RENEW: Duration = Duration::from_secs(240);
/// How long after a record that could not be written the next is tried.
const RETRY: Duration = Duration::from_secs(1);

/// What was asked for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// To write the record.
    Write,
    /// To write the last one of a socket that is gone.
    End,
    /// To claim a session.
    Claim,
    /// To read who claimed it.
    Read,
}

/// What time has to do for a session.
#[derive(Clone, Copy, Debug)]
enum Due {
    Renew,
    Retry,
    ReadAgain,
}

/// Something that waits for a version of a record.
struct Waiting {
    version: u64,
    socket: ByteString,
    act: Act,
}

enum Act {
    Enter { room: RoomKey, entry: Entry, ask: Ask },
    Tell { token: u64 },
}

/// See the module.
#[derive(Default)]
pub(super) struct Recoverable {
    next: u64,
    due: BTreeMap<(Instant, u64), (Asker, Due)>,
    waiting: HashMap<ConnKey, Vec<Waiting>>,
}

impl Recoverable {
    fn insert(&mut self, at: Instant, asker: Asker, due: Due) {
        self.next += 1;
        self.due.insert((at, self.next), (asker, due));
    }

    /// What waits for versions of a socket's record up to `upto`.
    fn take_waiting(&mut self, asker: &Asker, upto: u64) -> Vec<Act> {
        let Some(all) = self.waiting.get_mut(&asker.key) else { return Vec::new() };
        let is_ready = |waiting: &Waiting| waiting.socket == asker.socket && waiting.version <= upto;
        let (ready, later): (Vec<Waiting>, Vec<Waiting>) = std::mem::take(all).into_iter().partition(is_ready);
        if later.is_empty() {
            self.waiting.remove(&asker.key);
        } else {
            *all = later;
        }
        ready.into_iter().map(|waiting| waiting.act).collect()
    }

    /// When something has to be done.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }
}

impl Gateway {
    /// Makes a socket a session of its own.
    pub(super) fn begin_session(&mut self, asker: &Asker, entrance: Entrance, now: Instant) {
        let mut random = [0; 16];
        if getrandom::fill(&mut random).is_err() {
            return self.greet(asker, None, entrance, now);
        }
        let mut session = Session::new(recovery::pid(random).into(), Phase::Opening(entrance));
        session.touch();
        let Some(socket) = self.socket_of_mut(asker) else { return };
        socket.recovery = Some(Box::new(session));
        self.write_record(asker, now);
    }

    /// Writes the record of a session, if it changed and none is on its way.
    pub(super) fn write_record(&mut self, asker: &Asker, now: Instant) {
        let node = self.context.node.0;
        let socket = self.connections.get_mut(asker.key).and_then(|connection| connection.socket_mut(&asker.namespace));
        let Some(socket) = socket.filter(|socket| socket.id == asker.socket) else { return };
        let identity = socket.identity.as_deref();
        let Some(session) = socket.recovery.as_deref_mut() else { return };
        if !session.begin_write() {
            return;
        }
        let identity = match &session.phase {
            Phase::Opening(entrance) => Some(&entrance.identity),
            Phase::Returning(_) | Phase::Live => identity,
        };
        let record = session.record(Kind::Live, &socket.id, node, identity.and_then(Identity::name), &self.rooms);
        let pid = session.pid.clone();
        self.put_record(asker, &pid, &record, Step::Write, now);
    }

    /// Publishes a frame of a session's room.
    pub(super) fn put_record(&mut self, asker: &Asker, pid: &str, record: &Record, step: Step, now: Instant) {
        let room = recovery::room_of(&asker.namespace, pid);
        let ask = self.file(asker, Question::Recovery(step));
        let none = ByteString::new();
        let payload = record.encode();
        let publish = Publish { room, flags: 0, id: none.clone(), from: none, except: Vec::new(), payload };
        self.put(publish, ask, now);
    }

    /// A slot's answer about a session.
    pub(super) fn handle_recovery(&mut self, asker: &Asker, step: Step, answer: Answer) {
        let now = clock::now();
        match (step, answer) {
            (Step::Write, Answer::Published(result)) => self.handle_written(asker, result, now),
            (Step::Claim, Answer::Published(result)) => self.handle_claimed(asker, result, now),
            (Step::Read, Answer::History(result)) => self.handle_seen(asker, result, now),
            // Of a last record nobody waits for the answer, and a slot answers what was asked.
            (Step::End | Step::Write | Step::Claim | Step::Read, _) => {}
        }
    }

    fn handle_written(&mut self, asker: &Asker, result: Result<Stamp, Refusal>, now: Instant) {
        let Some(session) = self.session_of_mut(asker) else { return };
        let written = session.end_write(result.is_ok());
        match (&session.phase, &result) {
            (Phase::Opening(_), _) => return self.finish_opening(asker, result.is_ok(), now),
            (Phase::Returning(_), Ok(_)) => return self.finish_return(asker, now),
            (Phase::Returning(_), Err(_)) => {
                return self.fail_return(asker, RecoveryResult::Unreachable, now);
            }
            (Phase::Live, Ok(_)) => self.write_record(asker, now),
            (Phase::Live, Err(why)) => {
                tracing::debug!(?why, "the record of a session could not be written");
                self.recoverable.insert(now + RETRY, asker.clone(), Due::Retry);
            }
        }
        self.act(asker, written, result.err(), now);
    }

    /// Does what waited for a version of the record; with `refused`, gives up what waits.
    fn act(&mut self, asker: &Asker, written: u64, refused: Option<Refusal>, now: Instant) {
        let upto = if refused.is_some() { u64::MAX } else { written };
        for act in self.recoverable.take_waiting(asker, upto) {
            match (act, &refused) {
                (Act::Enter { room, entry, ask }, None) => self.enter(asker, &room, entry, ask, now),
                (Act::Enter { ask, .. }, Some(why)) => self.handle_answer(ask.token, Answer::Joined(Err(*why))),
                (Act::Tell { token }, _) => self.decided.push((token, Ok(Stamp { lineage: 0, n: 0 }))),
            }
        }
    }

    fn finish_opening(&mut self, asker: &Asker, is_written: bool, now: Instant) {
        let Some(socket) = self.socket_of_mut(asker) else { return };
        let Some(mut session) = socket.recovery.take() else { return };
        let Phase::Opening(entrance) = std::mem::replace(&mut session.phase, Phase::Live) else { return };
        if !is_written {
            return self.greet(asker, None, entrance, now);
        }
        let pid = session.pid.clone();
        socket.recovery = Some(session);
        self.keep_session(asker, now);
        self.greet(asker, Some(&pid), entrance, now);
    }

    /// From here on the session is live.
    pub(super) fn keep_session(&mut self, asker: &Asker, now: Instant) {
        self.context.metrics.recoverable_sockets.inc();
        self.recoverable.insert(now + RENEW, asker.clone(), Due::Renew);
    }

    /// Holds a join back until the record has its room; whether it is held.
    pub(super) fn hold_join(
        &mut self,
        asker: &Asker,
        id: RoomId,
        room: &RoomKey,
        entry: Entry,
        ask: Ask,
        now: Instant,
    ) -> bool {
        let Some(session) = self.session_of_mut(asker).filter(|session| session.is_live()) else { return false };
        if room.room().is_empty() || *room.room() == *asker.socket || session.entered(id).is_some() {
            return false;
        }
        session.crowded |= session.rooms.len() >= ROOMS_MAX;
        let version = session.touch();
        if session.crowded {
            self.write_record(asker, now);
            return false;
        }
        session.rooms.push(Entered { room: id, fence: None, manner: entry.manner });
        let act = Act::Enter { room: room.clone(), entry, ask };
        self.wait(asker, version, act);
        self.write_record(asker, now);
        true
    }

    fn wait(&mut self, asker: &Asker, version: u64, act: Act) {
        let waiting = Waiting { version, socket: asker.socket.clone(), act };
        self.recoverable.waiting.entry(asker.key).or_default().push(waiting);
    }

    /// A join was answered: where the session entered is part of its record.
    pub(super) fn note_entered(&mut self, asker: &Asker, id: RoomId, fence: Option<Fence>, now: Instant) {
        let Some(session) = self.session_of_mut(asker) else { return };
        let Some(entered) = session.entered(id).filter(|entered| entered.fence.is_none()) else { return };
        match fence {
            Some(fence) => entered.fence = Some(fence),
            None => {
                session.forget(id);
            }
        }
        session.touch();
        self.write_record(asker, now);
    }

    /// The session left a room.
    pub(super) fn note_left(&mut self, asker: &Asker, id: RoomId, now: Instant) {
        let Some(key) = self.rooms.get(id).map(|room| room.key.clone()) else { return };
        let Some(session) = self.session_of_mut(asker) else { return };
        let Some(entered) = session.forget(id) else { return };
        if let Some(fence) = entered.fence {
            session.positions.forget(recovery::place(&key, fence.lineage));
        }
        session.touch();
        self.write_record(asker, now);
    }

    /// The token of a question that is answered when the record is as it should be now.
    pub(crate) fn settled(&mut self, asker: &Asker) -> u64 {
        let token = self.file(asker, Question::Decided).token;
        let version =
            self.session_of_mut(asker).filter(|session| session.is_unwritten()).map(|session| session.version());
        match version {
            Some(version) => self.wait(asker, version, Act::Tell { token }),
            None => self.decided.push((token, Ok(Stamp { lineage: 0, n: 0 }))),
        }
        token
    }

    /// Continuity was lost in a room: its members begin anew there.
    pub(super) fn note_gap(&mut self, id: RoomId, stamp: Stamp) {
        let Some(room) = self.rooms.get(id) else { return };
        let (key, members): (RoomKey, Vec<ConnKey>) =
            (room.key.clone(), room.marked().map(|(member, _)| member).collect());
        if members.is_empty() {
            return;
        }
        self.deliver_room(id);
        for member in members {
            let Some(asker) = self.asker(member, key.namespace()) else { continue };
            let Some(session) = self.session_of_mut(&asker).filter(|session| session.is_live()) else { continue };
            let Some(entered) = session.entered(id) else { continue };
            let before = entered.fence.replace(Fence { lineage: stamp.lineage, n: stamp.n });
            if let Some(before) = before {
                session.positions.forget(recovery::place(&key, before.lineage));
            }
            session.touch();
            self.write_record(&asker, clock::now());
        }
    }

    /// The socket of a session is gone: its record says whether its client may come back.
    pub(super) fn end_session(&mut self, asker: &Asker, socket: &Socket, why: Departure, now: Instant) {
        let Some(session) = socket.recovery.as_deref().filter(|session| session.is_live()) else { return };
        self.context.metrics.recoverable_sockets.dec();
        let kind = match why {
            Departure::Left | Departure::Dismissed => Kind::Ended,
            Departure::Closed(_) => Kind::Away,
        };
        let user = socket.identity.as_deref().and_then(Identity::name);
        let record = session.record(kind, &socket.id, self.context.node.0, user, &self.rooms);
        let pid = session.pid.clone();
        self.put_record(asker, &pid, &record, Step::End, now);
        for act in self.recoverable.take_waiting(asker, u64::MAX) {
            match act {
                Act::Enter { ask, .. } => self.handle_answer(ask.token, Answer::Joined(Err(Refusal::Timeout))),
                Act::Tell { token } => self.decided.push((token, Ok(Stamp { lineage: 0, n: 0 }))),
            }
        }
    }

    /// Does for sessions what is due.
    pub(super) fn renew_sessions(&mut self, now: Instant) {
        while let Some(first) = self.recoverable.due.first_entry().filter(|first| first.key().0 <= now) {
            let (asker, due) = first.remove();
            let Some(session) = self.session_of_mut(&asker) else { continue };
            match due {
                Due::Renew => {
                    session.touch();
                    self.recoverable.insert(now + RENEW, asker.clone(), Due::Renew);
                    self.write_record(&asker, now);
                }
                Due::Retry => self.write_record(&asker, now),
                Due::ReadAgain => self.look_for_record(&asker, now),
            }
        }
    }

    /// The record is looked for again a little later.
    pub(super) fn look_again(&mut self, asker: &Asker, at: Instant) {
        self.recoverable.insert(at, asker.clone(), Due::ReadAgain);
    }

    /// The session of a socket, if it has one.
    pub(super) fn session_of_mut(&mut self, asker: &Asker) -> Option<&mut Session> {
        self.socket_of_mut(asker)?.recovery.as_deref_mut()
    }

    /// Whether a socket was given back to its client.
    pub(crate) fn was_recovered(&self, asker: &Asker) -> bool {
        let session = self.socket_of(asker).and_then(|socket| socket.recovery.as_deref());
        session.is_some_and(|session| session.recovered)
    }

    /// Asks the slot of a room to let a socket in.
    pub(super) fn enter(&mut self, asker: &Asker, room: &RoomKey, entry: Entry, ask: Ask, now: Instant) {
        let shard = self.context.shard_of_slot(room.slot());
        let Entry { want, manner, .. } = entry;
        if manner.present {
            self.join_present(room, want, self.member(asker), ask, now);
        } else if shard == self.shard {
            self.slots.handle_join(room, want, ask, now, clock::wall_ms());
        } else {
            self.outgoing[usize::from(shard)].push(Message::Join { room: room.clone(), want, ask });
        }
    }
}
