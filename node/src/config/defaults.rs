//! Default values, including those that depend on other keys.
//!
//! Invariants: an explicitly set value is never changed here. Without a file, the defaults listen on loopback only.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use super::{
    Admin, Auth, Backend, Balancing, Bridge, Cluster, Compression, Drain, History, Limits, Log, LogFormat, Minority,
    MoveSessions, Networks, NodeConfig, Origins, Replay, Server, Size, SocketIo, Sources, Store, StoreKind, TlsFiles,
    Transports, workers::Workers,
};

const MIB: u64 = 1 << 20;
/// The cookies that connection state recovery ignores by default: those of Engine.IO, and of common analytics services
/// and load balancers. They can change although the user is the same.
const IGNORED_COOKIES: &str = "io _ga _ga_* _gid _gat* _gcl_* _fbp _fbc _uet* _clck _clsk _hj* _pk_* _dd_s __hs* ajs_* \
    amp_* AMP_* mp_* ph_* OptanonConsent __stripe_* __cf* _cfuvid cf_clearance AWSALB* AWSELB* GCLB ARRAffinity* \
    ApplicationGatewayAffinity* INGRESSCOOKIE SERVERID";

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// The configuration with every key at its default. Only the facts about the host are taken from `sources`.
pub(super) fn defaults(sources: &Sources) -> NodeConfig {
    let host = &sources.facts;
    NodeConfig {
        development: false,
        server: Server {
            listen: loopback(3000),
            admin_listen: loopback(3001),
            demo: false,
            health_path: None,
            liveness_path: None,
            allowed_origins: Origins::default(),
            trusted_proxies: Networks::default(),
            proxy_protocol: false,
            shards: host.cores.clamp(1, 64),
            pack_shards: true,
            tls: TlsFiles::default(),
            certificates: Vec::new(),
            admin_tls: TlsFiles::default(),
            admin_url: None,
            upstream: None,
            upstream_wait: Duration::from_secs(15),
            upstream_pool: false,
        },
        socketio: socketio(),
        admin: Admin::default(),
        cluster: Cluster {
            node: host.host_name.clone(),
            ordinal: 0,
            mesh_listen: loopback(3002),
            worker_listen: None,
            advertise: None,
            seeds: Vec::new(),
            expected_nodes: 0,
            zone: String::new(),
            key_file: None,
            presence_ghost: Duration::from_secs(10),
            minority: Minority::Serve,
            move_sessions: MoveSessions::Auto,
            move_ignored_properties: Vec::new(),
            balance: Balancing::Never,
        },
        store: Store {
            kind: StoreKind::Sled,
            dir: PathBuf::from("./starling-data"),
            max_bytes: Size(512 * MIB),
            sync_namespaces: Vec::new(),
            history: History { size: 1_000, ttl: Duration::from_secs(600) },
        },
        auth: Auth::default(),
        backend: Backend::defaults(),
        limits: Limits::defaults(),
        bridge: Bridge::default(),
        drain: Drain {
            delay: Duration::ZERO,
            window: Duration::from_secs(60),
            handover: Duration::from_secs(10),
            grace: Duration::ZERO,
            linger: Duration::ZERO,
        },
        namespaces: Vec::new(),
        log: Log { format: LogFormat::Text, filter: "info".to_owned() },
        compression: Compression { enabled: false, threshold: Size(1 << 10) },
        workers: Workers::default(),
        replay: Replay::default(),
        launch: None,
        origins: BTreeMap::new(),
        warnings: Vec::new(),
        sources: sources.clone(),
        overrides: String::new(),
    }
}

fn socketio() -> SocketIo {
    SocketIo {
        path: "/socket.io/".to_owned(),
        ping_interval: Duration::from_secs(25),
        ping_timeout: Duration::from_secs(20),
        upgrade_timeout: Duration::from_secs(10),
        connect_timeout: Duration::from_secs(45),
        max_payload: Size(1_000_000),
        transports: Transports { polling: true, websocket: true },
        allow_eio3: false,
        recovery_ignored_cookies: IGNORED_COOKIES.split_whitespace().map(str::to_owned).collect(),
        builtin_prefix: "room:".to_owned(),
        serve_client: true,
    }
}

/// Sets the defaults that depend on other values.
pub(super) fn apply_dependent_defaults(config: &mut NodeConfig, has_file: bool) {
    let has_application = config.has_application();
    let origins = &config.origins;
    let unset = |path: &str| !origins.contains_key(path);
    if config.workers.enabled {
        config.limits.suit_workers(config.socketio.max_payload, origins);
        config.limits.follow_heartbeat(&config.socketio, origins);
    }
    config.limits.follow_max_payload(config.socketio.max_payload, origins);
    if has_application {
        config.limits.leave_to_application(config.socketio.max_payload, origins);
    }
    // A program that lists its namespaces relies on their rules, as the author of a file does.
    config.development = !has_file && !has_application && unset("namespace") && config.server.listen.ip().is_loopback();
    if config.development {
        if unset("server.demo") {
            // The page needs the built-in events, which workers replace.
            config.server.demo =
                config.socketio.serve_client && config.server.upstream.is_none() && !config.workers.enabled;
        }
        // A browser sends cookies with requests from any page, so cookie authentication must not allow every origin.
        if unset("server.allowed_origins") && config.auth.cookie.is_none() {
            config.server.allowed_origins = Origins::any();
        }
        if unset("drain.window") {
            config.drain.window = Duration::from_secs(1);
        }
        config.limits.lift(origins);
    }
    if unset("auth.anonymous") {
        config.auth.anonymous = !config.auth.jwt.is_on();
    }
    if unset("cluster.ordinal") {
        config.cluster.ordinal = ordinal_of(&config.cluster.node).unwrap_or(0);
    }
}

/// The number at the end of a StatefulSet name: `starling-2` is 2.
pub(super) fn ordinal_of(name: &str) -> Option<u16> {
    let (_, digits) = name.rsplit_once('-')?;
    // `parse` alone would accept "+2".
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}
