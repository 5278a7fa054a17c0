//! The content of the frames `ACCEPT` and `REFUSE`.

use http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};

/// A worker's decision about a client's handshake.
#[derive(Debug)]
pub(crate) enum Verdict {
    Accept(Acceptance),
    Refuse { status: StatusCode, headers: HeaderMap, body: String },
}

#[derive(Debug)]
pub(crate) struct Acceptance {
    /// They are added to the handshake response.
    pub(crate) headers: HeaderMap,
    /// Present if the node has requested them, and the worker's release has them.
    pub(crate) findings: Option<Findings>,
}

/// What the application's guards have made of a handshake. The default stands for no guards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Findings {
    /// A hash of what they have left on the request.
    pub(crate) digest: String,
    /// Whether a guard has seen the request.
    pub(crate) guarded: bool,
    /// Whether one has seen it that a stock server runs only once for a session.
    pub(crate) once: bool,
    /// Whether they have loaded the session that the request's cookie names. Only this node needs that.
    #[serde(skip_serializing)]
    pub(crate) session: bool,
}

impl Findings {
    /// The digest covers the session.
    pub(crate) fn agree_with(&self, other: &Findings) -> bool {
        (&self.digest, self.guarded, self.once) == (&other.digest, other.guarded, other.once)
    }
}
