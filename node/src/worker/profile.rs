//! Which workers may serve clients, and which do not belong to the cluster's application.
//!
//! Invariants:
//! - Once the cluster has had a worker with middleware or handlers, one without them gets clients only if it opts in.
//! - All linked workers that state a path state the same one. The nodes' own path wins, also while its workers restart.

use std::{collections::BTreeSet, fmt};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Socket.IO's default path, which a job has without meaning to serve it.
const DEFAULT_PATH: &str = "socket.io";
/// The most facts that a node remembers. Only a change of `socketio.path` adds one.
const FACTS_MAX: usize = 256;

/// What a worker states about its application.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Profile {
    /// It has middleware or handlers.
    handlers: bool,
    /// Its Socket.IO path, if that is known.
    path: Option<String>,
    /// Whether it takes clients, if an option decides that.
    clients: Option<bool>,
    /// A node has reported [`Fact::Handlers`] to it. A cluster without disks learns that again from its workers.
    guarded: bool,
    /// The port of its pages, at the address from which it has linked.
    http_port: Option<u16>,
    /// It has a handler for `online` or `offline`.
    presence: bool,
    /// Whether the worker runs each client's handshake request through the application's own HTTP server, as it does
    /// under `starling start`.
    replays: bool,
    /// It has a listener for `connection_error`.
    connection_errors: bool,
    /// Whether the worker is being stopped or replaced, but keeps serving its existing clients. It keeps their routing
    /// keys (`workers.route_by`), and takes no new keys.
    lingers: bool,
    peer_token: Option<PeerToken>,
    /// Whether the worker still serves after a stop signal: the application handles the signal itself, and has not
    /// begun to close the worker.
    serves_after_signal: bool,
}

/// The secret by which a worker recognizes that a node, and no visitor, has stated the address of a page request.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct PeerToken([u8; 32]);

impl PeerToken {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<String> for PeerToken {
    type Error = &'static str;

    fn try_from(text: String) -> Result<PeerToken, &'static str> {
        let digits = text.as_bytes().try_into().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
        digits.map(PeerToken).ok_or("peer_token must be 32 hexadecimal digits")
    }
}

impl fmt::Debug for PeerToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PeerToken")
    }
}

impl Profile {
    /// Whether the application has closed its Socket.IO server: it has handlers, but reports that it takes no clients.
    pub(crate) fn has_closed_server(&self) -> bool {
        self.handlers && self.clients == Some(false)
    }

    pub(crate) fn wants_connection_errors(&self) -> bool {
        self.connection_errors
    }

    pub(crate) fn lingers(&self) -> bool {
        self.lingers
    }

    pub(crate) fn replays(&self) -> bool {
        self.replays
    }

    pub(crate) fn peer_token(&self) -> Option<PeerToken> {
        self.peer_token
    }

    pub(crate) fn serves_after_signal(&self) -> bool {
        self.serves_after_signal
    }

    pub(crate) fn has_presence(&self) -> bool {
        self.presence
    }

    pub(crate) fn http_port(&self) -> Option<u16> {
        self.http_port.filter(|port| *port != 0)
    }
}

/// Something that a cluster remembers about its workers for good.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fact {
    /// A worker had middleware or handlers.
    Handlers,
    /// Such a worker had this path while the nodes had it too.
    Path(String),
}

/// The facts that a node knows.
#[derive(Debug, Default)]
pub(crate) struct Facts(Mutex<BTreeSet<Fact>>);

impl Facts {
    pub(crate) fn all(&self) -> Vec<Fact> {
        self.0.lock().iter().cloned().collect()
    }

    /// Returns whether any fact was new.
    pub(crate) fn extend(&self, facts: impl IntoIterator<Item = Fact>) -> bool {
        let mut set = self.0.lock();
        let before = set.len();
        set.extend(facts.into_iter().take(FACTS_MAX.saturating_sub(before)));
        set.len() > before
    }

    /// Records what an accepted worker shows. Returns whether that was new.
    pub(crate) fn learn(&self, profile: &Profile, node_path: &str) -> bool {
        let path = self.path_of(profile).filter(|path| profile.handlers && *path == trim(node_path));
        let handlers = (profile.handlers || profile.guarded).then_some(Fact::Handlers);
        self.extend(handlers.into_iter().chain(path.map(|path| Fact::Path(path.to_owned()))))
    }

    pub(crate) fn is_guarded(&self) -> bool {
        self.0.lock().contains(&Fact::Handlers)
    }

    /// Whether a worker gets clients. `beside_unknown` is set while a worker without a profile serves them.
    pub(crate) fn serves(&self, profile: &Profile, beside_unknown: bool) -> bool {
        profile.clients.unwrap_or_else(|| profile.handlers || !(beside_unknown || self.is_guarded()))
    }

    /// Fails with a message for the worker if it serves another path than the workers that outrank it.
    pub(crate) fn check_path(&self, profile: &Profile, others: &[Profile], node_path: &str) -> Result<(), String> {
        let node_path = trim(node_path);
        let is_stated = |path: &&str| *path != node_path && (profile.handlers || *path != DEFAULT_PATH);
        let Some(path) = self.path_of(profile).filter(is_stated) else { return Ok(()) };
        let remembered = self.0.lock().contains(&Fact::Path(node_path.to_owned())).then_some(node_path);
        let stated = others.iter().filter_map(|other| {
            self.path_of(other).filter(|path| other.handlers || *path != DEFAULT_PATH || *path == node_path)
        });
        remembered.into_iter().chain(stated).find(|other| *other != path).map_or(Ok(()), |other| {
            Err(format!(
                "this server has the path \"/{}\", but the cluster's application has \"/{}\". A cluster serves one \
                 Socket.IO server: give this one a cluster of its own with that socketio.path, or make it a namespace",
                path.escape_debug(),
                other.escape_debug(),
            ))
        })
    }

    /// Whether a worker uses the same Socket.IO path as the nodes. Such a worker takes precedence over workers with
    /// another path, even if they linked first.
    pub(crate) fn has_path(&self, profile: &Profile, node_path: &str) -> bool {
        self.path_of(profile) == Some(trim(node_path))
    }

    /// The worker's path, unless it is a job that has merely kept the default.
    fn path_of<'a>(&self, profile: &'a Profile) -> Option<&'a str> {
        profile.path.as_deref().map(trim).filter(|path| *path != DEFAULT_PATH || self.serves(profile, false))
    }
}

fn trim(path: &str) -> &str {
    path.trim_matches('/')
}
