//! `[limits]`: resource limits per client and per node.
//!
//! Invariants: every limit that can be disabled is disabled by 0. The defaults suit a public deployment; development
//! mode lifts those that would get in the way of experiments.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Origin, Size, SocketIo};

/// The highest value that the timeouts of `[limits]` accept.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

/// `[limits]`: resource limits per client and per node.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// Maximum open connections on this node.
    pub connections: usize,
    /// Maximum sessions per client address (IPv6: per /64), and as many sockets beyond those that its sessions need; 0
    /// is no limit.
    pub per_ip: usize,
    /// New sessions per second per client address, with a burst of five seconds' worth; 0 is no limit.
    pub per_ip_rate: usize,
    /// Failed authentications (`Handler::admit`) per minute from one address before it is blocked for a minute; 0 is no
    /// limit.
    pub failed_auth_per_minute: usize,
    /// Messages per second per connection, with a burst of two seconds' worth. Further messages are delayed; 0 is no
    /// limit.
    pub messages_per_second: usize,
    /// Message bytes per second per connection; 0 is no limit.
    pub bytes_per_second: Size,
    /// Room joins per second per connection, after a burst of `rooms_per_socket`; 0 is no limit.
    pub joins_per_second: usize,
    /// Maximum rooms per socket.
    pub rooms_per_socket: usize,
    /// Maximum namespaces per connection.
    pub namespaces: usize,
    /// Longest room, event or namespace name in bytes.
    pub name_bytes: usize,
    /// Maximum binary attachments per message.
    pub attachments: usize,
    /// Maximum nesting depth of arrays and objects in a message.
    pub json_depth: usize,
    /// Maximum packets in one polling request.
    pub packets_per_poll: usize,
    /// Maximum bytes that a connection may send before it has joined a namespace.
    pub connect_bytes: Size,
    /// Maximum WebSocket frames per message.
    pub fragments: usize,
    /// How long to wait for the next attachment or the rest of an incomplete message.
    pub assembly_timeout: Duration,
    /// Bytes that may be queued for one connection. Beyond this it must catch up, or is closed as a slow consumer.
    pub queue_bytes: Size,
    /// How long a connection may read none of its queued data.
    pub lag_timeout: Duration,
    /// Maximum number of headers in an HTTP request.
    pub headers: usize,
    /// Maximum size of the headers of an HTTP request.
    pub header_bytes: Size,
    /// Timeout for receiving the headers of an HTTP request.
    pub header_timeout: Duration,
    /// How long the body of a request may pause.
    pub body_timeout: Duration,
    /// How long an idle HTTP connection from a trusted proxy stays open.
    pub keep_alive: Duration,
    /// How long a TLS handshake may take.
    pub tls_timeout: Duration,
    /// The memory limit for load shedding. `None` means that of the cgroup, or else of the machine.
    pub memory_bytes: Option<Size>,
}

impl Limits {
    pub(super) fn defaults() -> Limits {
        const KIB: u64 = 1 << 10;
        Limits {
            connections: 20_000,
            per_ip: 1_000,
            per_ip_rate: 200,
            failed_auth_per_minute: 1_000,
            messages_per_second: 500,
            bytes_per_second: Size(1_000_000),
            joins_per_second: 100,
            rooms_per_socket: 128,
            namespaces: 8,
            name_bytes: 256,
            attachments: 10,
            json_depth: 64,
            packets_per_poll: 16_384,
            connect_bytes: Size(16 * KIB),
            fragments: 1_024,
            assembly_timeout: Duration::from_secs(10),
            queue_bytes: Size(256 * KIB),
            lag_timeout: Duration::from_secs(30),
            headers: 64,
            header_bytes: Size(16 * KIB),
            header_timeout: Duration::from_secs(5),
            body_timeout: Duration::from_secs(10),
            // Above the idle timeouts of common load balancers, which range from 60 to 620 seconds.
            keep_alive: Duration::from_secs(660),
            tls_timeout: Duration::from_secs(5),
            memory_bytes: None,
        }
    }

