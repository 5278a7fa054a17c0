//! The current configuration and the values derived from it.
//!
//! Invariants: a `Settings` value is immutable, and a reload replaces it as a whole. Two loads may return different
//! values, so hold one for a consistent view. Shards load it once per turn, and other threads on each use.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use bytes::Bytes;
use protocol::{engine::session::SessionConfig, socketio::DecoderLimits};

use crate::{
    config::{Namespace, NodeConfig, Recovery, pattern::Pattern},
    formats::marked_pid,
    policy::{
        Policy,
        recovery::{RENEW_INTERVAL, WorkerRetention},
        replay::ReplayRooms,
    },
    state::client_limits,
};

/// How long a closing polling session waits for a poll that can carry its last packets. The heartbeat timeout applies
/// instead if it is shorter.
const POLLING_CLOSE_WAIT_MAX: Duration = Duration::from_secs(30);

/// The silence of a link begins with its last ping, which can precede a pause by some seconds.
const PAUSE_MARGIN: Duration = Duration::from_secs(5);

/// In worker mode, attachments may add this many times `socketio.max_payload` to a message, up to a fixed size.
const ATTACHED_PAYLOADS: usize = 32;
const ATTACHED_BYTES_MAX: usize = 32 << 20;

/// An immutable snapshot of the configuration and the values derived from it.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) config: NodeConfig,
    /// Parameters of new Engine.IO sessions.
    pub(crate) session: Arc<SessionConfig>,
    /// Limits for the messages that the node itself publishes.
    pub(crate) decoder: DecoderLimits,
    pub(crate) client_limits: client_limits::Limits,
    /// Authorization rules and history retention.
    pub(crate) policy: Policy,
    /// `store.sync_namespaces`
    pub(crate) sync_namespaces: Vec<Pattern>,
    /// `socketio.recovery_ignored_cookies`
    pub(crate) ignored_cookies: Vec<Pattern>,
}

/// A shared handle to the current settings.
pub(crate) type SharedSettings = Arc<ArcSwap<Settings>>;

impl Settings {
    pub(crate) fn new(config: NodeConfig) -> Settings {
        Settings {
            session: Arc::new(session(&config)),
            decoder: decoder(&config),
            client_limits: client_limits::Limits::new(&config),
            policy: policy(&config),
            sync_namespaces: config.store.sync_namespaces.iter().map(|name| Pattern::new(name)).collect(),
            ignored_cookies: config.socketio.recovery_ignored_cookies.iter().map(|name| Pattern::new(name)).collect(),
            config,
        }
    }

    /// Limits for decoding client messages. A stock server applies its size limit to each attachment separately.
    pub(crate) fn client_decoder(&self) -> DecoderLimits {
        if !self.config.workers.enabled {
            return self.decoder;
        }
        let bytes = self.decoder.bytes + (self.decoder.bytes * ATTACHED_PAYLOADS).min(ATTACHED_BYTES_MAX);
        DecoderLimits { bytes, json_depth: self.config.limits.json_depth, ..self.decoder }
    }

    /// The event that has to follow these frames, so that a client with a marked pid can still reconnect.
    pub(crate) fn offset_reset(&self, frames: &[u8]) -> Option<Bytes> {
        self.config.replay.is_on().then(|| marked_pid::offset_reset(frames, self.session.max_payload))?
    }

    /// The longest time that a node takes to notice an unreachable client.
    pub(crate) fn heartbeat(&self) -> Duration {
        self.session.ping_interval + self.session.ping_timeout
    }

    /// The least time for which the node and its own application wait for each other. On a stock server, clients outlast
    /// a pause of up to one heartbeat.
    pub(crate) fn own_pause(&self) -> Duration {
        if self.config.is_set_by_operator("workers.timeout") { Duration::ZERO } else { self.heartbeat() + PAUSE_MARGIN }
    }

    /// How long a worker may be silent. `is_own` if this node has started it.
    pub(crate) fn worker_timeout(&self, is_own: bool) -> Duration {
        self.config.workers.timeout.max(if is_own { self.own_pause() } else { Duration::ZERO })
    }

