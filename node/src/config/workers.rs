//! `[workers]`: application processes that own the client connections.

use std::time::Duration;

use super::{
    NodeConfig, Size,
    pattern::Pattern,
    route_by::{RouteBy, RouteRules},
    value::choice,
};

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
    /// Connections with the same key share a worker. Lingering requires that this is set, if only to an empty list.
    pub(crate) route_by: Option<RouteRules>,
    /// The client port forwards other requests to the workers' HTTP ports.
    pub(crate) serve_http: bool,
    /// The most output that may wait for a client.
    pub(crate) client_buffer: Size,
    /// The most new clients that this node passes to the workers in a second; 0 is no limit.
    pub(crate) connect_rate: usize,
    /// How the processes of `starling start` reach the other nodes.
    pub(crate) links: Links,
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
        }
    }
}

impl Workers {
    /// The rules of `workers.route_by`.
    pub(crate) fn route_rules(&self) -> &[RouteBy] {
        self.route_by.as_ref().map_or(&[], RouteRules::all)
    }

    /// Whether connections can have routing keys.
    pub(crate) fn has_keys(&self) -> bool {
        !self.route_rules().is_empty()
    }

    /// Whether a connection can get a routing key after its handshake, and so may have to move to that key's worker.
    pub(crate) fn has_late_keys(&self) -> bool {
        self.route_rules().iter().any(RouteBy::reads_messages)
    }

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
        /// Workers reach other nodes as with `Quic` under `starling start`, and otherwise as with `Tcp`.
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
            Links::Auto => self.has_application(),
            Links::Quic => true,
            Links::Tcp => false,
        };
        is_chosen && self.workers.enabled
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
    fn route_by_is_unset_empty_or_has_rules() {
        for (value, is_set, has_keys) in [
            ("''", false, false),
            ("[]", true, false),
            ("'[]'", true, false),
            ("'query:game'", true, true),
            ("['query:game']", true, true),
            ("'event:join[0], emit:made[0].id'", true, true),
            ("'[event:join[0], emit:made[0].id]'", true, true),
        ] {
            let workers = loaded(&format!("workers = {{ enabled = true, route_by = {value} }}")).unwrap().workers;
            assert_eq!((workers.route_by.is_some(), workers.has_keys()), (is_set, has_keys), "{value}");
        }
    }

    #[test]
    fn settings_without_an_effect_are_refused() {
        for (text, problem) in [
            ("workers.route_by = 'namespace'", "\"workers.route_by\" has no effect"),
            ("workers = { enabled = true, route_by = 'query:' }", "needs \"query:NAME\""),
            ("workers = { enabled = true, route_by = ',' }", "needs a rule"),
            ("workers = { enabled = true, route_by = [''] }", "needs \"query:NAME\""),
            ("workers = { enabled = true, route_by = ['query:a', 'namespace'] }", "its single rule"),
            ("workers = { enabled = true, route_by = 'query:a, namespace' }", "its single rule"),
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
    fn a_worker_key_does_not_open_the_admin_ui() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        std::fs::write(&key, "0123456789abcdefghijklmnopqrstuvwxyz").unwrap();
        let with = |role| {
            loaded(&format!(
                "workers.enabled = true\nadmin = {{ ui = true, keys = [{{ role = '{role}', key_file = {key:?} }}] }}"
            ))
        };
        assert!(with("read").is_ok());
        assert!(with("worker").unwrap_err().contains("needs a key"));
    }
}
