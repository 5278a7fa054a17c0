//! Leak checks. After all clients have disconnected, file descriptors, sessions and per-address connection counts must
//! return to their initial values, and memory must not grow with each connection.
//!
//! All values come from the node's own metrics.

use std::time::Duration;

use super::{
    node::Node,
    row::{Outcome, Row, unexpected},
    run_all,
    wire::{Connection, FRESH_WEBSOCKET, Response, WebSocket},
};
use crate::support::{descriptors, holds_within, metric, until};

/// How long a socket may stay open after its client has gone: `limits.body_timeout`, plus a margin for a loaded
/// machine. The other timeouts (headers, handshake, linger after a close) are 5 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10 + 5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The per-address limit on sockets and sessions: high enough for all cases at once, and low enough to reveal one
/// leaked permit per case.
pub(crate) const PER_IP: (&str, &str) = ("STARLING_LIMITS__PER_IP", "400");
const PERMITS: usize = 400;
/// The memory growth allowed per pass over all cases. It covers allocator noise (up to 0.75 MiB was observed) but not
/// retained input.
const LEAK_PER_PASS_MAX: f64 = 2.0 * 1024.0 * 1024.0;
/// The number of quick cases that warm up the node's tables and caches, and the number that are then measured.
const WARM_UP_CASES: usize = 1_000;
const MEASURED_CASES: usize = 4_000;
/// The heap growth allowed per measured case, in bytes. The total, 500 KiB, lies above the variation of the allocator's
/// thread caches, which is about 200 KiB.
const LEAK_PER_CASE_MAX: f64 = 128.0;

/// Tracks a node's resource use, starting before any client connects.
pub(crate) struct LeakCheck<'a> {
    node: &'a Node,
    descriptors: f64,
    /// The node's resident bytes after each pass over all cases.
    resident: Vec<f64>,
}

impl<'a> LeakCheck<'a> {
    pub(crate) fn new(node: &'a Node) -> LeakCheck<'a> {
        LeakCheck { node, descriptors: descriptors(node), resident: Vec::new() }
    }

    /// Checks after a pass that no session or descriptor remains, and records the resident memory. Abandoned sessions
    /// end by heartbeat timeout.
    pub(crate) fn check_after_pass(&mut self) {
        self.assert_idle();
        self.resident.push(metric(self.node, "process_resident_memory_bytes"));
    }

    fn assert_idle(&self) {
        for transport in ["polling", "websocket"] {
            let open = format!("starling_connections{{transport=\"{transport}\"}}");
            until(&format!("no {transport} session"), || metric(self.node, &open) == 0.0);
        }
        let is_released = || descriptors(self.node) <= self.descriptors;
        let released = is_released() || holds_within(RELEASE_TIMEOUT, POLL_INTERVAL, is_released);
        let (now, before) = (descriptors(self.node), self.descriptors);
        assert!(released, "{now} descriptors are open, {before} were before:\n{}", self.node.open_files());
    }

    /// Checks that memory did not grow between the last two passes. The first pass warms up allocator pools and the
    /// store's cache.
    pub(crate) fn compare_passes(&self) {
        println!("resident after each pass: {:?}", self.resident);
        let [.., before, after] = self.resident[..] else { panic!("fewer than two passes") };
        let growth = after - before;
        assert!(growth <= LEAK_PER_PASS_MAX, "{growth} bytes were not given back: {:?}", self.resident);
    }

    /// Repeats the `quick` cases, and checks the heap growth per case. Resident memory is too coarse for this: the
    /// kernel reports it in steps of 128 KiB per core, and it includes freed memory. The trace's record does not
    /// count, because it has not reached its fixed size yet.
    pub(crate) fn repeat(&self, quick: &[Row]) {
        let heap_after = |cases| {
            let rows: Vec<Row> = quick.iter().cycle().take(cases).cloned().collect();
            let failures = run_all(self.node, &rows);
            assert!(failures.is_empty(), "{} failed: {}", failures.len(), failures[0]);
            self.assert_idle();
            metric(self.node, "starling_heap_allocated_bytes") - metric(self.node, "starling_trace_record_bytes")
        };
        let before = heap_after(WARM_UP_CASES);
        let each = (heap_after(MEASURED_CASES) - before) / MEASURED_CASES as f64;
        println!("each of {MEASURED_CASES} cases left {each:.0} bytes behind");
        assert!(each <= LEAK_PER_CASE_MAX, "a case leaves {each:.0} bytes behind");
    }

    /// Checks that the clients' address can open exactly its limit of connections, so no permit was leaked.
    pub(crate) fn check_permits(&self) -> Outcome {
        self.assert_idle();
        let mut sockets = Vec::new();
        for n in 0..PERMITS {
            let mut socket = Connection::open(self.node.clients);
            socket.send(b"GET /nothing HTTP/1.1\r\nHost: t\r\n\r\n");
            match socket.response() {
                Some(Response { status: 404, .. }) => sockets.push(socket),
                other => return unexpected(format!("a permit for socket {n}"), other),
            }
        }
        drop(sockets);
        self.assert_idle();
        let mut sessions = Vec::new();
        for n in 0..PERMITS {
            match WebSocket::open(self.node.clients, FRESH_WEBSOCKET) {
                Ok(session) => sessions.push(session),
                Err(other) => return unexpected(format!("a permit for session {n}"), other),
            }
        }
        match WebSocket::open(self.node.clients, FRESH_WEBSOCKET).map(|_| ()) {
            Err(Some(Response { status: 429, .. })) => Ok(()),
            other => unexpected("a 429 beyond the per-address limit", other),
        }
    }
}
