//! Clients that come back to a session, wherever it was (`semantics.md` 4).
//!
//! The session's record is claimed, read, and held against what the client shows (`recovery::decide`); then its rooms are joined
//! from where it was in each. When all have answered that nothing is missing, the record is written anew and the client is
//! answered: CONNECT, what it missed, what came meanwhile.
//!
//! Invariants: all or nothing: until the client is answered it has no session, and whatever goes wrong gives it a fresh one; a
//! client is asked who it is before it gets here, and may enter only the rooms that it may enter now; the newest claim wins.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    NodeId,
    slot::{History, Stamp, Want},
    wire::message::{Frame, Refusal},
};
use serde_json::json;

use super::{Asker, Entry, Gateway, JoinQuestion, Leaving, Question, Task, epochs::position, recoverable::Step};
use crate::{
    metrics::{Label as _, RecoveryResult},
    shard::{
        commands::{Deed, Order},
        handler::{Audience, Decision, Outcome, Refused, Then},
        message::Message,
        recovery::{self, Entered, Entrance, Fence, Phase, Plan, RECORDS_KEPT, Record, Return, Seen, Session},
        room::{RoomId, Spoken},
    },
    util::{clock, envelope},
};

/// How often the record is looked for, and how long after the time before: longer than a takeover takes.
const TRIES: u32 = 20;
const TRY_AGAIN: Duration = Duration::from_millis(250);

impl Gateway {
    /// Begins a return; the socket has no session yet.
    pub(super) fn come_back(
        &mut self,
        asker: &Asker,
        entrance: Entrance,
        pid: &str,
        token: Option<String>,
        now: Instant,
    ) {
        let back = Return {
            entrance,
            fresh: asker.socket.clone(),
            token,
            claim: None,
            tries: 0,
            left: 0,
            missed: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            removed: Vec::new(),
        };
        let Some(socket) = self.socket_of_mut(asker) else { return };
        let session = Session::new(pid.into(), Phase::Returning(Box::new(back)));
        socket.recovery = Some(Box::new(session));
        self.put_record(asker, pid, &Record::claim(self.context.node.0), Step::Claim, now);
    }

    /// The claim was made.
    pub(super) fn handle_claimed(&mut self, asker: &Asker, result: Result<Stamp, Refusal>, now: Instant) {
        let Some(back) = self.return_of_mut(asker) else { return };
        match result {
            Ok(Stamp { lineage, n }) => {
                back.claim = Some(Fence { lineage, n });
                self.look_for_record(asker, now);
            }
            Err(_) => self.fail_return(asker, RecoveryResult::Unreachable, now),
        }
    }

    /// Reads the record and who claimed it.
    pub(super) fn look_for_record(&mut self, asker: &Asker, now: Instant) {
        let Some(back) = self.return_of_mut(asker) else { return };
        back.tries += 1;
        if back.tries > TRIES {
            return self.fail_return(asker, RecoveryResult::Unreachable, now);
        }
        let Some(session) = self.session_of_mut(asker) else { return };
        let room = recovery::room_of(&asker.namespace, &session.pid.clone());
        let ask = self.file(asker, Question::Recovery(Step::Read));
        let limit = u32::try_from(RECORDS_KEPT).unwrap_or(u32::MAX);
        let want = Want::Page { limit, since: None, reverse: false };
        let shard = self.context.shard_of_slot(room.slot());
        if shard == self.shard {
            self.slots.handle_history(&room, want, ask, clock::wall_ms());
        } else {
            self.outgoing[usize::from(shard)].push(Message::History { room, want, ask });
        }
    }

