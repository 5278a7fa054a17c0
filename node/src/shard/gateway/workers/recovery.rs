//! The sessions that the cluster holds for the workers' sockets.
//!
//! They use the records, claims, tokens and fan-out of built-in rooms. In addition, a record has a trail through the
//! workers' operations, which the nodes' journals hold.
//!
//! | Module | Job |
//! |---|---|
//! | `progress` | How far this shard is in each worker's operations |
//! | `tracker` | Keeps the session of a connected socket up to date |
//! | `attempts` | The recoveries in progress |
//! | `restorer` | The steps of a recovery on the gateway. `shard::worker_recovery` runs them |

mod attempts;
mod progress;
mod restorer;
mod tracker;

pub(super) use self::attempts::Attempts;
use self::progress::Received;
pub(crate) use self::{attempts::Claimant, restorer::Restorer, tracker::Tracker};
use crate::shard::gateway::SocketRef;

/// A shard's state for the workers' sessions.
#[derive(Default)]
pub(super) struct Sessions {
    pub(super) received: Received,
    pub(super) attempts: Attempts,
    /// The sockets whose records have changed in this turn.
    unwritten: Vec<SocketRef>,
}

impl Sessions {
    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }
}
