//! The settings that [`Config`](super::Config) has no fields for.
//!
//! Programs outside this crate build `Config` and its sections with struct literals, so a new field would break them.
//! Further keys are read from the same sources into [`Extra`], whose fields have the paths of the keys. A running node
//! has them in `Settings::extra`.

use super::{Size, TlsFiles, Url, advertise::Advertise, workers::Workers};

/// The values of all keys that are marked `in extra` in the key table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Extra {
    pub(crate) server: ExtraServer,
    pub(crate) bridge: ExtraBridge,
    pub(crate) cluster: ExtraCluster,
    pub(crate) compression: Compression,
    pub(crate) store: ExtraStore,
    pub(crate) workers: Workers,
}

impl Extra {
    /// These settings with the values of `found` that can change while a node runs.
    pub(crate) fn merge_reloadable(&self, found: &Extra) -> Extra {
        Extra {
            server: self.server.clone(),
            bridge: self.bridge.clone(),
            cluster: ExtraCluster { zone: self.cluster.zone.clone(), ..found.cluster.clone() },
            compression: found.compression.clone(),
            store: found.store.clone(),
            workers: self.workers.merge_reloadable(&found.workers),
        }
    }
}

/// Further keys of `[server]`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExtraServer {
    /// The application that receives the requests which the client port does not serve itself.
    pub(crate) upstream: Option<Url>,
    /// Further certificates of the client port.
    pub(crate) certificates: Vec<TlsFiles>,
    /// The certificate of the admin port.
    pub(crate) admin_tls: TlsFiles,
    /// Where workers reach the admin port, if not at `server.admin_listen`.
    pub(crate) admin_url: Option<Url>,
}

/// Further keys of `[bridge]`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExtraBridge {
    pub(crate) redis: ExtraRedis,
}

/// Further keys of `[bridge.redis]`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ExtraRedis {
    /// The channels of python-socketio's `RedisManager` that are bridged in worker mode.
    pub(crate) python_channels: Vec<String>,
}

impl Default for ExtraRedis {
    fn default() -> ExtraRedis {
        ExtraRedis { python_channels: vec!["socketio".to_owned(), "flask-socketio".to_owned()] }
    }
}

/// Further keys of `[cluster]`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExtraCluster {
    /// The smallest number of nodes with which the cluster is meant to run; 0 if unknown.
    pub(crate) expected_nodes: u16,
    /// This node's failure zone; empty for none.
    pub(crate) zone: String,
    /// `cluster.advertise` as it was written.
    pub(crate) advertise: Option<Advertise>,
}

/// Further keys of `[store]`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExtraStore {
    /// The patterns of the namespaces whose publishes are acknowledged only when they are on disk.
    pub(crate) sync_namespaces: Vec<String>,
}

/// `[compression]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Compression {
    /// Whether messages are compressed for clients that support it.
    pub(crate) enabled: bool,
    /// Smaller messages are sent uncompressed.
    pub(crate) threshold: Size,
}

impl Default for Compression {
    fn default() -> Compression {
        Compression { enabled: false, threshold: Size(1 << 10) }
    }
}
