//! The shard's new polling sessions, which may still move to the node that receives their WebSocket.
//!
//! `server::session_move` describes a move. This table holds the requests that arrive meanwhile, and afterwards maps
//! the id that the client has to the new session.
//!
//! Invariants:
//! - No request reaches a session that may still move, so a move needs nothing but the handshake.
//! - Every held request is released, at the latest when half of the time to connect or to answer a ping has passed.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytes::Bytes;
use protocol::sid::Sid;
use tokio::sync::oneshot;

use crate::{formats::maps::OwnMap, metrics::RelayCause, state::move_policy::MovePolicy};

/// How long another node may take to open its own session from the client's handshake, when a session moves there.
pub(crate) const MOVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new session's polling requests are held while its WebSocket is expected, in round trips to the client.
/// The first request arrives one round trip after the handshake, and a WebSocket with TLS needs three.
const HOLD_ROUND_TRIPS: u32 = 4;
const HOLD_MIN: Duration = Duration::from_millis(300);
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The longest time for which a new session's handshake is kept for a move to another node. If the session cannot move,
/// the reason is kept for this long instead.
const KEEP_FOR: Duration = Duration::from_secs(10);
/// The most requests that are held for one session: a poll, a POST and an upgrade.
const HELD_MAX: usize = 3;
/// The most bytes of handshake requests that a shard keeps for sessions that may move to another node.
const HANDSHAKE_BYTES_MAX: usize = 8 << 20;

/// Describes an HTTP request that has arrived for an existing session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) is_upgrade: bool,
    /// Whether another node received the request from the client, and forwarded it here.
    pub(crate) is_forwarded: bool,
}

/// Which session must serve a client's HTTP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Here,
    /// The session has moved to another node, where it has this id.
    Moved(Sid),
    Unknown,
}

/// A new polling session that may still move to the node that receives its WebSocket.
#[derive(Debug)]
pub(crate) struct Movable {
    /// The client's handshake request, from which the other node opens its own session.
    pub(crate) handshake: Bytes,
    /// Whether the client opens its WebSocket without waiting for the replies to its first requests.
    pub(crate) upgrades_at_once: bool,
    /// Whether the application may keep state about this client's user in this instance's memory, which works behind a
    /// load balancer with sticky sessions. Such a session moves only after polls have reached other nodes, which shows
    /// that sessions are not sticky.
    pub(crate) may_rely_on_instance: bool,
    /// How long after its handshake the session may take to move to the node that receives its WebSocket.
    pub(crate) time_limit: Duration,
}

#[derive(Debug)]
enum State {
    Open(Movable),
    /// A move is in progress: another node is opening its own session from the handshake.
    Offered,
    Stays(RelayCause),
    /// The session has moved to another node, where its id is `to`. The entry is kept for `idle_max` after each
    /// request, because the WebSocket upgrade can fail and leave the client polling with the old id.
    Moved {
        to: Sid,
        idle_max: Duration,
    },
}

#[derive(Debug)]
struct Entry {
    state: State,
    opened: Instant,
    /// When `state` times out.
    deadline: Instant,
    held: Vec<oneshot::Sender<Destination>>,
    has_crossed_poll: bool,
}

#[derive(Debug, Default)]
pub(crate) struct SessionMoves {
    entries: OwnMap<Sid, Entry>,
    deadlines: BTreeSet<(Instant, Sid)>,
    handshake_bytes: usize,
}

impl SessionMoves {
    /// Registers a new session, either as movable to another node or with the reason why it cannot move.
    pub(crate) fn insert(&mut self, sid: Sid, session: Result<Movable, RelayCause>, now: Instant) {
        let (state, lasts) = match session {
            Ok(movable) if self.handshake_bytes + movable.handshake.len() <= HANDSHAKE_BYTES_MAX => {
                self.handshake_bytes += movable.handshake.len();
                let lasts = movable.time_limit.min(KEEP_FOR);
                (State::Open(movable), lasts)
            }
            Ok(_) => (State::Stays(RelayCause::Unavailable), KEEP_FOR),
            Err(cause) => (State::Stays(cause), KEEP_FOR),
        };
        let entry = Entry { state, opened: now, deadline: now + lasts, held: Vec::new(), has_crossed_poll: false };
        self.entries.insert(sid, entry);
        self.deadlines.insert((now + lasts, sid));
    }

    /// Sends to `reply` where a request for session `sid` must go. The reply may be held while the session can still
    /// move to another node. `exists` is set if this shard has the session.
    pub(crate) fn find(
        &mut self,
        (sid, exists): (Sid, bool),
        arrival: Arrival,
        reply: oneshot::Sender<Destination>,
        policy: &MovePolicy,
        now: Instant,
    ) {
        let Some(entry) = self.entries.get_mut(&sid) else {
            let _ = reply.send(if exists { Destination::Here } else { Destination::Unknown });
            return;
        };
        if arrival.is_upgrade {
            policy.note_upgrade();
        }
        if arrival.is_forwarded {
            policy.note_crossing();
            if !arrival.is_upgrade && !std::mem::replace(&mut entry.has_crossed_poll, true) {
                policy.note_crossed_poll();
            }
        }
        let (opened, deadline) = (entry.opened, entry.deadline);
        entry.held.push(reply);
        let has_room = entry.held.len() <= HELD_MAX;
        match &entry.state {
            &State::Moved { to, idle_max } => self.change(sid, State::Moved { to, idle_max }, now + idle_max),
            State::Offered if has_room => {}
            State::Open(_) | State::Stays(_) if arrival.is_upgrade => self.remove(sid, Destination::Here),
            State::Open(Movable { upgrades_at_once: false, .. }) => self.keep(sid, RelayCause::Client, now),
            State::Open(_) if entry.is_pinned(policy) => self.keep(sid, RelayCause::StickyPolls, now),
            State::Open(_) if has_room && policy.holds_requests() => {
                let hold = (now.saturating_duration_since(opened) * HOLD_ROUND_TRIPS).clamp(HOLD_MIN, HOLD_MAX);
                self.set_deadline(sid, deadline.min(now + hold));
            }
            State::Open(_) | State::Offered => self.keep(sid, RelayCause::Late, now),
            &State::Stays(cause) => self.change(sid, State::Stays(cause), deadline),
        }
    }

