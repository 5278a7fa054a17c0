//! What the configuration says at this moment, and what follows from it.
//!
//! Invariants: a value is made whole and never changes; who looks twice may see two of them, who holds one sees one. Shards
//! look once a turn (`gateway/turn`), all others whenever they need something.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use protocol::{engine::session::SessionConfig, socketio::DecoderLimits};

use crate::{config::Config, policy::Policy, state::client_limits};

/// Time a closing polling session waits for a poll to put its last packets in (`protocol.md` 6); less where a client that
/// does not poll is given up sooner.
const POLLING_CLOSE_WAIT_MAX: Duration = Duration::from_secs(30);

/// See the module.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    /// What a new Engine.IO session is told.
    pub(crate) session: Arc<SessionConfig>,
    /// What a message may be like.
    pub(crate) decoder: DecoderLimits,
    /// What a client may do.
    pub(crate) conduct: client_limits::Limits,
    /// Who may do what, and what rooms keep.
    pub(crate) policy: Policy,
}

/// The place where all find the settings in force.
pub(crate) type Live = Arc<ArcSwap<Settings>>;

impl Settings {
    /// What follows from a checked configuration.
    pub(crate) fn new(config: Config) -> Settings {
        Settings {
            session: Arc::new(session(&config)),
            decoder: decoder(&config),
            conduct: client_limits::Limits::new(&config),
            policy: Policy::new(&config),
            config,
        }
    }
}

fn session(config: &Config) -> SessionConfig {
    let socketio = &config.socketio;
    SessionConfig {
        ping_interval: socketio.ping_interval,
        ping_timeout: socketio.ping_timeout,
        upgrade_timeout: socketio.upgrade_timeout,
        max_payload: socketio.max_payload.bytes(),
        packets_per_payload: config.limits.packets_per_poll,
        websocket_upgrade: socketio.transports.websocket,
        polling_close_wait: POLLING_CLOSE_WAIT_MAX.min(socketio.ping_interval + socketio.ping_timeout),
    }
}

fn decoder(config: &Config) -> DecoderLimits {
    DecoderLimits {
        attachments: config.limits.attachments,
        bytes: config.socketio.max_payload.bytes(),
        name_bytes: config.limits.name_bytes,
        json_depth: config.limits.json_depth,
    }
}
