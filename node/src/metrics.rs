//! The node's Prometheus metrics.
//!
//! [`Metrics`] lists them all. `label` defines the label values, `by` keeps one series per value, `histogram` defines
//! the buckets, and `process` reads what the kernel and the allocator report. `events` has the metrics by event name,
//! and `recent` keeps earlier values.
//!
//! Invariants:
//! - The metrics are built once, before any thread starts. Handles are shared by `Arc` and updated without a lock.
//! - Except for event names and workers, label values are fixed sets, and every series exists from the start, so that
//!   rates are correct from the first event.
//! - A room, user, session or address is never a label value.
//! - Units are seconds and bytes. A name is `starling_` plus the field name, and counters end in `_total`.
//!   `process_*` metrics follow the Prometheus conventions.

mod by;
pub(crate) mod events;
mod histogram;
mod label;
mod process;
pub(crate) mod recent;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

pub(crate) use by::{By, ByThread, ByTwo, Highest};
pub(crate) use histogram::{BOUNDS_MS, Counts, Durations, Sizes, Times};
pub(crate) use label::{
    ApiResult, BridgeDrop, CauseClass, CloseReason, Credential, Direction, DropReason, Evicted, ForwardKind,
    ForwardResult, HandshakeError, Hook, HookResult, KeyMove, Label, Lane, LinkState, MemberEvent, MemberState,
    MeshRefusal, PacketType, Path, ProblemKind, Purpose, Queue, RecoveryResult, RejectReason, RelayCause, ReloadResult,
    Replay, ReplayResult, Sent, SlotRole, Source, StatusResult, TokenResult, Transport, UpgradeResult, UpstreamResult,
    Webhook, WebhookResult, WorkerDrop, WorkerGap, WorkerHandshake, WorkerLinkEnd, WorkerMove, WorkerTransport,
    WorkerWait,
};

/// A gauge of seconds.
pub(crate) type SecondsGauge = Gauge<f64, AtomicU64>;

