//! The sessions that the cluster holds for the workers' sockets.
//!
//! They use the records, claims, tokens and fan-out of built-in rooms. In addition, a record has a trail through the
//! workers' operations, which the nodes' journals hold.
//!
//! | Module | Job |
//! |---|---|
//! | `progress` | How far this shard is in each worker's operations |
//! | `attempts` | The recoveries in progress |

mod attempts;
mod progress;

use bytestring::ByteString;
use tokio::sync::oneshot;

pub(crate) use self::attempts::Taken;
pub(super) use self::attempts::{Attempt, Attempts};
use self::progress::Received;
use crate::{
    formats::{
        conn_key::{ConnKey, OwnMap},
        positions::Positions,
    },
    policy::credentials::Credentials,
    shard::socket_ref::SocketRef,
};

/// An attempt that waits until this shard has applied the workers' operations up to `positions`.
pub(super) struct Waiter {
    pub(super) socket: SocketRef,
    pub(super) positions: Positions,
    pub(super) done: oneshot::Sender<()>,
}

/// A shard's state for the workers' sessions.
#[derive(Default)]
pub(super) struct Sessions {
    pub(super) received: Received,
    pub(super) attempts: Attempts,
    /// The sockets whose records have changed in this turn.
    unwritten: Vec<SocketRef>,
    waiters: Vec<Waiter>,
    /// The reserved id and the credentials of each CONNECT that may become a session, until its worker has replied.
    connecting: OwnMap<ConnKey, Vec<(ByteString, Credentials)>>,
}

impl Sessions {
    pub(super) fn keep_credentials(&mut self, socket: &SocketRef, credentials: Credentials) {
        self.connecting.entry(socket.key).or_default().push((socket.socket.clone(), credentials));
    }

    pub(super) fn take_credentials(&mut self, socket: &SocketRef) -> Option<Credentials> {
        let own = self.connecting.get_mut(&socket.key)?;
        let (_, credentials) = own.swap_remove(own.iter().position(|(id, _)| *id == socket.socket)?);
        if own.is_empty() {
            self.forget_credentials(socket.key);
        }
        Some(credentials)
    }

    pub(super) fn forget_credentials(&mut self, key: ConnKey) {
        self.connecting.remove(&key);
    }

    pub(super) fn add_waiter(&mut self, waiter: Waiter) {
        self.waiters.push(waiter);
    }

    pub(super) fn take_waiters(&mut self) -> Vec<Waiter> {
        std::mem::take(&mut self.waiters)
    }

    pub(super) fn mark_unwritten(&mut self, socket: SocketRef) {
        self.unwritten.push(socket);
    }

    pub(super) fn take_unwritten(&mut self) -> Vec<SocketRef> {
        std::mem::take(&mut self.unwritten)
    }

    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }
}
