//! [`NodeConfig`], which holds every section, and the origin of each value.

use std::collections::BTreeMap;

use super::{
    Admin, Auth, Backend, Bridge, Cluster, Compression, Drain, Launch, Limits, Log, Namespace, Origin, Problem, Replay,
    Server, SocketIo, Sources, Store, workers::Workers,
};

/// The complete configuration of a node, and where it came from. Only [`NodeConfig::load`] creates one.
///
/// To set keys from code, use the `overrides` argument of `load`. A direct change to a field is not validated, and a
/// reload may undo it.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Development mode, with permissive defaults: there is no configuration file, and clients are served on loopback
    /// only.
    pub development: bool,
    /// The `[server]` section.
    pub server: Server,
    /// The `[socketio]` section.
    pub socketio: SocketIo,
    /// The `[admin]` section.
    pub admin: Admin,
    /// The `[cluster]` section.
    pub cluster: Cluster,
    /// The `[store]` section.
    pub store: Store,
    /// The `[auth]` section.
    pub auth: Auth,
    /// The `[backend]` section.
    pub backend: Backend,
    /// The `[limits]` section.
    pub limits: Limits,
    /// The `[bridge]` section.
    pub bridge: Bridge,
    /// The `[drain]` section.
    pub drain: Drain,
    /// The `[log]` section.
    pub log: Log,
    /// Every `[[namespace]]`, in file order. Empty only in development mode, where every namespace exists and allows
    /// everything.
    pub namespaces: Vec<Namespace>,
    pub(crate) compression: Compression,
    pub(crate) workers: Workers,
    pub(crate) replay: Replay,
    /// The application, under `starling start`.
    pub(crate) launch: Option<Launch>,
    /// The origin of each value by key path. Keys that are absent have their default.
    pub(crate) origins: BTreeMap<String, Origin>,
    pub(crate) warnings: Vec<Problem>,
    /// The sources to read again on reload.
    pub(crate) sources: Sources,
    /// The keys that the embedding program sets, as TOML.
    pub(crate) overrides: String,
}

impl NodeConfig {
    /// The problems that do not prevent the node from starting.
    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    /// Whether this node has a file with a cluster key.
    pub(crate) fn is_clustered(&self) -> bool {
        self.cluster.key_file.is_some()
    }
}