    /// Raises the default of `bytes_per_second` to at least `max_payload`, so that one message of the largest size per
    /// second is allowed.
    pub(super) fn follow_max_payload(&mut self, max_payload: Size, origins: &BTreeMap<String, Origin>) {
        if !origins.contains_key("limits.bytes_per_second") {
            self.bytes_per_second = Size(self.bytes_per_second.0.max(max_payload.0));
        }
    }

    /// Raises the defaults above what the clients of a stock Socket.IO server send, which has none of these limits.
    pub(super) fn suit_workers(&mut self, max_payload: Size, origins: &BTreeMap<String, Origin>) {
        let unset = |name: &str| !origins.contains_key(&format!("limits.{name}"));
        let counts = [
            ("messages_per_second", &mut self.messages_per_second, 20_000),
            ("namespaces", &mut self.namespaces, 1_000),
            ("name_bytes", &mut self.name_bytes, 1_024),
            ("attachments", &mut self.attachments, 1_000),
            ("json_depth", &mut self.json_depth, 1_000),
            ("headers", &mut self.headers, 100),
        ];
        counts.into_iter().filter(|(name, ..)| unset(name)).for_each(|(_, count, raised)| *count = raised);
        if unset("bytes_per_second") {
            self.bytes_per_second = Size(100_000_000);
        }
        if unset("connect_bytes") {
            self.connect_bytes = Size(max_payload.0.clamp(self.connect_bytes.0, 1_000_000));
        }
    }

    /// Lets a client pause, in either direction, for as long as its heartbeat allows.
    pub(super) fn follow_heartbeat(&mut self, socketio: &SocketIo, origins: &BTreeMap<String, Origin>) {
        self.allow_pauses(socketio.ping_interval.saturating_add(socketio.ping_timeout).min(TIMEOUT_MAX), origins);
    }

    fn allow_pauses(&mut self, pause: Duration, origins: &BTreeMap<String, Origin>) {
        let timeouts = [
            ("limits.lag_timeout", &mut self.lag_timeout),
            ("limits.assembly_timeout", &mut self.assembly_timeout),
            ("limits.body_timeout", &mut self.body_timeout),
        ];
        for (_, timeout) in timeouts.into_iter().filter(|(key, _)| !origins.contains_key(*key)) {
            *timeout = pause.max(*timeout);
        }
    }

    /// Turns off the limits that a stock server lacks and that are not set explicitly. Those that bound a parser get
    /// their highest value.
    pub(super) fn leave_to_application(&mut self, max_payload: Size, origins: &BTreeMap<String, Origin>) {
        self.lift(origins);
        self.allow_pauses(TIMEOUT_MAX, origins);
        let counts = [
            ("limits.connections", &mut self.connections, 1_000_000),
            ("limits.packets_per_poll", &mut self.packets_per_poll, 100_000),
            ("limits.fragments", &mut self.fragments, 1_000_000),
        ];
        for (_, count, highest) in counts.into_iter().filter(|(key, ..)| !origins.contains_key(*key)) {
            *count = highest;
        }
        if !origins.contains_key("limits.connect_bytes") {
            self.connect_bytes = Size(max_payload.0.clamp(self.connect_bytes.0, 1_536 << 10));
        }
    }

    /// Disables the per-client limits that are not set explicitly. Used in development mode, where fast scripts connect
    /// from one address.
    pub(super) fn lift(&mut self, origins: &BTreeMap<String, Origin>) {
        let unset = |name: &str| !origins.contains_key(&format!("limits.{name}"));
        let counts = [
            ("per_ip", &mut self.per_ip),
            ("per_ip_rate", &mut self.per_ip_rate),
            ("failed_auth_per_minute", &mut self.failed_auth_per_minute),
            ("messages_per_second", &mut self.messages_per_second),
            ("joins_per_second", &mut self.joins_per_second),
        ];
        for (name, count) in counts {
            if unset(name) {
                *count = 0;
            }
        }
        if unset("bytes_per_second") {
            self.bytes_per_second = Size(0);
        }
    }
}
