//! [`NodeConfig`], which holds the value of every key.
//!
//! Programs build [`Config`] and [`Loaded`] with struct literals, so a new field in them or in a section would break
//! those programs. A new key therefore gets a field in `NodeConfig`, and both types convert into it.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    ops::{Deref, DerefMut},
    time::Duration,
};

use super::{
    Balancing, Config, Launch, Loaded, MoveSessions, Origin, Problem, Replay, Size, Sources, TlsFiles, Url,
    advertise::Advertise, workers::Workers,
};

/// The cookies of Engine.IO, and of common analytics services and load balancers. They change without a sign-in.
const IGNORED_COOKIES: &str = "io _ga _ga_* _gid _gat* _gcl_* _fbp _fbc _uet* _clck _clsk _hj* _pk_* _dd_s __hs* ajs_* \
    amp_* AMP_* mp_* ph_* OptanonConsent __stripe_* __cf* _cfuvid cf_clearance AWSALB* AWSELB* GCLB ARRAffinity* \
    ApplicationGatewayAffinity* INGRESSCOOKIE SERVERID";

/// The complete configuration of a node, and where it came from.
///
/// It dereferences to the [`Config`] that it contains. [`NodeConfig::load`] sets any key, also those that `Config` has
/// no field for.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub(super) base: Config,
    /// The application that receives the requests which the client port does not serve itself.
    pub(crate) upstream: Option<Url>,
    /// How long a request waits for the application.
    pub(crate) upstream_wait: Duration,
    /// Whether clients share connections to the application.
    pub(crate) upstream_pool: bool,
    /// The path of the liveness probe on the client port.
    pub(crate) liveness_path: Option<String>,
    /// Further certificates of the client port.
    pub(crate) certificates: Vec<TlsFiles>,
    /// The certificate of the admin port.
    pub(crate) admin_tls: TlsFiles,
    /// Where workers reach the admin port, if not at `server.admin_listen`.
    pub(crate) admin_url: Option<Url>,
    /// The channels of python-socketio's `RedisManager` that are bridged in worker mode.
    pub(crate) python_channels: Vec<String>,
    /// The smallest number of nodes with which the cluster is meant to run; 0 if unknown.
    pub(crate) expected_nodes: u16,
    /// The address of the worker port.
    pub(crate) worker_listen: Option<SocketAddr>,
    /// This node's failure zone; empty for none.
    pub(crate) zone: String,
    pub(crate) move_sessions: MoveSessions,
    pub(crate) balance: Balancing,
    /// `cluster.advertise` as it was written.
    pub(crate) advertise: Option<Advertise>,
    /// The patterns of the namespaces whose publishes are acknowledged only when they are on disk.
    pub(crate) sync_namespaces: Vec<String>,
    /// The patterns of the cookies that are no credentials of a recoverable session.
    pub(crate) recovery_ignored_cookies: Vec<String>,
    pub(crate) compression: Compression,
    pub(crate) workers: Workers,
    pub(crate) replay: Replay,
    /// The application, under `starling run`.
    pub(crate) launch: Option<Launch>,
    /// The origin of each value by key path. Keys that are absent have their default.
    pub(crate) origins: BTreeMap<String, Origin>,
    pub(crate) warnings: Vec<Problem>,
    /// `None` if a program built the configuration.
    pub(crate) sources: Option<Sources>,
    /// The keys that the embedding program sets, as TOML.
    pub(crate) overrides: String,
}

/// `[compression]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Compression {
    /// Whether messages are compressed for clients that support it.
    pub(crate) enabled: bool,
    /// Smaller messages are sent uncompressed.
    pub(crate) threshold: Size,
}

impl NodeConfig {
    /// The problems that do not prevent the node from starting.
    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    /// `base`, with every other key at its default.
    pub(super) fn with_defaults(base: Config) -> NodeConfig {
        NodeConfig {
            base,
            upstream: None,
            upstream_wait: Duration::from_secs(15),
            upstream_pool: true,
            liveness_path: None,
            certificates: Vec::new(),
            admin_tls: TlsFiles::default(),
            admin_url: None,
            python_channels: vec!["socketio".to_owned(), "flask-socketio".to_owned()],
            expected_nodes: 0,
            worker_listen: None,
            zone: String::new(),
            move_sessions: MoveSessions::Auto,
            balance: Balancing::Never,
            advertise: None,
            sync_namespaces: Vec::new(),
            recovery_ignored_cookies: IGNORED_COOKIES.split_whitespace().map(str::to_owned).collect(),
            compression: Compression { enabled: false, threshold: Size(1 << 10) },
            workers: Workers::default(),
            replay: Replay::default(),
            launch: None,
            origins: BTreeMap::new(),
            warnings: Vec::new(),
            sources: None,
            overrides: String::new(),
        }
    }

    /// The part that a [`Loaded`] can hold. It has no place for overrides.
    pub(crate) fn into_loaded(self) -> Loaded {
        Loaded { config: self.base, origins: self.origins, warnings: self.warnings, sources: self.sources }
    }
}

impl Deref for NodeConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.base
    }
}

impl DerefMut for NodeConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.base
    }
}
