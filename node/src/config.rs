//! The configuration of one node: a typed tree, read from a TOML file, the environment and flags, in that order.
//!
//! [`NodeConfig::load`] reads the sources (`source`) into the keys (`key`, which explains how to add one), fills in
//! `defaults` and validates the result (`check`). `render` prints a configuration, `reload` compares two, and
//! `preflight` checks one against the machine. Most other modules define one section.
//!
//! Invariants:
//! - A loaded configuration is complete and validated. No reader validates it again.
//! - Every key is defined once, in `KEYS`. Parsing, `config show`, `config env` and the example file derive from it.
//! - A key that this version does not implement is refused as unknown. No key is accepted and then ignored.
//! - All problems are reported together, one per line, and loading has no side effects.

mod admin;
mod advertise;
mod auth;
mod backend;
mod balance;
mod bridge;
mod check;
mod check_run;
mod cluster_secret;
pub(crate) mod commands;
mod defaults;
mod encoding;
mod environment;
mod http_options;
mod instances;
mod key;
mod launch;
mod limits;
mod loading;
mod mistaken_variable;
mod move_sessions;
mod namespace;
pub(crate) mod namespace_table;
mod node_config;
mod origins;
pub(crate) mod outline;
pub(crate) mod pattern;
pub(crate) mod preflight;
mod problem;
mod reload;
mod render;
mod replay;
pub(crate) mod route_by;
mod secret;
mod source;
mod spelling;
pub(crate) mod token_keys;
mod value;
mod workers;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use crate::net::url::Url;
pub(crate) use admin::{ADMIN_UI_NAMESPACE, read_api_key};
pub use admin::{Admin, ApiKey, Role};
use advertise::Advertise;
#[cfg(test)]
pub(crate) use auth::Audiences;
pub use auth::{Algorithm, Auth, Jwt, KeySet};
pub(crate) use backend::EnumSet;
pub use backend::{Backend, Webhooks};
pub(crate) use balance::Balancing;
pub use bridge::{Bridge, BridgeMode, Channel, Commands, Redis, RedisUrl};
pub(crate) use check_run::{CheckResult, CheckRun};
pub(crate) use cluster_secret::{ClusterSecret, SECRET_VARIABLES};
pub(crate) use http_options::{HttpOptions, Replies};
use key::Key;
pub(crate) use key::{KEYS, nearest};
pub(crate) use launch::{AdapterMode, HeldKey, Launch};
pub use limits::Limits;
pub(crate) use mistaken_variable::variable_meant_by;
pub(crate) use move_sessions::MoveSessions;
pub(crate) use namespace::RECOVERY_WINDOW;
pub use namespace::{Access, Class, HistoryRule, Namespace, Recovery, Relay, RoomRule};
pub use node_config::NodeConfig;
pub use origins::Origins;
pub(crate) use origins::canonical_origin;
pub use problem::{Code, Origin, Problem};
pub(crate) use reload::{changes, merge_reloadable};
pub(crate) use render::{environment, environment_json, example};
pub(crate) use replay::Replay;
pub(crate) use secret::{check_key, previous_of, read_key_file, read_password_file};
pub use source::{File, Flag, HostInfo, Sources};
pub(crate) use value::check_path;
pub use value::{LogFormat, Minority, Networks, Raw, Size, StoreKind, Transports};

/// `[server]`: listeners, threads and allowed browser origins.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Address of the client port.
    pub listen: SocketAddr,
    /// Address of the admin port. On a non-loopback address, only probes and metrics are served without an API key.
    pub admin_listen: SocketAddr,
    /// Whether `/` serves the demo chat page.
    pub demo: bool,
    /// Path on the client port that responds like `/readyz`.
    pub health_path: Option<String>,
    /// Path on the client port that responds like `/livez`.
    pub(crate) liveness_path: Option<String>,
    /// Origins of other sites whose pages may connect.
    pub allowed_origins: Origins,
    /// Networks whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Networks,
    /// Whether connections from `trusted_proxies` begin with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Number of shard threads, 1–64.
    pub shards: usize,
    /// Whether, under `starling start` with one process, clients fill one shard before the next shard gets any.
    pub(crate) pack_shards: bool,
    /// TLS on the client port.
    pub tls: TlsFiles,
    /// Further certificates of the client port.
    pub(crate) certificates: Vec<TlsFiles>,
    /// The certificate of the admin port.
    pub(crate) admin_tls: TlsFiles,
    /// Where workers reach the admin port, if not at `admin_listen`.
    pub(crate) admin_url: Option<Url>,
    /// The application that receives the requests which the client port does not serve itself.
    pub(crate) upstream: Option<Url>,
    /// How long an HTTP request waits while `upstream` is unreachable, or while no worker serves HTTP.
    pub(crate) upstream_wait: Duration,
    /// Whether the requests of different clients may share a connection to `upstream`.
    pub(crate) upstream_pool: bool,
}

