//! Which sockets of a connection belong to a client that has reconnected. Such a client already has old events, which a
//! replay must not repeat.

use std::time::{Duration, Instant};

use bytestring::ByteString;
use thin_vec::ThinVec;

use crate::{
    config::Replay,
    formats::marked_pid::Presented,
    shard::{
        recovery::{Positions, RecoveryIntent, is_workers_pid, shown},
        socket_ref::SocketRef,
    },
};

/// If a handler begins within this time after a reconnected socket's admission, its joins count as rejoins.
const REJOIN_WINDOW: Duration = Duration::from_secs(5);
/// The longest time for which a worker counts a handler as running.
const HANDLER_MAX: Duration = Duration::from_secs(10);
/// How long a new session keeps the positions from the client's previous token: until the rejoins' replays end.
pub(crate) const INHERITED_FOR: Duration = REJOIN_WINDOW.saturating_add(HANDLER_MAX).saturating_add(Replay::WAIT_MAX);

/// How much of a replay a join needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    All,
    /// Only the events after the positions in the client's previous token.
    Rest,
    /// No events: the client has reconnected, but no token shows which ones it has.
    Nothing,
}

#[derive(PartialEq, Eq)]
enum State {
    /// The application uses the field `pid` of `auth` itself, so the node cannot give the client a pid.
    OwnPid,
    /// The socket awaits its admission. Holds the positions for its new session, if the client had a session before.
    Entering(Option<Positions>),
    Admitted {
        at: Instant,
        need: Need,
    },
}

/// The sockets whose CONNECT had a `pid`, by id.
#[derive(Default)]
pub(crate) struct Returns(ThinVec<(ByteString, State)>);

impl Returns {
    /// Records the CONNECT of the last of the connection's `reserved` sockets.
    pub(crate) fn note_connect(&mut self, reserved: &[SocketRef], pid: &Presented, auth: Option<&str>, now: Instant) {
        self.0.retain(|(id, state)| state.is_recent(now) || reserved.iter().any(|socket| socket.socket == *id));
        let state = match pid {
            Presented::Nothing => return,
            Presented::Marked(_) => State::Entering(None),
            Presented::Other => match RecoveryIntent::of_worker_client(auth) {
                Some(RecoveryIntent::Recover { token: Some(token), .. }) => {
                    State::Entering(Positions::from_token(&token).map(|token| shown::inherit(&token)))
                }
                // Without a token the client has received no event, unless the pid is a worker's: a node cannot read
                // those tokens.
                Some(RecoveryIntent::Recover { pid, token: None }) => {
                    State::Entering((!is_workers_pid(&pid)).then(Positions::default))
                }
                Some(RecoveryIntent::Begin) | None => State::OwnPid,
            },
        };
        self.0.reserve_exact(1);
        self.0.extend(reserved.last().map(|socket| (socket.socket.clone(), state)));
    }

    pub(crate) fn can_take_pid(&self, socket: &SocketRef) -> bool {
        self.state(socket) != Some(&State::OwnPid)
    }

    /// Records the admission of a new socket. Returns the positions that its session inherits, if it has one.
    pub(crate) fn admit(&mut self, socket: &SocketRef, has_session: bool, now: Instant) -> Option<Positions> {
        let (_, state) = self.0.iter_mut().find(|(id, _)| *id == socket.socket)?;
        let State::Entering(positions) = state else { return None };
        let positions = positions.take().filter(|_| has_session);
        *state = State::Admitted { at: now, need: if positions.is_some() { Need::Rest } else { Need::Nothing } };
        positions
    }

    /// How much of a replay a join needs, if the handler that joins `began` at this time.
    pub(crate) fn need(&self, socket: &SocketRef, began: Instant) -> Need {
        match self.state(socket) {
            Some(State::Admitted { at, need }) if began < *at + REJOIN_WINDOW => *need,
            Some(_) | None => Need::All,
        }
    }

    /// Whether a replay may still need the positions that the socket's session has inherited.
    pub(crate) fn needs_inherited(&self, socket: &SocketRef, now: Instant) -> bool {
        self.state(socket).is_some_and(|state| state.is_recent(now))
    }

    fn state(&self, socket: &SocketRef) -> Option<&State> {
        self.0.iter().find(|(id, _)| *id == socket.socket).map(|(_, state)| state)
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
        formats::marked_pid,
        runtime::clock,
        shard::{recovery, socket_ref::Requester},
    };

    #[test]
    fn a_reconnected_client_gets_a_replay_in_its_first_five_seconds_only_with_a_readable_token_and_a_new_session() {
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
            let (mut returns, socket, now) = (Returns::default(), Requester::Program.socket_ref(), clock::now());
            let auth = auth.to_string();
            returns.note_connect(std::slice::from_ref(&socket), &Presented::of(Some(&auth)), Some(&auth), now);
            assert_eq!(returns.admit(&socket, has_session, now).is_some(), expected == Need::Rest, "{auth}");
            let needs = [4_999, 5_000].map(|ms| returns.need(&socket, now + Duration::from_millis(ms)));
            assert_eq!(needs, [expected, Need::All], "{auth}");
        }
    }
}
