//! Leak checks. After all clients have disconnected, file descriptors, sessions and per-address connection counts must
//! return to their initial values, and memory must not grow with each connection.
//!
//! All values come from the node's own metrics.

use std::{thread, time::Duration};

use crate::{
    node::Node,
    row::{Outcome, Row, unexpected},
    support::{descriptors, metric, until},
    try_all,
    wire::{Answer, Connection, FRESH_WEBSOCKET, WebSocket},
};

/// How long a socket may stay open after its client has gone: `limits.body_timeout`, plus a margin for a loaded
/// machine. The other timeouts (headers, handshake, linger after a close) are 5 s.
const LET_GO: Duration = Duration::from_secs(10 + 5);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The per-address limit on sockets and sessions: high enough for all cases at once, and low enough to reveal one
/// leaked permit per case.
pub(crate) const PER_IP: (&str, &str) = ("STARLING_LIMITS__PER_IP", "400");
const PLACES: usize = 400;
/// The memory growth allowed per pass. It covers allocator noise (up to 0.75 MiB was observed) but not retained input.
const LEFT_MAX: f64 = 2.0 * 1024.0 * 1024.0;
/// How often the quick cases are repeated to measure the leak per case. `LEAK_PER_CASE_MAX` is the limit in bytes.
const REPEATS: usize = 20;
const LEFT_MAX_EACH: f64 = 128.0;

/// Tracks a node's resource use, starting before any client connects.
pub(crate) struct Leftovers<'a> {
    node: &'a Node,
    descriptors: f64,
    /// Resident bytes after each pass.
    resident: Vec<f64>,
}

impl<'a> Leftovers<'a> {
    pub(crate) fn look(node: &'a Node) -> Leftovers<'a> {
        Leftovers { node, descriptors: descriptors(node), resident: Vec::new() }
    }

    /// Checks after a pass that no session or descriptor remains, and records the resident memory. Abandoned sessions
    /// end by heartbeat timeout.
    pub(crate) fn look_after_a_pass(&mut self) {
        self.nobody_is_left();
        self.resident.push(resident(self.node));
    }

    fn nobody_is_left(&self) {
        for transport in ["polling", "websocket"] {
            let open = format!("starling_connections{{transport=\"{transport}\"}}");
            until(&format!("no {transport} session"), || metric(self.node, &open) == 0.0);
        }
        let looks = LET_GO.as_millis() / LOOK_EVERY.as_millis();
        let given_back = (0..looks).any(|_| {
            let enough = descriptors(self.node) <= self.descriptors;
            if !enough {
                thread::sleep(LOOK_EVERY);
            }
            enough
        });
        let (now, before) = (descriptors(self.node), self.descriptors);
        assert!(given_back, "{now} descriptors are open, {before} were before:\n{}", self.node.open_files());
    }

    /// Checks that memory did not grow between the last two passes. The first pass warms up allocator pools and the
    /// store's cache.
    pub(crate) fn compare_passes(&self) {
        println!("resident after each pass: {:?}", self.resident);
        let [.., before, after] = self.resident[..] else { panic!("fewer than two passes") };
        assert!(after - before <= LEFT_MAX, "{} bytes were not given back: {:?}", after - before, self.resident);
    }

    /// Runs the repeated quick cases twice, and checks the memory growth per case of the second run.
    pub(crate) fn repeat(&self, quick: &[Row]) {
        let quick = vec![quick.to_vec(); REPEATS].concat();
        let each: Vec<f64> = (0..2)
            .map(|_| {
                let before = resident(self.node);
                let failures = try_all(self.node, &quick);
                assert!(failures.is_empty(), "{} failed: {}", failures.len(), failures[0]);
                (resident(self.node) - before) / quick.len() as f64
            })
            .collect();
        println!("{} rows; each left behind, the first time and the second: {each:.0?} bytes", quick.len());
        assert!(each[1] <= LEFT_MAX_EACH, "a row leaves {each:?} bytes behind");
    }

    /// Checks that the clients' address can open exactly its limit of connections, so no permit was leaked.
    pub(crate) fn every_place_is_free(&self) -> Outcome {
        self.nobody_is_left();
        let mut sockets = Vec::new();
        for n in 0..PLACES {
            let mut socket = Connection::open(self.node.clients);
            socket.send(b"GET /nothing HTTP/1.1\r\nHost: t\r\n\r\n");
            match socket.answer() {
                Some(Answer { status: 404, .. }) => sockets.push(socket),
                other => return unexpected(format!("a permit for socket {n}"), other),
            }
        }
        drop(sockets);
        self.nobody_is_left();
        let mut sessions = Vec::new();
        for n in 0..PLACES {
            match WebSocket::open(self.node.clients, FRESH_WEBSOCKET) {
                Ok(session) => sessions.push(session),
                Err(other) => return unexpected(format!("a permit for session {n}"), other),
            }
        }
        match WebSocket::open(self.node.clients, FRESH_WEBSOCKET).map(|_| ()) {
            Err(Some(Answer { status: 429, .. })) => Ok(()),
            other => unexpected("a 429 beyond the per-address limit", other),
        }
    }
}

fn resident(node: &Node) -> f64 {
    metric(node, "process_resident_memory_bytes")
}