/// `server.tls`: the certificate files of the client port. Set both or neither.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TlsFiles {
    /// PEM file with the certificate chain.
    pub cert: Option<PathBuf>,
    /// PEM file with the certificate's private key.
    pub key: Option<PathBuf>,
}

impl TlsFiles {
    /// The certificate file and the key file, if both are set.
    pub(crate) fn paths(&self) -> Option<(&Path, &Path)> {
        self.cert.as_deref().zip(self.key.as_deref())
    }
}

/// `[socketio]`: protocol settings that clients see.
#[derive(Clone, Debug, PartialEq)]
pub struct SocketIo {
    /// URL path of Socket.IO requests; begins and ends with `/`. Clients may omit the last slash.
    pub path: String,
    /// Time between a pong and the next ping.
    pub ping_interval: Duration,
    /// How long the node waits for a pong.
    pub ping_timeout: Duration,
    /// How long a WebSocket upgrade may take before it is abandoned.
    pub upgrade_timeout: Duration,
    /// How long a connection may stay open without joining a namespace.
    pub connect_timeout: Duration,
    /// Largest message in bytes, including all attachments.
    pub max_payload: Size,
    /// Transports that are offered.
    pub transports: Transports,
    /// Whether clients of Socket.IO 1 and 2 are served too.
    pub allow_eio3: bool,
    /// Name patterns of the cookies that connection state recovery does not treat as a session's credentials.
    pub(crate) recovery_ignored_cookies: Vec<String>,
    /// Prefix of the built-in events, `room:` by default.
    pub builtin_prefix: String,
    /// Whether the client bundle is served below `path`.
    pub serve_client: bool,
}

/// `[cluster]`: this node's identity and how it finds the other nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Name of this node, unique in the cluster.
    pub node: String,
    /// Number of this node, unique in the cluster; from a trailing `-N` of the name unless given.
    pub ordinal: u16,
    /// UDP address of the mesh.
    pub mesh_listen: SocketAddr,
    /// TCP address of the worker port.
    pub(crate) worker_listen: Option<SocketAddr>,
    /// Address that peers dial, if it differs from `mesh_listen`.
    pub(crate) advertise: Option<Advertise>,
    /// `HOST:PORT` of nodes to join. Host names are resolved again periodically.
    pub seeds: Vec<String>,
    /// The smallest number of nodes with which the cluster is meant to run; 0 if unknown.
    pub(crate) expected_nodes: u16,
    /// This node's failure zone; empty for none.
    pub(crate) zone: String,
    /// File with the key that all nodes share. The mesh runs only if this is set.
    pub key_file: Option<PathBuf>,
    /// How long the room members of an unreachable node stay listed in presence.
    pub presence_ghost: Duration,
    /// How this node handles publishes while it is on the minority side of a partition, for rooms that the majority may
    /// still serve.
    pub minority: Minority,
    pub(crate) move_sessions: MoveSessions,
    pub(crate) move_ignored_properties: Vec<String>,
    pub(crate) balance: Balancing,
}

/// `[store]`: recent history on disk or in memory.
#[derive(Clone, Debug, PartialEq)]
pub struct Store {
    /// The storage backend for history.
    pub kind: StoreKind,
    /// Directory of the embedded store and of this node's identity.
    pub dir: PathBuf,
    /// Limit on live payload bytes. The oldest history is evicted first.
    pub max_bytes: Size,
    /// The patterns of the namespaces whose publishes are acknowledged only when they are on disk.
    pub(crate) sync_namespaces: Vec<String>,
    /// Default history retention per room.
    pub history: History,
}

/// `store.history`: history retention per room. Both limits apply.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    /// Maximum number of messages retained per room.
    pub size: usize,
    /// Maximum age of a retained message.
    pub ttl: Duration,
}

/// `[drain]`: graceful shutdown.
#[derive(Clone, Debug, PartialEq)]
pub struct Drain {
    /// Time between failing the readiness probe and refusing or closing the first connection.
    pub delay: Duration,
    /// The longest period over which a shutdown spreads the closing of its open connections.
    pub window: Duration,
    /// How long the handover of slots may make no progress before the node stops waiting for it.
    pub handover: Duration,
    /// How long the supervisor waits before it kills a stopping node; zero if unknown. The handover may continue until
    /// shortly before this time, and the node then exits with an error.
    pub grace: Duration,
    /// How long the processes of `starling start` may keep their clients after a reload or SIGTERM.
    pub linger: Duration,
}

impl Drain {
    pub(crate) const LINGER_MAX: Duration = Duration::from_hours(7 * 24);
}

/// `[log]`: logging to standard error.
#[derive(Clone, Debug, PartialEq)]
pub struct Log {
    /// Text or JSON lines.
    pub format: LogFormat,
    /// Level, or directives such as `info,mesh=debug`.
    pub filter: String,
}

/// `[compression]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Compression {
    /// Whether messages are compressed for clients that support it.
    pub(crate) enabled: bool,
    /// Messages smaller than this are sent uncompressed.
    pub(crate) threshold: Size,
}