    /// The record was read.
    pub(super) fn handle_seen(&mut self, asker: &Asker, result: Result<History, Refusal>, now: Instant) {
        let window = self.settings.policy.recovery_window(&asker.namespace);
        let Some(back) = self.return_of_mut(asker) else { return };
        let Some(claim) = back.claim else { return };
        let Ok(history) = result else { return self.look_again(asker, now + TRY_AGAIN) };
        if history.lineage != claim.lineage {
            // Places are compared within one lineage. The record died with the one before, or will be claimed there.
            return self.fail_return(asker, RecoveryResult::Unknown, now);
        }
        let seen: Vec<Seen> = history.frames.iter().filter_map(|frame| Seen::of(frame)).collect();
        let own = back.entrance.identity.room();
        let chosen = recovery::choose(&seen, claim.n, window).and_then(|record| {
            let (user, token) = (back.entrance.identity.name(), back.token.as_deref());
            let plans = recovery::plan(&asker.namespace, &record, user, own.as_deref(), token)?;
            Ok((record, plans))
        });
        match chosen {
            Ok((record, plans)) => self.take_session(asker, claim.n, &record, plans, now),
            Err(why) => self.fail_return(asker, why, now),
        }
    }

    /// The session is ours: whoever had it is sent away, and its rooms are joined.
    fn take_session(&mut self, asker: &Asker, claim: u64, record: &Record, plans: Vec<Plan>, now: Instant) {
        let id = ByteString::from(record.socket.as_str());
        self.send_holder_away(&asker.namespace, &id, record.node, now);
        let Some(asker) = self.rename(asker, id) else { return self.fail_return(asker, RecoveryResult::Taken, now) };
        let Some(socket) = self.socket_of_mut(&asker) else { return };
        let Some(session) = socket.recovery.as_deref_mut() else { return };
        let Phase::Returning(back) = &mut session.phase else { return };
        session.claim = claim;
        let identity = back.entrance.identity.clone();
        socket.identity = (!identity.is_anonymous()).then(|| Box::new(identity));
        // One for the program's words on all of them, so that it is not the last room before they are said.
        back.left = plans.len() + 1;
        for plan in plans {
            if plan.manner.asked {
                self.ask_to_return(&asker, plan, now);
            } else {
                self.join_again(&asker, plan, now);
            }
        }
        self.handle_one_back(&asker, now);
    }

    /// Asks whether the client may still be in a room.
    fn ask_to_return(&mut self, asker: &Asker, plan: Plan, now: Instant) {
        let room = plan.room.room().to_owned();
        if let Some(decision) = self.call(asker.clone(), now, |handler, socket| handler.on_return(socket, &room)) {
            self.handle_decided_return(asker, plan, decision, now);
        }
    }

    /// It may, or will be told that it may not.
    fn handle_decided_return(&mut self, asker: &Asker, plan: Plan, decision: Decision, now: Instant) {
        let Some(back) = self.return_of_mut(asker) else { return };
        match decision {
            Decision::Allow | Decision::Default => self.join_again(asker, plan, now),
            Decision::Refuse(why) => {
                back.removed.push((plan.room.room().to_owned(), why));
                self.handle_one_back(asker, now);
            }
            Decision::Later(later) => self.await_later(asker.clone(), later, |gateway, asker, decision, now| {
                gateway.handle_decided_return(&asker, plan, decision, now);
            }),
        }
    }

    fn join_again(&mut self, asker: &Asker, plan: Plan, now: Instant) {
        let Plan { room, lineage, fence, after, manner } = plan;
        let id = self.rooms.find_or_create(&room);
        if let Some(room) = self.rooms.get_mut(id) {
            room.joining += 1;
        }
        let question = JoinQuestion { room: id, history: true, replay: false, manner, cancelled: false };
        let ask = self.file(asker, Question::Join(question));
        self.set_then(ask.token, Then::Return);
        let Some(socket) = self.socket_of_mut(asker) else { return };
        socket.joining.push((id, ask.token));
        if let Some(session) = socket.recovery.as_deref_mut() {
            session.rooms.push(Entered { room: id, fence: Some(Fence { lineage, n: fence }), manner });
            if after > fence {
                session.positions.advance(recovery::place(&room, lineage), after);
            }
        }
        let want = Want::Missed { after, lineage };
        self.enter(asker, &room, Entry { want, replay: false, manner }, ask, now);
    }

