//! The timers of a shard's recoverable sessions, and the requests that wait until a session's record is written.

use std::{collections::BTreeMap, time::Instant};

use bytestring::ByteString;
use mesh::{room::RoomKey, slot::RequestId};

use crate::{
    formats::{conn_key::ConnKey, maps::HashMap},
    shard::{room::JoinParams, socket_ref::SocketRef},
};

/// The action of a session's timer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// Rewrites the record before it expires.
    Renew,
    /// Rewrites the record of a worker's session once, with a new checkpoint.
    Checkpoint,
    /// Repeats a failed write.
    Retry,
}

/// A request that waits until a version of its socket's record is written.
struct Waiting {
    version: u64,
    socket: ByteString,
    operation: Operation,
}

/// What a waiting request does once its session's record has been written.
pub(crate) enum Operation {
    /// Sends a join to its slot.
    Join { room: RoomKey, entry: JoinParams, ask: RequestId },
    /// Completes the request `token`.
    Resolve { token: u64 },
}

/// The timers of recoverable sessions, and the requests that wait for their records.
#[derive(Default)]
pub(crate) struct RecordSchedule {
    next: u64,
    due: BTreeMap<(Instant, u64), (SocketRef, Timer)>,
    waiting: HashMap<ConnKey, Vec<Waiting>>,
}

impl RecordSchedule {
    pub(crate) fn set_timer(&mut self, at: Instant, socket_ref: &SocketRef, due: Timer) {
        self.next += 1;
        self.due.insert((at, self.next), (socket_ref.clone(), due));
    }

    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<(SocketRef, Timer)> {
        Some(self.due.first_entry().filter(|first| first.key().0 <= now)?.remove())
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    pub(crate) fn wait_for_record(&mut self, socket_ref: &SocketRef, version: u64, operation: Operation) {
        self.waiting.entry(socket_ref.key).or_default().push(Waiting {
            version,
            socket: socket_ref.socket.clone(),
            operation,
        });
    }

    /// Takes the operations that wait for versions of a socket's record up to `upto`.
    pub(crate) fn take_waiting(&mut self, socket_ref: &SocketRef, upto: u64) -> Vec<Operation> {
        let Some(all) = self.waiting.get_mut(&socket_ref.key) else { return Vec::new() };
        let is_ready = |waiting: &mut Waiting| waiting.socket == socket_ref.socket && waiting.version <= upto;
        let ready = all.extract_if(.., is_ready).map(|waiting| waiting.operation).collect();
        if all.is_empty() {
            self.waiting.remove(&socket_ref.key);
        }
        ready
    }
}