/// Seconds by the id and the name of a worker.
type ByWorker = Family<[(&'static str, String); 2], Counter<f64, AtomicU64>>;

/// A gauge in seconds with three labels: a worker's id, its name, and the name of the event that slows it down.
type ByWorkerAndEvent = Family<[(&'static str, String); 3], Gauge<f64, AtomicU64>>;

/// The exposition format of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Prometheus text, version 0.0.4.
    Prometheus,
    /// OpenMetrics text, version 1.0.0.
    OpenMetrics,
}

impl Format {
    /// The `Content-Type` of this format.
    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Format::Prometheus => prometheus_text::CONTENT_TYPE,
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// Whether this system provides the value of a metric. If not, the metric is omitted instead of staying at 0.
fn is_measured(name: &str) -> bool {
    name != "mesh_udp_drops" || crate::platform::COUNTS_UDP_DROPS
}

macro_rules! metrics {
    ($($field:ident: $kind:ty = $help:literal;)*) => {
        /// Handles to all metrics. Each gauge is updated by the component that it measures; counters only increase.
        pub(crate) struct Metrics {
            registry: Registry,
            $(#[doc = $help] pub(crate) $field: $kind,)*
            /// How late each thread's loop ran its last tick, in seconds.
            pub(crate) event_loop_lag_seconds: ByThread<SecondsGauge>,
            /// The fraction of time that each thread was busy since the last scrape, from 0 to 1.
            pub(crate) runtime_busy_ratio: ByThread<Gauge<f64, AtomicU64>>,
            /// How long the oldest unreplicated message has waited for its replica, in seconds.
            pub(crate) history_replication_lag_seconds: Highest,
            pub(crate) events: Arc<events::EventNames>,
            pub(crate) recent: recent::Recent,
            /// The blocked time of all workers, including former ones. It is not exported.
            pub(crate) blocked_ms: Counter,
        }

        impl Metrics {
            /// Builds all series; `threads` names the threads that report their lag.
            pub(crate) fn new(threads: &[String]) -> Metrics {
                let mut registry = Registry::default();
                registry.register_collector(Box::new(process::Process));
                let events = Arc::<events::EventNames>::default();
                registry.register_collector(Box::new(events::Exporter(events.clone())));
                let starling = registry.sub_registry_with_prefix("starling");
                let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
                starling.register("build", "Version of this program", build);
                $(
                    let $field: $kind = Default::default();
                    if is_measured(stringify!($field)) {
                        starling.register(stringify!($field), $help, $field.clone());
                    }
                )*
                let event_loop_lag_seconds = ByThread::new(threads);
                let help = "How late each thread ran its last tick";
                starling.register("event_loop_lag_seconds", help, event_loop_lag_seconds.clone());
                let runtime_busy_ratio = ByThread::new(threads);
                let help = "Fraction of time each thread was busy since the last scrape, from 0 to 1";
                starling.register("runtime_busy_ratio", help, runtime_busy_ratio.clone());
                let history_replication_lag_seconds = Highest::new(threads.len());
                let help = "How long the oldest unreplicated message has waited for its replica";
                starling.register("history_replication_lag_seconds", help, history_replication_lag_seconds.clone());
                Metrics {
                    registry,
                    events,
                    recent: recent::Recent::default(),
                    blocked_ms: Counter::default(),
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
    connections_limit: Gauge = "Maximum number of open connections";
    ping_seconds: Times = "Time from a ping to its pong, over WebSockets";
    old_connections: Gauge = "Open connections of Socket.IO 1 and 2 clients";
    connections_closed: By<CloseReason, Counter> = "Connections closed";
    disconnects: By<CauseClass, Counter> = "Connections closed, by the cause in the trace";
    worker_crashes: Counter = "Workers that crashed, hung or became unreachable";
    handshake_errors: By<HandshakeError, Counter> = "Requests refused at the handshake, by Engine.IO code";
    handshake_duration_seconds: Times = "Time from a connection's first request until its client is connected to a namespace";
    config_reloads: By<ReloadResult, Counter> = "Configuration reloads, by result";
    config_last_reload_successful: Gauge = "1 if the last configuration reload succeeded";
    config_last_reload_timestamp_seconds: Gauge = "When the configuration was last read, Unix time";
    tls_reloads: By<ReloadResult, Counter> = "TLS certificate reloads, by result";
    tls_certificate_expiry_seconds: Gauge = "Earliest expiry of the node's certificates, Unix time; 0 without TLS";
    upgrades: By<UpgradeResult, Counter> = "Upgrades from polling to WebSocket";
    trace_record_bytes: Gauge = "Memory in the record of starling trace, which grows to a fixed size";
    upstream_requests: By<UpstreamResult, Counter> = "Requests for server.upstream, by result";
    upstream_open_requests: Gauge = "Requests to server.upstream whose response has not ended";
    upstream_websockets: Gauge = "Open WebSockets to server.upstream";
    forwarded_requests: ByTwo<ForwardKind, ForwardResult, Counter> = "Requests forwarded to the node that holds their session, by result";
    forwarded_upgrades: Gauge = "Open WebSockets here whose session is on another node";
    forwarded_bytes: By<Direction, Counter> = "Bytes of requests and WebSockets forwarded between nodes";
    sessions_moved: Counter = "Sessions that moved to this node, because it received their WebSocket";
    upgrades_relayed: By<RelayCause, Counter> = "WebSockets relayed to another node, by why their session did not move";
    relayed_websockets: By<RelayCause, Gauge> = "Open WebSockets that are relayed to another node, by why their session did not move";
    sockets: Gauge = "Sockets: one per connection and namespace";
    packets_received: By<PacketType, Counter> = "Socket.IO packets received";
    packets_sent: By<Sent, Counter> = "Socket.IO packets sent";
    bytes_received: Counter = "Bytes received from clients";
    bytes_sent: Counter = "Bytes sent to clients";
    uncompressed_bytes: By<Direction, Counter> = "Bytes of client messages before compression or after decompression";
    compressed_bytes: By<Direction, Counter> = "Bytes of client messages after compression or before decompression";
    compression_skipped_bytes: Counter = "Bytes sent uncompressed because an event loop turn had compressed its maximum";
    events_published: By<Source, Counter> = "Events published";
    event_acks_untimed: Counter = "Events whose ack was not timed because too many others were waiting for theirs";
    deliveries: Counter = "Events delivered to clients, one per recipient";
    publish_seconds: Times = "Time from a publish on this node to its ack; the slowest of each event loop turn";
    delivery_seconds: By<Path, Times> = "Time from ordering an event to writing it to local members; the slowest of each event loop turn";
    fanout_writes: Counter = "Write calls made to deliver events";
    lagging_members: Gauge = "Room members whose connection reads more slowly than events arrive";
    send_queue_bytes: Sizes = "Bytes queued for each lagging client, sampled every second";
    slow_consumers_closed: Counter = "Connections closed because they lagged too far";
    rejected: By<RejectReason, Counter> = "Requests, connections and events refused by a limit or a rule";
    tokens: By<TokenResult, Counter> = "Tokens presented by clients, by result";
    token_key_reloads: By<ReloadResult, Counter> = "Token key reloads, by result";
    recoveries: By<RecoveryResult, Counter> = "Session recovery attempts, by result";
    recovery_mismatches: By<Credential, Counter> = "Session recoveries refused as `other_user`, by the credential that differs";
    recoverable_sockets: Gauge = "Sockets on this node with connection state recovery enabled";
    panics: Counter = "Panics of the embedding program's handler; each closed a connection";
    dropped: By<DropReason, Counter> = "Events dropped before delivery, by reason";
    backend_calls: ByTwo<Hook, HookResult, Counter> = "Hook calls to the backend, by result";
    backend_call_seconds: By<Hook, Times> = "Duration of the hook calls that were sent to the backend";
    backend_secret_reloads: By<ReloadResult, Counter> = "Backend secret reloads, by result";
    backend_breaker: Gauge = "State of the backend circuit breaker: 0 closed, 1 half-open, 2 open";
    webhook_events: By<WebhookResult, Counter> = "Webhook events, by result";
    webhook_waiting_bytes: Gauge = "Bytes of webhook events that await delivery";
    workers: Gauge = "Workers linked to this node";
    worker_links: By<WorkerTransport, Gauge> = "Workers linked to this node, by how their links travel";
    // The next three metrics are rebuilt before each scrape, so that they list only the workers that are still linked.
    worker_blocked_seconds: ByWorker = "How long each linked worker's event loop has been blocked";
    worker_busy_seconds: ByWorker = "How long each linked worker's event loop has been busy";
    worker_wait_seconds: ByWorkerAndEvent = "How long a client's packet waits for each worker";
    worker_carried_links_broken: Counter = "Links of this node's own workers over QUIC that broke, stalled or overflowed";
    worker_carried_volatile_dropped: Counter = "Volatile events of this node's own workers that were dropped for a slow node";
    worker_links_ended: By<WorkerLinkEnd, Counter> = "Worker links that ended, by reason";
    worker_handshakes: By<WorkerHandshake, Counter> = "Client handshakes in worker mode, by result";
    worker_bytes: By<Direction, Counter> = "Bytes received from and sent to workers";
    worker_queue_bytes: Gauge = "Bytes that wait to be sent to workers";
    worker_dropped: By<WorkerDrop, Counter> = "Packets and connections dropped between clients and workers";
    worker_connections_held: Gauge = "Connections that wait for a worker to resume them";
    worker_moves: By<WorkerMove, Counter> = "Moves of connections between workers, by result";
    worker_status_events: By<StatusResult, Counter> = "The events online and offline, by result";
    workers_refusing: Gauge = "Workers that refuse every new client of this node";
    worker_handshakes_waiting: Gauge = "Client handshakes that wait for a worker, or for their turn";
    worker_handshakes_deferred: Counter = "Client handshakes that received 503 after their wait for `workers.connect_rate`";
    worker_trials_refused: Counter = "Connections that stayed with their worker because a new worker refused them in a trial";
    worker_handovers_forced: Counter = "Times a worker got a key of workers.route_by that another had not given up in time";
    worker_keys_split: Gauge = "Keys of workers.route_by that are open in more than one worker";
    worker_key_splits: Counter = "Times this node found a key of workers.route_by in more than one worker";
    worker_key_moves: By<KeyMove, Counter> = "Moves of connections to the worker of a key of workers.route_by, by result";
    worker_key_moves_delayed: Counter = "Such moves that waited, because their connection had just moved many times";
    worker_key_rooms_dropped: Counter = "Room memberships that ended with such a move";
    worker_key_collisions: Counter = "Times a worker made a key of workers.route_by that another had open";
    worker_keys_forgotten: Counter = "Idle keys of workers.route_by that workers forgot, because they had too many";
    worker_packets_unconfirmed: Counter = "Client packets sent to a worker that sent nothing more before its link ended";
    worker_queries_incomplete: Counter = "Queries of workers that resolved without a silent node or worker";
    worker_journal_bytes: Gauge = "Bytes of the workers' recent operations that are kept for connection state recovery";
    worker_order_skipped: By<WorkerWait, Counter> =
        "Messages of history rooms that a shard delivered without one of their two orders";
    worker_replays: By<ReplayResult, Counter> = "Joins of rooms that have a replay, by result";
    worker_values: By<ReplayResult, Counter> = "Joins of rooms that retain events, by result";
    worker_gap_closes: By<WorkerGap, Counter> = "Connections of workers that were closed because they may have missed events";
    worker_operations_resent: Counter = "Operations that reached this node only because a worker resent them on a new link";
    worker_cause_waits: Counter = "Times a link paused for operations of other senders that its own node had seen";
    worker_cause_timeouts: Counter = "Times this node stopped waiting for the late operations of an instance";
    worker_removals_settled: Counter = "Times this node closed the connections that late bulk operations would change, so that later events could go on";
    worker_causes_skipped: Counter = "Times a link went on without such operations, because their sender or a shard was late, or their link had ended";
    worker_order_cycles: Counter = "Times a shard found that the orders of two workers and their rooms contradict";
    held_bytes: Gauge = "Bytes of events held until an earlier event of the same socket has been handled";
    rooms: Gauge = "Rooms with a member on this node";
    room_memberships: Gauge = "Memberships of sockets in rooms";
    namespaces: Gauge = "Namespaces with at least one socket, each counted by one node of the cluster";
    mailbox_bytes: By<Queue, Gauge> = "Bytes queued between threads";
    slots_owned: Gauge = "Slots this node owns";
    slots_open: By<SlotRole, Gauge> = "Slots in use in which this node has a role";
    handover_freeze_seconds: Times = "How long delivery paused in a slot that this node handed over";
    slots_single_copy: Gauge = "Slots in use and owned here that would lose data if this node failed";
    slots_zone_unsafe: Gauge = "Slots in use and owned here that are not settled in three zones; 0 without a zone";
    api_requests: By<ApiResult, Counter> = "HTTP API requests, by result";
    api_key_reloads: By<ReloadResult, Counter> = "HTTP API key reloads, by result";
    problems: By<ProblemKind, Gauge> = "Problems that `starling status` lists, without those that a peer counts itself";
    cluster_members: By<MemberState, Gauge> = "Members of the cluster as this node sees them";
    cluster_nodes_expected: Gauge = "Nodes that cluster.expected_nodes or the seeds lead this node to expect";
    cluster_nodes_missing: Gauge = "Expected nodes that are absent, and seeds that do not resolve";
    cluster_wait_refusals: Counter = "Client connections refused while this node waited for its peers";
    cluster_changes: Counter = "Cluster membership changes seen by this node";
    member_changes: By<MemberEvent, Counter> = "State changes of other members seen by this node";
    gossip_probe_failures: Counter = "Liveness probes that a member answered neither directly nor through other nodes";
    convergence_seconds: SecondsGauge = "Time from the last membership change until every slot here had an in-sync replica";
    cluster_key_reloads: By<ReloadResult, Counter> = "Cluster key reloads, by result";
    mesh_refused: By<MeshRefusal, Counter> = "Refusals of peers and unknown senders on the mesh port, by reason";
    mesh_reconnects: Counter = "Links that ended, for whatever reason";
    mesh_skipped: Counter = "Optional frames of a newer protocol version that were skipped";
    mesh_links: By<LinkState, Gauge> = "Links to other nodes";
    mesh_frames: By<Direction, Counter> = "Frames over links";
    mesh_room_frames: By<Purpose, Counter> = "Room frames received from other nodes";
    mesh_bytes: By<Direction, Counter> = "Bytes over links";
    mesh_queue_bytes: By<Lane, Gauge> = "Bytes queued in the lanes of all links";
    mesh_lane_frames: By<Lane, Counter> = "Frames sent in a lane of any link";
    mesh_lane_bytes: By<Lane, Counter> = "Bytes sent in a lane of any link";
    mesh_lane_refused: By<Lane, Counter> = "Frames refused because their lane was full";
    mesh_waiting_slots: Gauge = "Slots whose messages wait for space in a lane";
    mesh_rtt_seconds: SecondsGauge = "Largest smoothed round trip of all links";
    mesh_udp_receive_buffer_bytes: Gauge = "Size of the kernel's receive buffer for the mesh socket";
    mesh_udp_drops: Counter = "Datagrams that the kernel dropped because the receive buffer was full";
    interest_rooms: Gauge = "Rooms that this node subscribes to at other owners";
    history_appends: Counter = "Messages appended to history";
    history_reads: Counter = "Reads of history";
    history_replays: By<Replay, Counter> = "Joins that requested a history replay, by result";
    history_append_duration_seconds: Times = "Time to make appended messages durable, per commit";
    history_bytes: Gauge = "Bytes of retained history, including its index";
    store_open: Gauge = "1 while the store accepts writes";
    store_open_seconds: SecondsGauge = "How long the last open of the store took, verification included";
    store_disk_bytes: Gauge = "Size of the store's files";
    store_limit_bytes: Gauge = "Maximum size of the store's files";
    store_free_bytes: Gauge = "Free bytes on the store's volume; 0 for a store in memory";
    store_errors: Counter = "Store operations that failed";
    store_stalls: Counter = "Times a read, write or sync of the store blocked for more than three seconds";
    store_reopens: Counter = "Times the store was opened again after an error";
    store_quarantines: Counter = "Stores that were damaged and moved aside";
    store_damaged_sections: Counter = "Times a read or the scrub met a stored message whose checksum was wrong";
    store_damaged_messages: Gauge = "Stored messages that are known to be damaged and are not repaired yet";
    store_repaired_messages: Counter = "Damaged messages that were replaced with a copy from another node";
    store_queue_bytes: Gauge = "Bytes queued for the store";
    log_lines_dropped: Counter = "Log lines dropped because standard error was slow or unwritable";
    http_connections_shed: Counter = "HTTP connections that were closed because memory or descriptors ran short";
    memory_limit_bytes: Gauge = "Memory limit for load shedding; 0 without a limit";
    memory_budget_bytes: Gauge = "Memory that the journal, history in memory and the backlogs of links may share";
    memory_evicted_bytes: By<Evicted, Counter> = "Bytes that were evicted from memory before they had expired";
    memory_pressure: Gauge = "Load shed under memory pressure: 0 none, 1 new connections, 2 polling sessions, 3 slow consumers, 4 \
         volatile messages, 5 all publishes";
    bridge_up: Gauge = "1 while the bridge is connected to Redis; 0 without a bridge";
    bridge_leads: Gauge = "1 while this node is the bridge leader, which imports messages from Redis";
    bridge_messages: By<Direction, Counter> = "Messages received from and published to Redis";
    bridge_dropped: By<BridgeDrop, Counter> = "Messages dropped between Redis and this cluster";
    bridge_unstored: Counter = "Messages from Redis that were sent as volatile because they had too many rooms";
    bridge_queue_bytes: Gauge = "Bytes queued for Redis";
    draining: Gauge = "1 while this node is draining";
    drain_remaining_connections: Gauge = "Connections that remain on this draining node";
    rebalance_told: Counter = "Connections closed by rebalancing";
    rebalancing: Gauge = "1 while this node moves connections to others";
}

impl Metrics {
    /// Renders all metrics as text.
    pub(crate) fn render(&self, format: Format) -> String {
        let mut out = String::new();
        let written = match format {
            Format::Prometheus => prometheus_text::encode(&mut out, &self.registry),
            Format::OpenMetrics => text::encode(&mut out, &self.registry),
        };
        // Writing to a string cannot fail. A failing collector would truncate the text, which scrapers detect.
        debug_assert!(written.is_ok(), "a collector failed");
        out
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