    /// A room of a session that comes back has answered.
    pub(super) fn handle_room_back(&mut self, asker: &Asker, outcome: Result<Outcome, Refused>) {
        let now = clock::now();
        let Ok(Outcome::Joined(joined)) = outcome else {
            return self.fail_return(asker, RecoveryResult::Unreachable, now);
        };
        let Some(id) = self.rooms.find(&joined.room) else { return };
        let Some(session) = self.session_of_mut(asker) else { return };
        let fence = session.entered(id).and_then(|entered| entered.fence);
        let Phase::Returning(back) = &mut session.phase else { return };
        if joined.history.recovered != Some(true) {
            let same = fence.is_some_and(|fence| fence.lineage == joined.history.lineage);
            let why = if same { RecoveryResult::NotRetained } else { RecoveryResult::Lineage };
            return self.fail_return(asker, why, now);
        }
        back.missed.push((id, joined.history.frames));
        let missed = back.missed.iter().flat_map(|(_, frames)| frames);
        let (count, bytes) = missed.fold((0, 0), |(count, bytes), frame| (count + 1, bytes + frame.payload.len()));
        if count > recovery::MISSED_MAX || bytes > recovery::MISSED_BYTES_MAX {
            return self.fail_return(asker, RecoveryResult::TooMuch, now);
        }
        self.handle_one_back(asker, now);
    }

    /// One room less to wait for. When every one has answered, the record is written in our name.
    fn handle_one_back(&mut self, asker: &Asker, now: Instant) {
        let Some(back) = self.return_of_mut(asker) else { return };
        back.left = back.left.saturating_sub(1);
        if back.left > 0 {
            return;
        }
        if let Some(session) = self.session_of_mut(asker) {
            session.touch();
            self.write_record(asker, now);
        }
    }

    /// The record is ours: the client is answered.
    pub(super) fn finish_return(&mut self, asker: &Asker, now: Instant) {
        let Some(session) = self.session_of_mut(asker) else { return };
        if matches!(&session.phase, Phase::Returning(back) if back.held_bytes > recovery::MISSED_BYTES_MAX) {
            return self.fail_return(asker, RecoveryResult::TooMuch, now);
        }
        let Phase::Returning(back) = std::mem::replace(&mut session.phase, Phase::Live) else { return };
        let Return { entrance, missed, held, removed, .. } = *back;
        session.recovered = true;
        let pid = session.pid.clone();
        self.context.metrics.recoveries.of(RecoveryResult::Recovered).inc();
        tracing::debug!(socket = %asker.socket, rooms = missed.len(), "a session came back");
        self.keep_session(asker, now);
        self.send_connect(asker, Some(&pid));
        for (id, spoken) in merged(missed) {
            self.give_missed(asker, id, &spoken);
        }
        for (id, spoken) in held {
            self.give_missed(asker, id, &spoken);
        }
        for (room, why) in removed {
            let body = json!({"room": room, "code": why.code.as_str()});
            let notice = envelope::notice(&asker.namespace, &self.context.names.notice("removed"), &body);
            self.give(asker, &notice);
        }
        self.settle(asker, entrance, now);
    }

    /// Gives a client an event that it has not had yet.
    fn give_missed(&mut self, asker: &Asker, id: RoomId, spoken: &Spoken) {
        let Some(key) = self.rooms.get(id).map(|room| room.key.clone()) else { return };
        let left_out = self.is_excluded(asker, &spoken.except);
        let Some(session) = self.session_of_mut(asker) else { return };
        let positions = session.entered(id).is_some_and(|entered| entered.manner.positions);
        let at = spoken.at.map(|at| (recovery::place(&key, at.lineage), at.n));
        if at.is_some_and(|(place, n)| session.positions.at(place).is_some_and(|had| had >= n)) {
            return;
        }
        if positions && !left_out {
            // It says how far the client was before: it may be all that arrives.
            self.give(asker, &position(&self.context, &key, spoken.at));
        }
        if let (Some((place, n)), Some(session)) = (at, self.session_of_mut(asker)) {
            session.positions.advance(place, n);
        }
        if !left_out {
            self.give(asker, &spoken.payload);
        }
    }

