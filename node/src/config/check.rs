//! Validation: the bounds of single keys, and rules across keys.
//!
//! Invariants: no rule changes a value. A refusal states what to set. A setting that is refused as unsafe can be
//! enabled explicitly.

mod auth;
mod backend;
mod bridge;
mod namespaces;
mod server;
mod sync;
mod workers;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use super::admin::read_api_key;
use super::defaults::ordinal_of;
use super::secret::{is_world_readable, read_key_file};
use super::spelling::is_log_filter;
use super::value::{Setting, quote};
use super::{Advertise, Code, Drain, NodeConfig, Origin, Problem, Role, Size};
use crate::config::ADMIN_UI_NAMESPACE;

const MAKE_A_KEY: &str = "make one: head -c 32 /dev/urandom | base64";
const HOUR: Duration = Duration::from_secs(3600);
/// Time that a shutdown needs beyond its delay, window and handover: to close the last connections, finish requests,
/// flush the store and leave the cluster.
const STOP_MARGIN: Duration = Duration::from_secs(30);
const HISTORY_TTL_MIN: Duration = Duration::from_secs(1);
const HISTORY_TTL_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
const HISTORY_SIZE_MAX: usize = 100_000;
const ZONE_BYTES_MAX: usize = 63;

/// Appends an error for every rule that `config` breaks, and any warnings.
pub(super) fn check(config: &NodeConfig, problems: &mut Vec<Problem>) {
    let mut checker = Checker { config, origins: &config.origins, problems };
    checker.times();
    checker.amounts();
    checker.names();
    checker.page();
    auth::check(&mut checker);
    checker.listeners();
    server::check(&mut checker);
    checker.cluster();
    backend::check(&mut checker);
    bridge::check(&mut checker);
    checker.api_keys();
    checker.admin_ui();
    namespaces::check(&mut checker);
    sync::check(&mut checker);
    workers::check(&mut checker);
}

struct Checker<'a> {
    config: &'a NodeConfig,
    origins: &'a BTreeMap<String, Origin>,
    problems: &'a mut Vec<Problem>,
}

