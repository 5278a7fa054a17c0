//! The node's Prometheus metrics.
//!
//! [`Metrics`] lists them all. `label` defines the label values, `by` keeps one series per value, `histogram` defines
//! the buckets, and `process` reads what the kernel reports.
//!
//! Invariants:
//! - The metrics are built once, before any thread starts. Handles are shared by `Arc` and updated without a lock.
//! - Every series exists from the start, so that rates are correct from the first event.
//! - Label values are fixed sets. A room, user, session or address is never a label value.
//! - Units are seconds and bytes. A name is `starling_` plus the field name, and counters end in `_total`.
//!   `process_*` metrics follow the Prometheus conventions.

mod by;
mod histogram;
mod label;
pub(crate) mod process;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

pub use by::{By, ByThread, ByTwo, Highest};
pub use label::{
    ApiResult, BridgeDrop, CloseReason, Direction, DropReason, ForwardKind, ForwardResult, HandshakeError, Hook,
    HookResult, Label, Lane, LinkState, MemberEvent, MemberState, MeshRefusal, PacketType, Path, Purpose, Queue,
    RecoveryResult, RejectReason, ReloadResult, Replay, Sent, SlotRole, Source, TokenResult, Transport, UpgradeResult,
    Webhook, WebhookResult,
};

pub use histogram::{BOUNDS_MS, Counts, Sizes, Times};

/// A gauge of seconds.
pub type SecondsGauge = Gauge<f64, AtomicU64>;

/// How the numbers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Prometheus text, version 0.0.4.
    Prometheus,
    /// OpenMetrics text, version 1.0.0.
    OpenMetrics,
}

