//! Session settings, and the open packet that announces them to the client.
//!
//! Invariant: the open packet has exactly the five keys of the specification; conformance suites check the set.

use std::time::Duration;

use crate::{Sid, engine::Packet};

/// Settings shared by all sessions of a server.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// The time from a pong to the next ping.
    pub ping_interval: Duration,
    /// How long the client may take to answer a ping.
    pub ping_timeout: Duration,
    /// How long a client may take to complete the upgrade after opening the WebSocket.
    pub upgrade_timeout: Duration,
    /// The largest polling body in bytes. The I/O code applies the same limit to WebSocket messages.
    pub max_payload: usize,
    /// The maximum number of packets in one polling body from a client.
    pub packets_per_payload: usize,
    /// Whether polling clients are offered the WebSocket.
    pub websocket_upgrade: bool,
    /// How long a polling session closed by the server waits for the client to fetch its remaining packets.
    pub polling_close_wait: Duration,
}

/// The transport that carries a session's packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// HTTP long-polling.
    Polling,
    /// One WebSocket.
    WebSocket,
}

pub(super) fn open_packet(config: &SessionConfig, transport: Transport, sid: &Sid) -> Packet {
    let upgrades = match transport {
        Transport::Polling if config.websocket_upgrade => r#"["websocket"]"#,
        Transport::Polling | Transport::WebSocket => "[]",
    };
    let (interval, timeout) = (config.ping_interval.as_millis(), config.ping_timeout.as_millis());
    let max_payload = config.max_payload;
    Packet::Open(
        format!(
            r#"{{"sid":"{sid}","upgrades":{upgrades},"pingInterval":{interval},"pingTimeout":{timeout},"maxPayload":{max_payload}}}"#
        )
        .into(),
    )
}