    /// Begins to move a session to another node, and returns the client's handshake request for that node.
    /// [`SessionMoves::end_offer`] must follow.
    pub(crate) fn offer(&mut self, sid: Sid, policy: &MovePolicy, now: Instant) -> Result<Bytes, RelayCause> {
        let entry = self.entries.get(&sid).ok_or(RelayCause::Late)?;
        policy.note_upgrade();
        policy.note_crossing();
        match &entry.state {
            State::Open(_) if entry.is_pinned(policy) => {
                self.keep(sid, RelayCause::StickyPolls, now);
                Err(RelayCause::StickyPolls)
            }
            State::Open(Movable { handshake, time_limit, .. }) => {
                let (handshake, deadline) = (handshake.clone(), (entry.opened + *time_limit).min(now + MOVE_TIMEOUT));
                self.change(sid, State::Offered, deadline);
                Ok(handshake)
            }
            State::Stays(cause) => Err(*cause),
            State::Offered | State::Moved { .. } => Err(RelayCause::Late),
        }
    }

    /// Ends a move. `opened` is the id of the session that the other node has opened, or the reason why it has not. On
    /// `Ok` the client uses that session from now on, and the caller must discard session `sid`.
    pub(crate) fn end_offer(
        &mut self,
        sid: Sid,
        opened: Result<Sid, RelayCause>,
        idle_max: Duration,
        now: Instant,
    ) -> Result<(), RelayCause> {
        match (self.entries.get(&sid).map(|entry| &entry.state), opened) {
            (Some(State::Offered), Ok(to)) => self.change(sid, State::Moved { to, idle_max }, now + idle_max),
            (Some(State::Offered), Err(cause)) => self.keep(sid, cause, now),
            (Some(State::Stays(cause)), _) => return Err(*cause),
            (Some(State::Open(_) | State::Moved { .. }) | None, _) => return Err(RelayCause::Late),
        }
        opened.map(drop)
    }

    /// Prevents a session from moving to another node, because it has output that its client must fetch here.
    pub(crate) fn note_output(&mut self, sid: Sid, now: Instant) {
        if self.entries.get(&sid).is_some_and(|entry| matches!(entry.state, State::Open(_) | State::Offered)) {
            self.keep(sid, RelayCause::Late, now);
        }
    }

    /// Forgets a session that has ended on this shard.
    pub(crate) fn note_ended(&mut self, sid: Sid) {
        self.remove(sid, Destination::Unknown);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn handle_timeout(&mut self, policy: &MovePolicy, now: Instant) {
        while let Some(&(_, sid)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)
            && let Some(entry) = self.entries.get(&sid)
        {
            match entry.state {
                State::Open(_) if !entry.held.is_empty() => {
                    policy.note_expired_hold();
                    self.keep(sid, RelayCause::Late, now);
                }
                State::Offered => self.keep(sid, RelayCause::Unavailable, now),
                State::Open(_) | State::Stays(_) | State::Moved { .. } => self.remove(sid, Destination::Here),
            }
        }
    }

    fn keep(&mut self, sid: Sid, cause: RelayCause, now: Instant) {
        self.change(sid, State::Stays(cause), now + KEEP_FOR);
    }

    /// Sets a session's state. If the new state decides which node has the session, replies to its held requests.
    fn change(&mut self, sid: Sid, state: State, deadline: Instant) {
        self.set_deadline(sid, deadline);
        let Some(entry) = self.entries.get_mut(&sid) else { return };
        self.handshake_bytes -= std::mem::replace(&mut entry.state, state).bytes();
        match entry.state {
            State::Open(_) | State::Offered => {}
            State::Stays(_) => entry.release(Destination::Here),
            State::Moved { to, .. } => entry.release(Destination::Moved(to)),
        }
    }

    fn set_deadline(&mut self, sid: Sid, deadline: Instant) {
        if let Some(entry) = self.entries.get_mut(&sid) {
            self.deadlines.remove(&(std::mem::replace(&mut entry.deadline, deadline), sid));
            self.deadlines.insert((deadline, sid));
        }
    }

    fn remove(&mut self, sid: Sid, found: Destination) {
        if let Some(mut entry) = self.entries.remove(&sid) {
            self.deadlines.remove(&(entry.deadline, sid));
            self.handshake_bytes -= entry.state.bytes();
            entry.release(found);
        }
    }
}

impl State {
    fn bytes(&self) -> usize {
        if let State::Open(movable) = self { movable.handshake.len() } else { 0 }
    }
}

impl Entry {
    /// Whether the session must not move, because the application may keep its user in this instance's memory and the
    /// load balancer appears to use sticky sessions.
    fn is_pinned(&self, policy: &MovePolicy) -> bool {
        matches!(self.state, State::Open(Movable { may_rely_on_instance: true, .. }))
            && !self.has_crossed_poll
            && !policy.spreads_polls()
    }

    fn release(&mut self, found: Destination) {
        // Ignore a failed send, which means that the request's client has disconnected.
        std::mem::take(&mut self.held).into_iter().for_each(|request| _ = request.send(found));
    }
}

#[cfg(test)]
mod tests;
