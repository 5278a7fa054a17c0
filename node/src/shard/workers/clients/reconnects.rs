//! Which sockets of a connection belong to a client that has reconnected. Such a client already has old events, which a
//! replay must not repeat.

use std::time::{Duration, Instant};

use bytestring::ByteString;
use mesh::room::RoomKey;
use thin_vec::ThinVec;

use crate::{
    config::Replay,
    formats::marked_pid::{self, PidHash, Presented},
    shard::{
        recovery::{Positions, RecoveryIntent, is_workers_pid, shown},
        socket_ref::SocketRef,
    },
    worker::page_rooms::{PageRooms, RoomSet},
};

/// After a client reconnects, its joins count as rejoins if their handler starts within this time of the socket's
/// connection. A rejoin does not replay the events that the client already has.
const REJOIN_WINDOW: Duration = Duration::from_secs(5);
/// With a join, a worker reports how long the application's handler has been running. This is the most that it reports.
const HANDLER_MAX: Duration = Duration::from_secs(10);
/// How long a reconnected client's new session keeps the room offsets from its previous recovery token. They show which
/// events a replay can omit, so they must outlast the latest possible rejoin and its replay.
pub(crate) const INHERITED_FOR: Duration = REJOIN_WINDOW.saturating_add(HANDLER_MAX).saturating_add(Replay::WAIT_MAX);

/// Which of a room's old events a joining socket must be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    All,
    /// Only the events that the client lacks, according to the recovery token of its previous session.
    Rest,
    /// No events: the client may have had the room, and has no usable recovery token to show which events it lacks.
    Nothing,
}

#[derive(PartialEq, Eq)]
enum State {
    /// The application uses `auth.pid` for its own purpose, so the node cannot give the client a `pid` (private session
    /// id).
    OwnPid,
    /// The worker has not accepted the socket's CONNECT yet. Holds the room offsets from the recovery token of the
    /// client's previous session, or `None` if this node cannot read them.
    Entering(Option<Positions>),
    Admitted {
        at: Instant,
        need: Need,
    },
}

/// The rooms of a page whose socket has a marked pid.
pub(crate) struct Page {
    socket: ByteString,
    pid: PidHash,
    /// The pid of the page's previous socket.
    previous: Option<PidHash>,
    rooms: RoomSet,
    /// Until then, a page whose earlier rooms are unknown may be about to rejoin them.
    rejoins_until: Option<Instant>,
}

impl Page {
    /// Writes the rooms of this socket and of the earlier ones to `pages`, and returns their pid. Returns `None`
    /// instead while the earlier rooms are unknown and none has been rejoined.
    pub(crate) fn record(&mut self, pages: &mut PageRooms, now: Instant) -> Option<PidHash> {
        if let Some(earlier) = self.previous.and_then(|pid| pages.get(pid)) {
            self.rooms.merge(earlier);
        } else if self.rejoins_until.is_some_and(|until| now < until) {
            return None;
        }
        pages.insert(self.pid, self.rooms.clone());
        Some(self.pid)
    }
}

#[derive(Default)]
pub(crate) struct Reconnects {
    /// The state of each of a connection's sockets whose CONNECT had `auth.pid`, by socket id, with the pid if it was a
    /// marked one.
    states: ThinVec<(ByteString, State, Option<PidHash>)>,
    pages: ThinVec<Page>,
}

impl Reconnects {
    /// Records whether a CONNECT comes from a reconnecting client and which events that client has, judging by its
    /// `pid` and `auth`. `reserved` lists the connection's pending sockets, of which the last belongs to this CONNECT.
    pub(crate) fn note_connect(&mut self, reserved: &[SocketRef], pid: &Presented, auth: Option<&str>, now: Instant) {
        self.states.retain(|(id, state, _)| state.is_recent(now) || reserved.iter().any(|socket| socket.socket == *id));
        let state = match pid {
            Presented::Nothing => return,
            Presented::Marked(..) => State::Entering(None),
            Presented::Other => match RecoveryIntent::of_worker_client(auth) {
                Some(RecoveryIntent::Recover { token: Some(token), .. }) => {
                    State::Entering(Positions::from_token(&token).map(|token| shown::inherit(&token)))
                }
                // A client with a `pid` but no recovery token has received no event yet. That does not hold if a worker
                // issued the `pid`: the client may then have a token that a node cannot read.
                Some(RecoveryIntent::Recover { pid, token: None }) => {
                    State::Entering((!is_workers_pid(&pid)).then(Positions::default))
                }
                Some(RecoveryIntent::Begin) | None => State::OwnPid,
            },
        };
        let marked = if let Presented::Marked(pid, _) = pid { Some(*pid) } else { None };
        self.states.reserve_exact(1);
        self.states.extend(reserved.last().map(|socket| (socket.socket.clone(), state, marked)));
    }

