//! What `starling start` starts, and the defaults that the command and the application give to configuration keys.
//!
//! Invariant: such a default applies only to a key that no file, variable, flag or override sets.

use std::{ffi::OsString, fmt, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    CheckRun, Flag, HttpOptions, NodeConfig, Origin, Problem, Role, Sources, defaults, instances::Instance,
    key::Diagnostics, source,
};
use crate::{
    files::private_store::{Claim, PrivateStore},
    net::{address, reserved_port::ReservedPort},
};

/// The application that a node supervises.
#[derive(Clone, Debug, Default)]
pub(crate) struct Launch {
    pub(crate) program: OsString,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) processes: u16,
    pub(crate) recover: bool,
    pub(crate) resume: bool,
    /// `--adapter`. Without it, each process decides by whether the application has an adapter.
    pub(crate) adapter: Option<AdapterMode>,
    /// `--local-server`: the paths of the application's additional Socket.IO servers whose rooms need not be shared
    /// between processes.
    pub(crate) local_servers: Vec<String>,
    /// `--port`: the port on which the application listens.
    pub(crate) port: Option<u16>,
    /// Keys of the admin port in addition to `[[admin.keys]]`. The supervisor gives the first worker key to the
    /// application's processes, and the first admin key to trusted local commands.
    pub(crate) keys: Vec<HeldKey>,
    /// Set if the node is in a cluster of identical instances.
    pub(crate) instance: Option<Instance>,
    /// The defaults of the command.
    pub(crate) defaults: Vec<Flag>,
    /// Holds the default client port and admin port, so that they are still free when the node listens there.
    pub(crate) _reserved_ports: Option<Arc<[ReservedPort; 2]>>,
    /// The defaults that the application's Socket.IO options give.
    pub(crate) adopted: Vec<Flag>,
    /// The application keeps its polling clients from upgrading, for which the node has no key.
    pub(crate) refuses_upgrades: bool,
    /// The application's HTTP options that the node adopts although it has no configuration keys for them.
    pub(crate) http_options: HttpOptions,
    pub(crate) store: StorePlace,
    /// The options of `starling check`, if that command runs this node.
    pub(crate) check: Option<CheckRun>,
}

/// What `starling start` has found and decided while choosing the folder of the store.
#[derive(Clone, Debug, Default)]
pub(crate) struct StorePlace {
    /// The store folder that `starling start` has chosen, if it has chosen one.
    pub(crate) private: Option<Arc<Claim>>,
    /// Why the folder could not be used, if the store has fallen back to memory.
    pub(crate) problem: Option<String>,
    /// How long the store must keep the events of the application's earlier runs, if this run stores no history.
    pub(crate) earlier_ttl: Duration,
    /// The application's default store folder, if it has events but this node does not use it.
    pub(crate) unused: Option<PathBuf>,
    /// The other store folders of the application's directory.
    pub(crate) others: Vec<PrivateStore>,
    /// Those of `others` that may hold earlier events of this service, because they have its port or its `PORT`.
    pub(crate) siblings: Vec<PrivateStore>,
    /// The store folders that this start has deleted, because their events had expired.
    pub(crate) deleted: Vec<PathBuf>,
}

/// What becomes of the application's own adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AdapterMode {
    /// Broadcasts and queries go through the adapter.
    Keep,
    /// They go through Starling, and what the adapter receives is still delivered.
    Listen,
    /// They go through Starling, and the adapter is ignored.
    Replace,
}

impl AdapterMode {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            AdapterMode::Keep => "keep",
            AdapterMode::Listen => "listen",
            AdapterMode::Replace => "replace",
        }
    }
}

/// A key of the admin port that exists only in memory.
#[derive(Clone)]
pub(crate) struct HeldKey {
    pub(crate) role: Role,
    pub(crate) text: String,
}

impl fmt::Debug for HeldKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HeldKey").field("role", &self.role).finish_non_exhaustive()
    }
}

impl NodeConfig {
    /// Whether the node runs under `starling start`. The application then behaves as it does without Starling:
    ///
    /// - `PORT` and the like are unchanged, and the node listens where the application requests.
    /// - Forwarding headers are unchanged, and a request's remote address is that of its sender, not that of the node.
    /// - A limit that a stock server lacks applies only if it is configured.
    /// - Compression, header size, keep-alive and `serveClient` are the application's.
    /// - The application's adapter stays in use, unless `--adapter` selects another mode.
    /// - Only this node's own processes serve the HTTP requests that it receives, except those with a routing key.
    /// - A Python application becomes a worker without code changes. An application that cannot be a worker serves as a
    ///   stock server.
    /// - The application gets the signals that it may handle and the time for its shutdown, and sets the exit code.
    pub(crate) fn has_application(&self) -> bool {
        self.launch.is_some()
    }

    /// Whether the application's events are stored for late joiners.
    pub(crate) fn has_history(&self) -> bool {
        self.replay.stores() || !self.workers.history.is_empty()
    }