    /// How long messages are retained for the sessions of a worker that requests a recovery window of `millis`.
    pub(crate) fn worker_retention(&self, millis: u64) -> Duration {
        // A session's record can be one renewal old, and its client can have been unreachable for one heartbeat.
        self.config.workers.recovery_window_for(millis) + RENEW_INTERVAL + self.heartbeat()
    }

    /// The retention policy with which the store opens, before any worker has connected. It keeps messages for the
    /// longest recovery window that a worker may request, and keeps the history from the application's earlier runs.
    pub(crate) fn store_policy(&self) -> Policy {
        let retention = WorkerRetention::default();
        if self.config.workers.enabled {
            retention.raise(self.worker_retention(u64::MAX).max(self.config.earlier_ttl()));
        }
        let mut policy = policy(&self.config);
        policy.retain_for_workers(retention);
        policy
    }

    /// Whether a recovered socket can be known by an id that points to another shard or node.
    pub(crate) fn sockets_may_move(&self, namespace: &str) -> bool {
        self.config.workers.enabled || self.policy.recovery(namespace) != Recovery::Off
    }
}

fn policy(config: &NodeConfig) -> Policy {
    if config.workers.enabled {
        Policy::new(&with_any_namespace(config)).with_replay(ReplayRooms::new(config))
    } else {
        Policy::new(config)
    }
}

/// Adds the pattern under which the workers' namespaces exist, unless the configuration has it.
fn with_any_namespace(config: &NodeConfig) -> NodeConfig {
    // The limits on connections, and on the namespaces of each, already bound the names.
    let max_names = config.limits.connections.saturating_mul(config.limits.namespaces);
    let any = Namespace { name: "/*".to_owned(), max_names, ..Namespace::default() };
    let mut config = config.clone();
    if config.namespaces.iter().all(|namespace| namespace.name != any.name) {
        config.namespaces.push(any);
    }
    config
}

fn session(config: &NodeConfig) -> SessionConfig {
    let socketio = &config.socketio;
    SessionConfig {
        ping_interval: socketio.ping_interval,
        ping_timeout: socketio.ping_timeout,
        upgrade_timeout: socketio.upgrade_timeout,
        max_payload: socketio.max_payload.bytes(),
        packets_per_payload: config.limits.packets_per_poll,
        websocket_upgrade: socketio.transports.websocket
            && !config.launch.as_ref().is_some_and(|launch| launch.refuses_upgrades),
        polling_close_wait: POLLING_CLOSE_WAIT_MAX.min(socketio.ping_interval + socketio.ping_timeout),
    }
}

fn decoder(config: &NodeConfig) -> DecoderLimits {
    DecoderLimits {
        attachments: config.limits.attachments,
        bytes: config.socketio.max_payload.bytes(),
        name_bytes: config.limits.name_bytes,
        json_depth: config.limits.json_depth.min(DecoderLimits::NONE.json_depth),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Launch, Sources};

    #[test]
    fn the_store_allows_for_the_longest_recovery_window_before_a_worker_links() {
        let text = "workers = { enabled = true, recovery_window = '1h' }";
        let settings = Settings::new(NodeConfig::load(&Sources::of_text(Some(text)), "").unwrap());
        let longest = Duration::from_secs(3_600) + RENEW_INTERVAL + settings.heartbeat();
        assert_eq!(settings.store_policy().longest_ttl(), longest);
        assert_eq!(settings.policy.longest_ttl(), settings.config.store.history.ttl);
    }

    #[test]
    fn the_store_keeps_the_events_of_an_earlier_start_for_their_own_ttl() {
        let mut launch = Launch::default();
        launch.store.earlier_ttl = Duration::from_hours(48);
        let config = NodeConfig::load_for(Some(launch), &Sources::of_text(Some("workers.enabled = true")), "");
        assert_eq!(Settings::new(config.unwrap()).store_policy().longest_ttl(), Duration::from_hours(48));
    }
}
