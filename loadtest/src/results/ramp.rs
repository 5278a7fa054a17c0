//! The results of one ramp (a period in which members join or leave), merged over all workers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

use crate::client::advice;
use crate::util::stats::{Latency, sum_counts};
use crate::worker::messages::RampResult;

/// The merged results of a ramp.
#[derive(Clone, Debug, Default)]
pub(crate) struct RampTotals {
    /// Members joined at the end of the ramp.
    pub(crate) joined: u32,
    pub(super) retries: u64,
    pub(super) joins_resent: u64,
    pub(super) reasons: BTreeMap<String, u64>,
    pub(super) connect: Latency,
    pub(super) join: Latency,
    pub(super) history: Option<(u32, u32)>,
    /// `None` if no client connected.
    pub(super) figures: Option<RampFigures>,
}

/// The speed and cost of connecting the clients of a ramp: TCP, TLS, Engine.IO and Socket.IO handshakes, and the join.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(crate) struct RampFigures {
    /// Clients that connected.
    pub(crate) connections: u64,
    /// The achieved rate, which the planned rate limits.
    pub(crate) connections_per_second: f64,
    /// Null if no server is monitored.
    pub(crate) server_cpu_seconds_per_thousand: Option<f64>,
    /// The share of a core that the busiest generator process used. Near 1, it limits the rate.
    pub(crate) generator_cores: f64,
}

impl RampTotals {
    /// Merges the ramp results of all workers. `server_cpu_seconds` is what the servers used during the ramp.
    pub(crate) fn new(grown: &[Box<RampResult>], server_cpu_seconds: Option<f64>) -> RampTotals {
        let reasons = sum_counts(grown.iter().map(|one| &one.reasons));
        let mut arrival = RampTotals { reasons, ..RampTotals::default() };
        for one in grown {
            arrival.joined += one.joined;
            arrival.retries += one.retries;
            arrival.joins_resent += one.joins_resent;
            arrival.connect.merge(&one.connect);
            arrival.join.merge(&one.join);
            arrival.history = match (arrival.history, one.history) {
                (Some(all), Some(one)) => Some((all.0.min(one.0), all.1.max(one.1))),
                (all, one) => all.or(one),
            };
        }
        let connections = arrival.connect.count();
        let elapsed_ns = grown.iter().map(|one| one.elapsed_ns).max().unwrap_or(0).max(1) as f64;
        arrival.figures = (connections > 0).then(|| RampFigures {
            connections,
            connections_per_second: connections as f64 * 1e9 / elapsed_ns,
            server_cpu_seconds_per_thousand: server_cpu_seconds.map(|seconds| seconds * 1e3 / connections as f64),
            generator_cores: grown.iter().map(|one| one.cpu_ns).max().unwrap_or(0) as f64 / elapsed_ns,
        });
        arrival
    }

    /// Whether any client connected to its namespace.
    pub(crate) fn has_connected(&self) -> bool {
        self.connect.count() > 0
    }

    /// The connection failures, one per line, with the advice for each.
    pub(crate) fn reasons_text(&self) -> String {
        let reasons = self.reasons.keys().map(|reason| advice::explain(reason).unwrap_or_else(|| reason.clone()));
        reasons.collect::<Vec<_>>().join("\n  ")
    }
}