    /// A return came to nothing: the client gets a session of its own.
    pub(super) fn fail_return(&mut self, asker: &Asker, why: RecoveryResult, now: Instant) {
        let Some(session) = self.session_of_mut(asker) else { return };
        let Phase::Returning(back) = std::mem::replace(&mut session.phase, Phase::Live) else { return };
        let Return { entrance, fresh, .. } = *back;
        let Some(socket) = self.socket_of_mut(asker) else { return };
        socket.recovery = None;
        let names: Vec<String> = self.rooms_of(asker).into_iter().map(str::to_owned).collect();
        let joining: Vec<RoomId> =
            self.socket_of(asker).iter().flat_map(|socket| &socket.joining).map(|(id, _)| *id).collect();
        let joining = joining.into_iter().filter_map(|id| Some(self.rooms.get(id)?.key.room().to_owned()));
        let joining: Vec<String> = joining.collect();
        names.into_iter().chain(joining).for_each(|room| self.leave(asker, &room, now));
        if let Some(socket) = self.socket_of_mut(asker) {
            socket.identity = None;
            if let Some(asker) = self.rename(asker, fresh) {
                self.begin_afresh(&asker, entrance, why, now);
            }
        }
    }

    fn begin_afresh(&mut self, asker: &Asker, entrance: Entrance, why: RecoveryResult, now: Instant) {
        self.context.metrics.recoveries.of(why).inc();
        let why = why.as_str();
        tracing::info!(socket = %asker.socket, why, "a client could not come back to its session, and has a new one");
        self.begin_session(asker, entrance, now);
    }

    /// Whoever has the session now does not have it any more.
    fn send_holder_away(&mut self, namespace: &ByteString, id: &ByteString, node: u16, now: Instant) {
        let audience = Audience::of_room(namespace.clone(), id.clone());
        let order = Order { giver: self.context.node, audience, deed: Deed::Disconnect(Leaving::Connection) };
        if node != self.context.node.0 {
            return self.tasks.push(Task::Evict { node: NodeId(node), order });
        }
        if let Some(asker) = self.asker_of(id) {
            return self.send_away(&asker, Leaving::Connection, now);
        }
        let order = Arc::new(order);
        let others = (0..self.outgoing.len()).filter_map(|shard| u8::try_from(shard).ok());
        for shard in others.filter(|shard| *shard != self.shard).collect::<Vec<_>>() {
            let (reply, _) = tokio::sync::oneshot::channel();
            self.tell_shard(shard, Message::Order { order: order.clone(), reply });
        }
    }

    /// Gives a socket another id, under which nobody is here.
    fn rename(&mut self, asker: &Asker, id: ByteString) -> Option<Asker> {
        if *id != *asker.socket && self.sockets.contains_key(&id) {
            return None;
        }
        let socket = self.socket_of_mut(asker)?;
        socket.id = id.clone();
        self.sockets.remove(&asker.socket);
        self.sockets.insert(id.clone(), asker.key);
        Some(Asker { socket: id, ..asker.clone() })
    }

    fn return_of_mut(&mut self, asker: &Asker) -> Option<&mut Return> {
        match &mut self.session_of_mut(asker)?.phase {
            Phase::Returning(back) => Some(back),
            Phase::Opening(_) | Phase::Live => None,
        }
    }
}

/// What was missed, in the order of each room, and by time among them. Questions are left out: nobody waits for their answers.
fn merged(missed: Vec<(RoomId, Vec<Arc<Frame>>)>) -> Vec<(RoomId, Spoken)> {
    let mut rooms: Vec<(RoomId, std::iter::Peekable<std::vec::IntoIter<Arc<Frame>>>)> =
        missed.into_iter().map(|(id, frames)| (id, frames.into_iter().peekable())).collect();
    let mut all = Vec::new();
    loop {
        let heads = rooms.iter_mut().enumerate().filter_map(|(at, (_, frames))| Some((frames.peek()?.time_ms, at)));
        let Some((_, at)) = heads.min() else { return all };
        let (id, frames) = &mut rooms[at];
        if let Some(frame) = frames.next() {
            let stamp = Stamp { lineage: frame.lineage, n: frame.n };
            let spoken = Spoken {
                at: Some(stamp),
                payload: frame.payload.clone(),
                except: frame.except.clone(),
                volatile: false,
            };
            all.push((*id, spoken));
        }
    }
}