    /// The folder of the store, if `starling start` has chosen it.
    pub(crate) fn private_store(&self) -> Option<&Claim> {
        self.launch.as_ref()?.store.private.as_deref()
    }

    /// See [`Claim::is_tentative`].
    pub(crate) fn has_tentative_store(&self) -> bool {
        self.private_store().is_some_and(Claim::is_tentative)
    }

    /// How long the store must keep the events of the application's earlier runs, if this run stores no history.
    pub(crate) fn earlier_ttl(&self) -> Duration {
        self.launch.as_ref().map_or(Duration::ZERO, |launch| launch.store.earlier_ttl)
    }

    pub(crate) fn http_options(&self) -> HttpOptions {
        self.launch.as_ref().map(|launch| launch.http_options).unwrap_or_default()
    }

    pub(crate) fn held_keys(&self) -> &[HeldKey] {
        self.launch.as_ref().map_or(&[], |launch| &launch.keys)
    }

    /// The held key that the supervisor passes to a caller with this role.
    pub(crate) fn held_key(&self, role: Role) -> Option<&str> {
        self.held_keys().iter().find(|key| key.role == role).map(|key| key.text.as_str())
    }

    /// Whether visitors use `server.listen`. Otherwise it is a port on loopback that only the application knows.
    pub(crate) fn has_public_client_port(&self) -> bool {
        !self.has_application() || self.is_set_by_operator("server.listen")
    }

    /// The port of `server.listen`, if visitors use it.
    pub(crate) fn public_client_port(&self) -> Option<u16> {
        self.has_public_client_port().then(|| self.server.listen.port())
    }

    /// The seeds and the fingerprints of the secrets, by which a store folder recognizes its cluster. Empty without a
    /// secret.
    pub(crate) fn cluster_marks(&self) -> Vec<String> {
        let Some(secret) = self.secret() else { return Vec::new() };
        self.cluster.seeds.iter().cloned().chain(secret.fingerprints()).collect()
    }

    /// Whether a file, a variable or a flag sets the key, and not merely a default of the command or the application.
    pub(crate) fn is_set_by_operator(&self, path: &str) -> bool {
        let mut defaults = self.launch.iter().flat_map(|launch| launch.defaults.iter().chain(&launch.adopted));
        let is_default = |origin: &Origin| defaults.any(|flag| flag.path == path && *origin == Origin::Flag(flag.name));
        self.origins.get(path).map(is_default) == Some(false)
    }

    /// Whether `starling start` chooses the value of the key `path` at each start, from the application's command, the
    /// flags or the free ports.
    pub(super) fn is_chosen_at_start(&self, path: &str) -> bool {
        let deciding: &[&str] = match path {
            "server.listen" | "server.admin_listen" | "store.dir" => &[path],
            "store.kind" => &[path, "store.dir"],
            _ => return false,
        };
        self.has_application() && !deciding.iter().any(|key| self.is_set_by_operator(key))
    }

    /// Whether the first shard has the application's link, and the shards get their clients one after another.
    pub(crate) fn packs_shards(&self) -> bool {
        self.server.pack_shards && self.launch.as_ref().is_some_and(|launch| launch.processes == 1)
    }

    /// Whether a caller may be the proxy that stood before the application already. The node does not trust its
    /// forwarding headers, but leaves them to the application.
    pub(crate) fn is_presumed_proxy(&self, caller: IpAddr) -> bool {
        self.has_application() && !self.origins.contains_key("server.trusted_proxies") && !address::is_public(caller)
    }

    /// Whether a caller is a trusted or a presumed proxy.
    pub(crate) fn is_proxy(&self, caller: IpAddr) -> bool {
        self.server.trusted_proxies.contains(caller) || self.is_presumed_proxy(caller)
    }

    /// What the operator has configured, without dependent defaults or validation.
    pub(super) fn unchecked(launch: &Launch, sources: &Sources, overrides: &str) -> NodeConfig {
        let (mut config, mut set) = (defaults::defaults(sources), Diagnostics::new(Some(launch)));
        source::apply(sources, overrides, &mut config, &mut set);
        NodeConfig { origins: set.origins, ..config }
    }

    /// As [`NodeConfig::load`], with the defaults of `launch`.
    pub(crate) fn load_for(
        launch: Option<Launch>,
        sources: &Sources,
        overrides: &str,
    ) -> Result<NodeConfig, Vec<Problem>> {
        let Some(launch) = launch else { return NodeConfig::load(sources, overrides) };
        let set = NodeConfig::unchecked(&launch, sources, overrides);
        let unset = launch.defaults.iter().chain(&launch.adopted).filter(|flag| !set.origins.contains_key(flag.path));
        let flags = sources.flags.iter().chain(unset).cloned().collect();
        let loaded = NodeConfig::build(Some(launch), &Sources { flags, ..sources.clone() }, overrides)?;
        Ok(NodeConfig { sources: sources.clone(), ..loaded })
    }
}