impl Format {
    /// The `Content-Type` of this format.
    pub fn content_type(self) -> &'static str {
        match self {
            Format::Prometheus => prometheus_text::CONTENT_TYPE,
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

macro_rules! metrics {
    ($($field:ident: $kind:ty = $help:literal;)*) => {
        /// The handles. Gauges are set or moved by their owner; counters only rise.
        pub struct Metrics {
            registry: Registry,
            $(#[doc = $help] pub $field: $kind,)*
            /// How late each thread's loop ran its last tick, in seconds.
            pub event_loop_lag_seconds: ByThread<SecondsGauge>,
            /// How much of the time since the last look each thread worked, from 0 to 1.
            pub runtime_busy_ratio: ByThread<Gauge<f64, AtomicU64>>,
            /// How long the oldest message waits for its second copy, in seconds.
            pub history_replication_lag_seconds: Highest,
        }

        impl Metrics {
            /// Builds all series; `threads` names the threads that report their lag.
            pub fn new(threads: &[String]) -> Metrics {
                let mut registry = Registry::default();
                registry.register_collector(Box::new(process::Process));
                let starling = registry.sub_registry_with_prefix("starling");
                let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
                starling.register("build", "Version of this program", build);
                $(
                    let $field: $kind = Default::default();
                    starling.register(stringify!($field), $help, $field.clone());
                )*
                let event_loop_lag_seconds = ByThread::new(threads);
                let help = "How late each thread ran its last tick";
                starling.register("event_loop_lag_seconds", help, event_loop_lag_seconds.clone());
                let runtime_busy_ratio = ByThread::new(threads);
                let help = "How much of the time since the last scrape each thread worked, from 0 to 1";
                starling.register("runtime_busy_ratio", help, runtime_busy_ratio.clone());
                let history_replication_lag_seconds = Highest::new(threads.len());
                let help = "How long the oldest message has waited for its second copy";
                starling.register("history_replication_lag_seconds", help, history_replication_lag_seconds.clone());
                Metrics {
                    registry,
                    $($field,)*
                    event_loop_lag_seconds,
                    runtime_busy_ratio,
                    history_replication_lag_seconds,
                }
            }
        }
    };
}

metrics! {
    connections: By<Transport, Gauge> = "Open connections";
    connections_opened: By<Transport, Counter> = "Connections opened, by their first transport";
    connections_limit: Gauge = "As many connections may be open";
    ping_seconds: Times = "From a ping to its answer, over WebSockets";
    old_connections: Gauge = "Open connections of clients of Socket.IO 1 and 2";
    connections_closed: By<CloseReason, Counter> = "Connections closed";
    handshake_errors: By<HandshakeError, Counter> = "Requests refused at the handshake, by Engine.IO code";
    handshake_duration_seconds: Times = "From the first request of a connection to the word that its client is in a namespace";
    config_reloads: By<ReloadResult, Counter> = "Times the configuration was read again, taken over or not";
    config_last_reload_successful: Gauge = "1 if the configuration in force is what was read last";
    config_last_reload_timestamp_seconds: Gauge = "When the configuration was last read, Unix time";
    tls_reloads: By<ReloadResult, Counter> = "Changed certificates, taken over or not";
    tls_certificate_expiry_seconds: Gauge = "End of the certificate of the client port, Unix time; 0 without TLS";
    upgrades: By<UpgradeResult, Counter> = "Upgrades from polling to WebSocket";
    forwarded_requests: ByTwo<ForwardKind, ForwardResult, Counter> = "Requests for sessions of other nodes, by what became of them";
    forwarded_upgrades: Gauge = "Open WebSockets here whose session is on another node";
    forwarded_bytes: By<Direction, Counter> = "Bytes of requests and WebSockets carried between nodes";
    sockets: Gauge = "Sockets: one per connection and namespace";
    packets_received: By<PacketType, Counter> = "Socket.IO packets received";
    packets_sent: By<Sent, Counter> = "Socket.IO packets sent";
    bytes_received: Counter = "Bytes received from clients";
    bytes_sent: Counter = "Bytes sent to clients";
    events_published: By<Source, Counter> = "Events published";
    deliveries: Counter = "Events handed to clients, one per recipient";
    publish_seconds: Times = "From a publish here to its answer, the slowest of each turn";
    delivery_seconds: By<Path, Times> = "From the stamp of an event to the write to members here, the slowest of each turn";
    fanout_writes: Counter = "Write calls made to deliver events";
    lagging_members: Gauge = "Members whose connection takes less than it is given";
    send_queue_bytes: Sizes = "Bytes that wait for each client that lags, looked at every second";
    slow_consumers_closed: Counter = "Connections closed because they lagged too far";
    rejected: By<RejectReason, Counter> = "Requests, connections and events refused by a limit or a rule";
    tokens: By<TokenResult, Counter> = "Tokens that clients showed, by what became of them";
    token_key_reloads: By<ReloadResult, Counter> = "Changed keys of tokens, taken over or not";
    recoveries: By<RecoveryResult, Counter> = "Clients that came back with the id of a session, by what became of them";
    recoverable_sockets: Gauge = "Sockets here whose clients can come back to them";
    panics: Counter = "Panics of the embedding program's handler; each closed a connection";
    dropped: By<DropReason, Counter> = "Events given up on the way";
    backend_calls: ByTwo<Hook, HookResult, Counter> = "Questions to the application behind the gateway, by what came of them";
    backend_call_seconds: By<Hook, Times> = "How long they took, those that were asked";
    backend_secret_reloads: By<ReloadResult, Counter> = "Changed secrets of the backend, taken over or not";
    backend_breaker: Gauge = "Whether the backend is asked: 0 yes, 1 one question is out to see, 2 not for a while";
    webhook_events: By<WebhookResult, Counter> = "Events that the application is told of, by what became of them";
    webhook_waiting_bytes: Gauge = "Bytes of them that are not delivered";
    held_bytes: Gauge = "Bytes of events that wait until an earlier one of their socket is answered for";
    rooms: Gauge = "Rooms with a member on this node";
    room_memberships: Gauge = "Memberships of sockets in rooms";
    namespaces: Gauge = "Namespaces that somebody is in, each counted by one node of the cluster";
    mailbox_bytes: By<Queue, Gauge> = "Bytes that wait between threads";
    slots_owned: Gauge = "Slots this node owns";
    slots_open: By<SlotRole, Gauge> = "Slots in use that this node has a part in";
    handover_freeze_seconds: Times = "How long nothing was shown in a slot that this node handed over";
    slots_single_copy: Gauge = "Slots in use and owned here that the loss of this node would damage";
    api_requests: By<ApiResult, Counter> = "Calls of the HTTP API, by what became of them";
    api_key_reloads: By<ReloadResult, Counter> = "Changed keys of the HTTP API, taken over or not";
    cluster_members: By<MemberState, Gauge> = "Members of the cluster as this node sees them";
    cluster_changes: Counter = "Times the members changed as this node sees them";
    member_changes: By<MemberEvent, Counter> = "What happened to other members, as this node sees them";
    gossip_probe_failures: Counter = "Members that did not answer when they were asked whether they live, neither this node nor others";
    convergence_seconds: SecondsGauge = "From the last change of the members until every slot here had its second copy";
    cluster_key_reloads: By<ReloadResult, Counter> = "Changed cluster keys, taken over or not";
    mesh_refused: By<MeshRefusal, Counter> = "What was refused of peers and of strangers on the mesh port";
    mesh_reconnects: Counter = "Links that ended, for whatever reason";
    mesh_skipped: Counter = "Frames of a later version that may be skipped, and were";
    mesh_links: By<LinkState, Gauge> = "Links to other nodes";
    mesh_frames: By<Direction, Counter> = "Frames over links";
    mesh_room_frames: By<Purpose, Counter> = "Frames of rooms from other nodes";
    mesh_bytes: By<Direction, Counter> = "Bytes over links";
    mesh_queue_bytes: By<Lane, Gauge> = "Bytes that wait in the lanes of all links";
    mesh_lane_frames: By<Lane, Counter> = "Frames sent in a lane of any link";
    mesh_lane_bytes: By<Lane, Counter> = "Bytes sent in a lane of any link";
    mesh_lane_refused: By<Lane, Counter> = "Frames a lane did not take because it was full";
    mesh_waiting_slots: Gauge = "Slots whose messages wait for room in a lane";
    mesh_rtt_seconds: SecondsGauge = "Largest smoothed round trip of all links";
    mesh_udp_receive_buffer_bytes: Gauge = "What the kernel keeps of datagrams that were not read yet";
    mesh_udp_drops: Counter = "Datagrams that the kernel threw away because that was full";
    interest_rooms: Gauge = "Rooms this node asked other owners for";
    history_appends: Counter = "Messages appended to history";
    history_reads: Counter = "Reads of history";
    history_replays: By<Replay, Counter> = "What clients were given that joined a room and asked for its past";
    history_append_duration_seconds: Times = "How long it took to make appended messages durable, those of one commit together";
    history_bytes: Gauge = "Bytes of history that is kept, with its index";
    store_open: Gauge = "1 while the store takes writes";
    store_open_seconds: SecondsGauge = "How long the last open of the store took, verification included";
    store_disk_bytes: Gauge = "Bytes the files of the store take";
    store_limit_bytes: Gauge = "Bytes they may take";
    store_free_bytes: Gauge = "Bytes that are free on their volume; 0 for a store in memory";
    store_errors: Counter = "Store operations that failed";
    store_stalls: Counter = "Times a read, write or sync of the store blocked for more than three seconds";
    store_reopens: Counter = "Times the store was opened again after an error";
    store_quarantines: Counter = "Stores that were damaged and moved aside";
    store_damaged_sections: Counter = "Stored messages that a read left out because their checksum was wrong";
    store_queue_bytes: Gauge = "Bytes that wait for the store";
    memory_limit_bytes: Gauge = "Memory this process may use before it takes less; 0 without a limit";
    memory_pressure: Gauge = "What is given up because memory is short: 0 nothing, 1 newcomers, 2 polling sessions, 3 laggards, 4 volatile messages, 5 messages";
    bridge_up: Gauge = "1 while the bridge is connected to Redis; 0 without a bridge";
    bridge_leads: Gauge = "1 while this node is the one that takes what comes from Redis";
    bridge_messages: By<Direction, Counter> = "Messages taken from Redis and told there";
    bridge_dropped: By<BridgeDrop, Counter> = "Messages between Redis and this cluster that were given up";
    bridge_queue_bytes: Gauge = "Bytes that wait for Redis";
    draining: Gauge = "1 while this node gives up its connections";
    drain_remaining_connections: Gauge = "Connections that a node which gives them up still has";
    rebalance_told: Counter = "Connections told to leave because this node had more than its share";
    rebalancing: Gauge = "1 while this node moves connections to others";
}

impl Metrics {
    /// All numbers as text.
    pub fn render(&self, format: Format) -> String {
        let mut out = String::new();
        let written = match format {
            Format::Prometheus => prometheus_text::encode(&mut out, &self.registry),
            Format::OpenMetrics => text::encode(&mut out, &self.registry),
        };
        // Writing to a string cannot fail; a collector that did would cut the text, and scrapers notice a missing end.
        debug_assert!(written.is_ok(), "a collector failed");
        out
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
