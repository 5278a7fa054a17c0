//! `[workers]`: application processes that own the client connections.
//!
//! Programs outside this crate match on [`Role`], so a new variant would break them. The keys with the role `worker`
//! are therefore stored here instead of in [`Config`](super::Config).

use std::{path::PathBuf, time::Duration};

use super::{ApiKey, NodeConfig, Role, Size, pattern::Pattern, route_by::RouteBy, value::choice};

/// `[workers]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Workers {
    /// Every client connection belongs to a worker.
    pub(crate) enabled: bool,
    /// The patterns of the rooms whose broadcasts have one order and a history.
    pub(crate) history: Vec<String>,
    /// How long a worker may be silent before its link ends.
    pub(crate) timeout: Duration,
    /// How long a node holds a connection that has no worker.
    pub(crate) resume_timeout: Duration,
    /// The longest time for which a worker's disconnected session can be recovered.
    pub(crate) recovery_window: Duration,
    /// How long a user has had no socket when the workers get `offline`.
    pub(crate) offline_after: Duration,
    /// Connections with the same key share a worker.
    pub(crate) route_by: Option<RouteBy>,
    /// The client port forwards other requests to the workers' HTTP ports.
    pub(crate) serve_http: bool,
    /// The most output that may wait for a client.
    pub(crate) client_buffer: Size,
    /// The most new clients that this node passes to the workers in a second; 0 is no limit.
    pub(crate) connect_rate: usize,
    /// How the processes of `starling start` reach the other nodes.
    pub(crate) links: Links,
    /// The files of the `[[admin.keys]]` with the role `worker`, each with the number of its row.
    keys: Vec<(usize, PathBuf)>,
}

impl Default for Workers {
    fn default() -> Workers {
        Workers {
            enabled: false,
            history: Vec::new(),
            timeout: Duration::from_secs(30),
            resume_timeout: Duration::from_secs(30),
            recovery_window: Duration::from_secs(600),
            offline_after: Duration::from_secs(10),
            route_by: None,
            serve_http: false,
            client_buffer: Size(128 << 20),
            connect_rate: 0,
            links: Links::Auto,
            keys: Vec::new(),
        }
    }
}

impl Workers {
    /// Whether `workers.history` matches a room.
    pub(crate) fn has_history(&self, room: &str) -> bool {
        !room.is_empty() && self.history.iter().any(|pattern| Pattern::new(pattern).matches_shape(room))
    }

    /// The recovery window of a worker that requests `millis`.
    pub(crate) fn recovery_window_for(&self, millis: u64) -> Duration {
        self.recovery_window.min(Duration::from_millis(millis))
    }

    /// These settings with the values of `found` that can change while a node runs.
    pub(super) fn merge_reloadable(&self, found: &Workers) -> Workers {
        Workers {
            enabled: self.enabled,
            history: self.history.clone(),
            recovery_window: self.recovery_window,
            route_by: self.route_by.clone(),
            serve_http: self.serve_http,
            links: self.links,
            ..found.clone()
        }
    }
}

choice! {
    /// `workers.links`
    pub(crate) Links {
        /// QUIC, unless `workers.route_by` is set. Links then carry clients, which a fallback to TCP would disconnect.
        Auto = "auto",
        /// The node carries the links over the mesh, and a process dials TCP only where that fails.
        Quic = "quic",
        /// Each process connects to every node.
        Tcp = "tcp"
    }
}

impl NodeConfig {
    /// Whether the node carries the links of its own processes over QUIC, and accepts such links.
    pub(crate) fn carries_links(&self) -> bool {
        let is_chosen = match self.workers.links {
            Links::Auto => self.is_start() && self.workers.route_by.is_none(),
            Links::Quic => true,
            Links::Tcp => false,
        };
        is_chosen && self.workers.enabled
    }
}

/// One `[[admin.keys]]` as it is written.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyRow {
    pub(crate) role: KeyRole,
    pub(crate) key_file: PathBuf,
}

