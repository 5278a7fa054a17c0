//! A client that requests a session, and the rule for whether it may have it.
//!
//! Invariant: the rule needs only the session's record, so it is checked before anything is written or evicted.

use std::{fmt, time::Duration};

use super::{Positions, Record};
use crate::{
    metrics::{Credential, RecoveryResult},
    policy::credentials::CredentialsHash,
    shard::socket_ref::SocketRef,
};

/// A client that requests a session.
#[derive(Clone)]
pub(crate) struct Claimant {
    /// With the id that is reserved for a new session.
    pub(crate) socket: SocketRef,
    pub(crate) pid: String,
    pub(crate) token: Option<String>,
    pub(crate) window: Duration,
    pub(crate) credentials: CredentialsHash,
    pub(crate) mode: Mode,
}

/// What serves the client's socket.
#[derive(Clone, Debug)]
pub(crate) enum Mode {
    /// The built-in rooms. The node has authenticated the client as this user.
    BuiltIn { user: Option<String> },
    /// A worker. If it has the option `recover`, the credentials must also match after the old socket has ended.
    Worker { recover: bool },
}

impl Claimant {
    /// Fails for a worker's client whose token is malformed, so that no record is read or claimed for it.
    pub(crate) fn check_token(&self) -> Result<(), RecoveryResult> {
        match (&self.mode, &self.token) {
            (Mode::Worker { .. }, Some(token)) if Positions::from_token(token).is_none() => {
                Err(RecoveryResult::BadToken)
            }
            _ => Ok(()),
        }
    }

    /// Fails with the credential that differs unless the session is this client's. `has_ended` returns whether the
    /// session's socket is certainly disconnected.
    ///
    /// A user name that the node has authenticated decides alone. Without one, the credentials must be equal while the
    /// old socket may be connected: a page keeps the private id when its user changes, and the next CONNECT can overtake
    /// the DISCONNECT. A worker compares the users that its middleware names itself.
    pub(crate) fn check(&self, record: &Record, has_ended: impl FnOnce() -> bool) -> Result<(), Credential> {
        let (user, is_strict) = match &self.mode {
            Mode::BuiltIn { user } if *user != record.user => return Err(Credential::User),
            Mode::BuiltIn { user } => (user.as_deref(), false),
            Mode::Worker { recover } => (None, *recover),
        };
        // The records of release 0.2.0 have no credentials.
        match record.credentials.and_then(|stored| stored.difference(&self.credentials)) {
            Some(credential) if user.is_none() && (is_strict || !has_ended()) => Err(credential),
            Some(_) | None => Ok(()),
        }
    }
}

/// Omits the private id, which is secret.
impl fmt::Debug for Claimant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claimant").field("socket", &self.socket).finish_non_exhaustive()
    }
}
