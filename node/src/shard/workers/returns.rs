//! Which sockets of a connection belong to a client that has reconnected, and so already shows the old events.

use std::time::{Duration, Instant};

use bytestring::ByteString;
use thin_vec::ThinVec;

use crate::{
    formats::marked_pid::Presented,
    shard::{recovery::RecoveryIntent, socket_ref::SocketRef},
};

/// For so long after its admission, a returning socket's joins count as those that restore its rooms.
const REJOIN_WINDOW: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The application has a field `pid` in `auth`, which would replace a marked pid.
    OwnPid,
    Entering,
    Rejoining {
        until: Instant,
    },
}

/// The sockets whose CONNECT had a `pid`, by id.
#[derive(Default)]
pub(super) struct Returns(ThinVec<(ByteString, State)>);

impl Returns {
    /// Records the CONNECT of the last of the connection's `reserved` sockets.
    pub(super) fn note_connect(&mut self, reserved: &[SocketRef], pid: &Presented, auth: Option<&str>, now: Instant) {
        self.0.retain(|(id, state)| state.is_rejoining(now) || reserved.iter().any(|socket| socket.socket == *id));
        let has_session = || matches!(RecoveryIntent::of_worker_client(auth), Some(RecoveryIntent::Recover { .. }));
        let state = match pid {
            Presented::Nothing => return,
            Presented::Other if !has_session() => State::OwnPid,
            Presented::Other | Presented::Marked(_) => State::Entering,
        };
        self.0.reserve_exact(1);
        self.0.extend(reserved.last().map(|socket| (socket.socket.clone(), state)));
    }

    /// Records an admission, and returns whether the client can take a marked pid.
    pub(super) fn admit(&mut self, socket: &SocketRef, now: Instant) -> bool {
        let Some((_, state)) = self.0.iter_mut().find(|(id, _)| *id == socket.socket) else { return true };
        if *state == State::Entering {
            *state = State::Rejoining { until: now + REJOIN_WINDOW };
        }
        *state != State::OwnPid
    }

    pub(super) fn is_rejoining(&self, socket: &SocketRef, now: Instant) -> bool {
        self.0.iter().any(|(id, state)| *id == socket.socket && state.is_rejoining(now))
    }
}

impl State {
    fn is_rejoining(self, now: Instant) -> bool {
        matches!(self, State::Rejoining { until } if now < until)
    }
}