impl Checker<'_> {
    fn refuse(&mut self, code: Code, path: &str, message: impl Into<String>, hint: &str) {
        let problem = Problem::new(code, message).at(self.origins.get(path));
        self.problems.push(if hint.is_empty() { problem } else { problem.hint(hint) });
    }

    /// The path to report a problem at: that of `key` in the table row `at`, or that of the row if the key is not set.
    fn nearest(&self, at: &str, key: &str) -> String {
        let path = format!("{at}.{key}");
        if self.origins.contains_key(&path) { path } else { at.to_owned() }
    }

    fn within<T: Setting + PartialOrd>(&mut self, path: &str, value: &T, min: &T, max: &T) {
        if value < min || value > max {
            let (value, min, max) = (value.literal(), min.literal(), max.literal());
            self.refuse(Code::Range, path, format!("\"{path}\" must lie between {min} and {max}, found {value}"), "");
        }
    }

    fn times(&mut self) {
        const MIN: Duration = Duration::from_millis(50);
        let (socketio, store) = (&self.config.socketio, &self.config.store);
        self.within("socketio.ping_interval", &socketio.ping_interval, &MIN, &HOUR);
        self.within("socketio.ping_timeout", &socketio.ping_timeout, &MIN, &HOUR);
        self.within("socketio.upgrade_timeout", &socketio.upgrade_timeout, &MIN, &HOUR);
        self.within("socketio.connect_timeout", &socketio.connect_timeout, &MIN, &HOUR);
        self.within("store.history.ttl", &store.history.ttl, &HISTORY_TTL_MIN, &HISTORY_TTL_MAX);
        self.drain();
        let limits = &self.config.limits;
        self.within("limits.assembly_timeout", &limits.assembly_timeout, &MIN, &HOUR);
        self.within("limits.lag_timeout", &limits.lag_timeout, &MIN, &HOUR);
        self.within("limits.header_timeout", &limits.header_timeout, &MIN, &HOUR);
        self.within("limits.body_timeout", &limits.body_timeout, &MIN, &HOUR);
        self.within("limits.keep_alive", &limits.keep_alive, &MIN, &(24 * HOUR));
        self.within("limits.tls_timeout", &limits.tls_timeout, &MIN, &HOUR);
    }

    fn drain(&mut self) {
        let Drain { delay, window, handover, grace, linger } = self.config.drain;
        for (path, value) in [("drain.delay", delay), ("drain.window", window), ("drain.handover", handover)] {
            self.within(path, &value, &Duration::ZERO, &HOUR);
        }
        self.within("drain.grace", &grace, &Duration::ZERO, &(24 * HOUR));
        self.within("drain.linger", &linger, &Duration::ZERO, &Drain::LINGER_MAX);
        let needed = [delay, window, handover].into_iter().fold(STOP_MARGIN, Duration::saturating_add);
        if !grace.is_zero() && grace < needed {
            let message = format!(
                "\"drain.grace\" is {}, and a stop may take {}: delay, window, handover and {} to flush and leave",
                grace.literal(),
                needed.literal(),
                STOP_MARGIN.literal()
            );
            self.refuse(Code::Conflict, "drain.grace", message, "raise the time until the kill, or lower drain.window");
        }
    }

    fn amounts(&mut self) {
        const KIB: u64 = 1 << 10;
        const MIB: u64 = 1 << 20;
        const GIB: u64 = 1 << 30;
        let (limits, store) = (&self.config.limits, &self.config.store);
        self.within("server.shards", &self.config.server.shards, &1, &64);
        self.within("socketio.max_payload", &self.config.socketio.max_payload, &Size(KIB), &Size(128 * MIB));
        self.within("store.max_bytes", &store.max_bytes, &Size(MIB), &Size(1024 * GIB));
        self.within("store.history.size", &store.history.size, &0, &HISTORY_SIZE_MAX);
        self.within("limits.connections", &limits.connections, &1, &1_000_000);
        self.within("limits.rooms_per_socket", &limits.rooms_per_socket, &1, &100_000);
        self.within("limits.namespaces", &limits.namespaces, &1, &1_000);
        self.within("limits.name_bytes", &limits.name_bytes, &1, &1_024);
        self.within("limits.queue_bytes", &limits.queue_bytes, &Size(16 * KIB), &Size(GIB));
        self.within("limits.attachments", &limits.attachments, &0, &1_000);
        // serde_json parses the messages for built-in rooms. The search for attachments in any message is recursive.
        let depth_max = if self.config.workers.enabled { 1_000 } else { 128 };
        self.within("limits.json_depth", &limits.json_depth, &1, &depth_max);
        self.within("limits.packets_per_poll", &limits.packets_per_poll, &1, &100_000);
        self.within("limits.fragments", &limits.fragments, &1, &1_000_000);
        self.within("limits.connect_bytes", &limits.connect_bytes, &Size(KIB), &Size(1536 * KIB));
        self.within("limits.headers", &limits.headers, &16, &1_000);
        self.within("limits.header_bytes", &limits.header_bytes, &Size(8 * KIB), &Size(256 * KIB));
    }

    fn names(&mut self) {
        let socketio = &self.config.socketio;
        self.url_path("socketio.path", &socketio.path, "for example \"/socket.io/\"");
        if let Some(path) = &self.config.server.health_path {
            self.url_path("server.health_path", path, "for example \"/healthz\"");
        }
        if let Some(path) = &self.config.server.liveness_path {
            self.url_path("server.liveness_path", path, "for example \"/starling-live\"");
        }
        let prefix = &socketio.builtin_prefix;
        if prefix.is_empty() || prefix.len() > 32 || prefix.chars().any(char::is_control) || prefix.starts_with("auth:")
        {
            let message = format!("\"socketio.builtin_prefix\" needs 1 to 32 bytes of text, found {}", quote(prefix));
            self.refuse(Code::Value, "socketio.builtin_prefix", message, "for example \"room:\"");
        }
        let filter = &self.config.log.filter;
        if !is_log_filter(filter) {
            let message = format!("\"log.filter\" needs a level or directives, found {}", quote(filter));
            self.refuse(Code::Value, "log.filter", message, "for example \"info,mesh=debug\"");
        }
        let node = &self.config.cluster.node;
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if node.is_empty() || node.len() > 63 || !node.bytes().all(letter) {
            let message =
                format!("\"cluster.node\" needs 1 to 63 letters, digits, dots and hyphens, found {}", quote(node));
            self.refuse(Code::Value, "cluster.node", message, "");
        }
    }

    fn url_path(&mut self, key: &str, path: &str, example: &str) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte);
        let needs = if !path.starts_with('/') {
            "must begin with a slash"
        } else if !path.bytes().all(is_plain) {
            "may contain only letters, digits and `-._~/`"
        } else {
            return;
        };
        self.refuse(Code::Value, key, format!("\"{key}\" {needs}, found {}", quote(path)), example);
    }

    fn page(&mut self) {
        if self.config.server.demo && !self.config.socketio.serve_client {
            let message = "\"server.demo\" = true needs \"socketio.serve_client\" = true: the page loads the bundle";
            self.refuse(Code::Conflict, "server.demo", message, "");
        }
    }

    fn listeners(&mut self) {
        let server = &self.config.server;
        if server.proxy_protocol && server.trusted_proxies.0.is_empty() {
            let message = "\"server.proxy_protocol\" = true needs \"server.trusted_proxies\": only those may send the \
                 header";
            self.refuse(Code::Conflict, "server.proxy_protocol", message, "name the networks of your balancers");
        }
        let (a, b) = (server.listen, server.admin_listen);
        let overlapping = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
        if a.port() != 0 && a.port() == b.port() && overlapping {
            let message = format!("\"server.admin_listen\" and \"server.listen\" are both port {}", a.port());
            self.refuse(Code::Conflict, "server.admin_listen", message, "");
        }
    }

    fn cluster(&mut self) {
        let cluster = &self.config.cluster;
        if let Some(file) = &cluster.key_file {
            self.key_file("cluster.key_file", file);
        } else if !cluster.seeds.is_empty() && !self.config.has_mesh() {
            let message = "\"cluster.seeds\" needs \"cluster.key_file\": nodes authenticate each other with it";
            self.refuse(
                Code::Cluster,
                "cluster.seeds",
                message,
                "set it to a file with the same 32 random bytes on every node",
            );
        }
        if self.config.cluster.expected_nodes > 1 && !self.config.has_mesh() {
            let message = "\"cluster.expected_nodes\" needs \"cluster.key_file\": without it the node runs alone";
            self.refuse(Code::Cluster, "cluster.expected_nodes", message, MAKE_A_KEY);
        }
        if self.config.cluster.worker_listen.is_some() && self.config.secret().is_none() {
            let message = "\"cluster.worker_listen\" has no effect without `starling start` and STARLING_SECRET";
            self.refuse(Code::Ignored, "cluster.worker_listen", message, "");
        }
        let zone = &self.config.cluster.zone;
        if zone.len() > ZONE_BYTES_MAX || !zone.bytes().all(|byte| byte.is_ascii_graphic()) {
            let message = format!("\"cluster.zone\" needs at most {ZONE_BYTES_MAX} ASCII characters, without spaces");
            self.refuse(Code::Cluster, "cluster.zone", message, "");
        }
        let numbered = self.origins.contains_key("cluster.ordinal") || ordinal_of(&cluster.node).is_some();
        if !cluster.seeds.is_empty() && !numbered && !self.config.is_instance() {
            let message = format!("the node name {} does not end in its number", quote(&cluster.node));
            self.refuse(Code::Cluster, "cluster.node", message, "set cluster.ordinal, unique in the cluster");
        }
        if let Some(advertise) = cluster
            .advertise
            .and_then(Advertise::address)
            .filter(|address| address.ip().is_unspecified() || address.port() == 0)
        {
            let message = format!("\"cluster.advertise\" = \"{advertise}\" is not an address that others can dial");
            self.refuse(Code::Cluster, "cluster.advertise", message, "");
        }
        for seed in &cluster.seeds {
            self.seed(seed);
        }
    }

    fn admin_ui(&mut self) {
        if !self.config.admin.ui {
            return;
        }
        if !self.config.admin.keys.iter().any(|key| key.role.includes(Role::Read)) {
            let message = "\"admin.ui\" = true needs a key: the client port is open to all clients";
            self.refuse(Code::Conflict, "admin.ui", message, "write an [[admin.keys]]");
        }
        if self.config.namespaces.iter().any(|namespace| namespace.name == ADMIN_UI_NAMESPACE) {
            let message = format!("\"admin.ui\" = true takes the namespace {}", quote(ADMIN_UI_NAMESPACE));
            self.refuse(Code::Conflict, "admin.ui", message, "give your own [[namespace]] another name");
        }
    }

    fn api_keys(&mut self) {
        for (number, key) in self.config.admin.keys.iter().enumerate() {
            let path = self.nearest(&format!("admin.keys[{number}]"), "key_file");
            match read_api_key(&key.key_file) {
                Ok(_) => self.warn_if_world_readable(&path, &key.key_file),
                Err(reason) => self.refuse(Code::Key, &path, format!("\"{path}\": {reason}"), MAKE_A_KEY),
            }
        }
    }

    /// Checks the content and the permissions of a key file.
    fn key_file(&mut self, path: &str, file: &Path) {
        if let Err(reason) = read_key_file(file) {
            self.refuse(Code::Cluster, path, format!("\"{path}\": {reason}"), MAKE_A_KEY);
        } else {
            self.warn_if_world_readable(path, file);
        }
    }

    fn warn_if_world_readable(&mut self, path: &str, file: &Path) {
        if is_world_readable(file) {
            let message = format!("\"{path}\": every user of this machine can read {}", file.display());
            self.refuse(Code::Readable, path, message, "chmod o-rwx");
        }
    }

    fn seed(&mut self, seed: &str) {
        let parts = seed.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains(char::is_whitespace));
        let Some((host, _)) = parts.filter(|(_, port)| port.parse::<u16>().is_ok_and(|port| port != 0)) else {
            let message = format!("\"cluster.seeds\" needs HOST:PORT, found {}", quote(seed));
            return self.refuse(Code::Value, "cluster.seeds", message, "for example \"starling-0.starling:3002\"");
        };
        let host: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
        if self.config.cluster.mesh_listen.ip().is_loopback() && host.is_some_and(|ip| !ip.is_loopback()) {
            let message = format!("seed {} cannot be reached from a loopback \"cluster.mesh_listen\"", quote(seed));
            self.refuse(Code::Cluster, "cluster.seeds", message, "set cluster.mesh_listen to an address of this host");
        }
    }
}