    /// Returns a marked pid for a new socket, unless the application uses `auth.pid` itself.
    pub(crate) fn issue_pid(&mut self, socket: &SocketRef, now: Instant) -> Option<String> {
        if self.state(socket) == Some(&State::OwnPid) {
            return None;
        }
        let pid = marked_pid::generate();
        let page = Page {
            socket: socket.socket.clone(),
            pid: PidHash::of(&pid),
            previous: self.presented(socket),
            rooms: RoomSet::default(),
            rejoins_until: self.state(socket).map(|_| now + REJOIN_WINDOW),
        };
        self.pages.reserve_exact(1);
        self.pages.push(page);
        Some(pid)
    }

    pub(crate) fn page_mut(&mut self, socket: &SocketRef) -> Option<&mut Page> {
        self.pages.iter_mut().find(|page| page.socket == socket.socket)
    }

    /// Adds a room to the socket's page. Returns whether it is new there.
    pub(crate) fn note_room(&mut self, socket: &SocketRef, room: &RoomKey) -> bool {
        let Some(page) = self.page_mut(socket) else { return false };
        page.rejoins_until = None;
        page.rooms.insert(room)
    }

    pub(crate) fn forget_page(&mut self, socket: &SocketRef) {
        self.pages.retain(|page| page.socket != socket.socket);
    }

    /// Records that the worker has accepted a new socket. If the socket has a recoverable session, returns the room
    /// offsets from the client's previous recovery token, for the new session to keep.
    pub(crate) fn admit(&mut self, socket: &SocketRef, has_session: bool, now: Instant) -> Option<Positions> {
        let (_, state, _) = self.states.iter_mut().find(|(id, ..)| *id == socket.socket)?;
        let State::Entering(positions) = state else { return None };
        let positions = positions.take().filter(|_| has_session);
        *state = State::Admitted { at: now, need: if positions.is_some() { Need::Rest } else { Need::Nothing } };
        positions
    }

    /// Which of a room's old events the socket needs at a join. `began` is the start time of the application's handler
    /// that makes the join. `has_had` returns whether the page with a marked pid may have had the room.
    pub(crate) fn need(&self, socket: &SocketRef, began: Instant, has_had: impl FnOnce(PidHash) -> bool) -> Need {
        match self.state(socket) {
            Some(State::Admitted { at, need }) if began < *at + REJOIN_WINDOW => {
                if self.presented(socket).is_none_or(has_had) { *need } else { Need::All }
            }
            Some(_) | None => Need::All,
        }
    }

    /// Whether the socket reconnected so recently that a replay may still need the room offsets from its previous
    /// session, to omit the events that the client has.
    pub(crate) fn needs_inherited(&self, socket: &SocketRef, now: Instant) -> bool {
        self.state(socket).is_some_and(|state| state.is_recent(now))
    }

    fn state(&self, socket: &SocketRef) -> Option<&State> {
        self.states.iter().find(|(id, ..)| *id == socket.socket).map(|(_, state, _)| state)
    }

    /// The marked pid that the socket's CONNECT had.
    fn presented(&self, socket: &SocketRef) -> Option<PidHash> {
        self.states.iter().find(|(id, ..)| *id == socket.socket).and_then(|(.., pid)| *pid)
    }
}

impl State {
    fn is_recent(&self, now: Instant) -> bool {
        matches!(self, State::Admitted { at, .. } if now < *at + INHERITED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        runtime::clock,
        shard::{recovery, socket_ref::Requester},
    };

    #[test]
    fn a_rejoin_within_five_seconds_gets_a_replay_only_with_a_readable_token_and_a_recoverable_session() {
        let (pid, token) = (recovery::pid([7; 16]), Positions::from_iter([(9, 4)]).to_token());
        let rows = [
            (json!({}), true, Need::All),
            (json!({"pid": "player 7"}), true, Need::All),
            (json!({"pid": pid, "offset": token}), true, Need::Rest),
            (json!({"pid": pid}), true, Need::Rest),
            (json!({"pid": pid, "offset": token}), false, Need::Nothing),
            (json!({"pid": pid, "offset": "the last line"}), true, Need::Nothing),
            (json!({"pid": marked_pid::generate(), "offset": token}), true, Need::Nothing),
        ];
        for (auth, has_session, expected) in rows {
            let (mut reconnects, socket, now) = (Reconnects::default(), Requester::Program.socket_ref(), clock::now());
            let auth = auth.to_string();
            reconnects.note_connect(std::slice::from_ref(&socket), &Presented::of(Some(&auth)), Some(&auth), now);
            assert_eq!(reconnects.admit(&socket, has_session, now).is_some(), expected == Need::Rest, "{auth}");
            let needs = [4_999, 5_000].map(|ms| reconnects.need(&socket, now + Duration::from_millis(ms), |_| true));
            assert_eq!(needs, [expected, Need::All], "{auth}");
        }
    }
}