impl KeyRow {
    /// All rows of `[[admin.keys]]`, in the order of the file.
    pub(crate) fn of(config: &NodeConfig) -> Vec<KeyRow> {
        let mut rows: Vec<KeyRow> = config.admin.keys.iter().map(KeyRow::from).collect();
        for (number, key_file) in &config.workers.keys {
            rows.insert((*number).min(rows.len()), KeyRow { role: KeyRole::Worker, key_file: key_file.clone() });
        }
        rows
    }

    /// Divides the rows between `[admin]` and `[workers]`.
    pub(super) fn store(rows: Vec<KeyRow>, config: &mut NodeConfig) {
        config.admin.keys.clear();
        config.workers.keys.clear();
        for (number, KeyRow { role, key_file }) in rows.into_iter().enumerate() {
            match role.api_role() {
                Some(role) => config.admin.keys.push(ApiKey { role, key_file }),
                None => config.workers.keys.push((number, key_file)),
            }
        }
    }
}

impl Default for KeyRow {
    fn default() -> KeyRow {
        KeyRow::from(&ApiKey::default())
    }
}

impl From<&ApiKey> for KeyRow {
    fn from(key: &ApiKey) -> KeyRow {
        let role = match key.role {
            Role::Read => KeyRole::Read,
            Role::Publish => KeyRole::Publish,
            Role::Admin => KeyRole::Admin,
        };
        KeyRow { role, key_file: key.key_file.clone() }
    }
}

choice! {
    /// The role of a key: one of the HTTP API, or that of a worker.
    pub(crate) KeyRole {
        /// [`Role::Read`]
        Read = "read",
        /// [`Role::Publish`]
        Publish = "publish",
        /// [`Role::Admin`], which may also open a worker link.
        Admin = "admin",
        /// May open a worker link, and nothing else.
        Worker = "worker"
    }
}

impl KeyRole {
    pub(crate) fn api_role(self) -> Option<Role> {
        match self {
            KeyRole::Read => Some(Role::Read),
            KeyRole::Publish => Some(Role::Publish),
            KeyRole::Admin => Some(Role::Admin),
            KeyRole::Worker => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    fn loaded(text: &str) -> Result<NodeConfig, String> {
        NodeConfig::load(&Sources::of_text(Some(text)), "")
            .map_err(|problems| problems.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn worker_mode_needs_no_namespace_and_no_authentication() {
        let text = "server.listen = '0.0.0.0:3000'\nworkers = { enabled = true, history = ['chat:*'] }";
        let workers = loaded(text).unwrap().workers;
        assert!(workers.enabled && workers.has_history("chat:1") && !workers.has_history("news"));
    }

    #[test]
    fn settings_without_an_effect_are_refused() {
        for (text, problem) in [
            ("workers.route_by = 'namespace'", "\"workers.route_by\" has no effect"),
            ("workers = { enabled = true, route_by = 'query:' }", "needs \"query:NAME\""),
            ("workers.serve_http = true", "\"workers.serve_http\" has no effect"),
            ("workers = { enabled = true, serve_http = true }\nserver.upstream = 'http://a'", "cannot both"),
            ("workers.history = ['a']", "\"workers.history\" has no effect"),
            ("replay.events = ['a']", "\"replay.events\" has no effect"),
            ("workers.enabled = true\nauth.anonymous = false", "\"auth.anonymous\" has no effect"),
            ("workers = { enabled = true, timeout = '1s' }", "\"workers.timeout\""),
        ] {
            let problems = loaded(text).unwrap_err();
            assert!(problems.contains(problem), "{problems}");
        }
    }

    #[test]
    fn a_worker_key_is_no_api_key_but_is_shown_in_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        std::fs::write(&key, "0123456789abcdefghijklmnopqrstuvwxyz").unwrap();
        let rows = ["worker", "read"].map(|role| format!("[[admin.keys]]\nrole = '{role}'\nkey_file = {key:?}\n"));
        let first = loaded(&format!("workers.enabled = true\n{}", rows.concat())).unwrap();
        assert_eq!(first.admin.keys, [ApiKey { role: Role::Read, key_file: key }]);
        assert_eq!(loaded(&first.show(false)).unwrap().workers, first.workers);
    }
}
