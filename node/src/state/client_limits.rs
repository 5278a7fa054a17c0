//! The rate limits and the allowed pauses of a connection, derived from the configuration.

use std::time::Duration;

use crate::{config, runtime::rate::Rate};

/// The burst that a client may send without delay, as this many seconds' worth of its rate limit.
const BURST_SECONDS: u64 = 2;
/// A backlog that has received this many seconds' worth of messages without ever becoming empty is a flood.
pub(crate) const FLOOD_SECONDS: u64 = 30;
/// How long a backlog may exceed `limits.queue_bytes` without progress. It outlasts a lost packet or a switch of mobile
/// network cells.
const STALL_SECONDS: u64 = 5;
/// The time that a request body has before a minimum rate applies.
const BODY_GRACE: Duration = Duration::from_secs(5);

/// When a client whose backlog exceeds `limits.queue_bytes` counts as stalled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    /// The seconds in a row that may pass without progress.
    pub(crate) seconds: u64,
    /// Whether any read is progress. Otherwise the backlog has to shrink.
    pub(crate) reading_suffices: bool,
}

/// The configured limits of a connection. `None` is no limit.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) messages: Option<Rate>,
    pub(crate) bytes: Option<Rate>,
    pub(crate) joins: Option<Rate>,
    pub(crate) flood_messages: Option<u64>,
    pub(crate) connect_bytes: usize,
    pub(crate) assembly_timeout: Duration,
    pub(crate) body_timeout: Duration,
    pub(crate) body_grace: Duration,
    pub(crate) stall: Stall,
}

impl Limits {
    /// Derives the limits from the configuration. The bursts allow one message of the maximum size, and joining
    /// `limits.rooms_per_socket` rooms, without delay.
    pub(crate) fn new(config: &config::NodeConfig) -> Limits {
        let limits = &config.limits;
        let rate = |per_second: u64, least_burst: u64| {
            Rate::per_second(per_second, per_second.saturating_mul(BURST_SECONDS).max(least_burst))
        };
        let messages = limits.messages_per_second as u64;
        let may_pause = |key| config.workers.enabled && !config.is_set_by_operator(key);
        Limits {
            messages: rate(messages, 0),
            bytes: rate(limits.bytes_per_second.0, config.socketio.max_payload.0),
            joins: rate(limits.joins_per_second as u64, limits.rooms_per_socket as u64),
            flood_messages: (messages > 0).then(|| messages.saturating_mul(FLOOD_SECONDS)),
            connect_bytes: limits.connect_bytes.bytes(),
            assembly_timeout: limits.assembly_timeout,
            body_timeout: limits.body_timeout,
            body_grace: if may_pause("limits.body_timeout") { limits.body_timeout } else { BODY_GRACE },
            stall: Stall {
                seconds: if may_pause("limits.queue_bytes") {
                    limits.lag_timeout.as_secs().max(STALL_SECONDS)
                } else {
                    STALL_SECONDS
                },
                reading_suffices: config.workers.enabled,
            },
        }
    }

    /// Whether `limits.messages_per_second` is on. Without it no backlog counts as a flood, so a node that cannot keep
    /// up refuses events instead of delaying them.
    pub(crate) fn paces_messages(&self) -> bool {
        self.messages.is_some()
    }

    pub(crate) fn has_rates(&self) -> bool {
        self.messages.is_some() || self.bytes.is_some() || self.joins.is_some()
    }
}
