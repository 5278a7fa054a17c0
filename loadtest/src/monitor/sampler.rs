//! Samples each server once per second: CPU time, memory, connections and queued bytes.
//!
//! Every server is sampled by its own task, so a slow server does not delay the run. An unresponsive server is recorded
//! on the timeline and is not an error.

use std::net::SocketAddr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::task::TaskTracker;

use super::server::{Metrics, ServerError, Servers, scrape_one};
use crate::util::clock;

/// Gauges whose sum is the number of bytes queued inside a Starling node.
const QUEUES: [&str; 4] =
    ["starling_mailbox_bytes", "starling_mesh_queue_bytes", "starling_store_queue_bytes", "starling_held_bytes"];

/// Where a server's samples come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The server's `/metrics` endpoint.
    Admin(SocketAddr),
    /// The `/proc` entry of a local process.
    Process(i32),
}

/// One reading of a server's resource usage.
#[derive(Clone, Debug, Default, PartialEq)]
struct Sample {
    at_ns: u64,
    cpu_seconds: f64,
    rss_bytes: f64,
    connections: Option<f64>,
    queue_bytes: Option<f64>,
    mesh_bytes: Option<f64>,
    draining: bool,
}

/// A server's state during one second. Values that the server does not expose are null.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub(crate) struct NodeSecond {
    /// Whether the server responded.
    pub(crate) up: bool,
    /// Processor cores in use.
    pub(crate) cores: Option<f64>,
    /// Resident memory.
    pub(crate) rss_bytes: Option<f64>,
    /// Open client connections.
    pub(crate) connections: Option<f64>,
    /// Bytes queued for clients, other nodes and the disk.
    pub(crate) queue_bytes: Option<f64>,
    /// Bytes a second to and from other nodes.
    pub(crate) mesh_bytes_per_second: Option<f64>,
    /// Whether the server is draining its connections.
    pub(crate) draining: bool,
}

/// The latest samples of all monitored servers.
#[derive(Debug)]
pub(crate) struct Sampler {
    nodes: Vec<Node>,
}

#[derive(Debug)]
struct Node {
    name: String,
    samples: watch::Receiver<Option<Sample>>,
    before: Option<Sample>,
    last: Option<NodeSecond>,
}

impl Sampler {
    /// Starts sampling the admin ports, or the processes if no admin ports are given.
    pub(crate) fn start(admins: &[SocketAddr], pids: &[i32], tasks: &TaskTracker) -> Sampler {
        let sources: Vec<Source> = match admins {
            [] => pids.iter().copied().map(Source::Process).collect(),
            admins => admins.iter().copied().map(Source::Admin).collect(),
        };
        let nodes = sources.into_iter().map(|source| {
            let (out, samples) = watch::channel(None);
            tasks.spawn(sample_every_second(source, out));
            let name = match source {
                Source::Admin(address) => address.to_string(),
                Source::Process(pid) => format!("process {pid}"),
            };
            Node { name, samples, before: None, last: None }
        });
        Sampler { nodes: nodes.collect() }
    }

    /// The servers' display names.
    pub(crate) fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// Returns each server's state since the previous call, and a message for each change of status.
    pub(crate) fn second(&mut self) -> (Vec<NodeSecond>, Vec<String>) {
        let mut events = Vec::new();
        let seconds = self.nodes.iter_mut().map(|node| {
            let sample = node.samples.borrow_and_update().clone();
            // A server that has never responded produces no status event.
            if sample.is_none() && node.last.is_none() {
                return NodeSecond::default();
            }
            let second = between(node.before.as_ref(), sample.as_ref());
            if let Some(event) = node.last.as_ref().and_then(|last| status_change(last, &second)) {
                events.push(format!("{} {event}", node.name));
            }
            node.before = sample;
            node.last = Some(second.clone());
            second
        });
        (seconds.collect(), events)
    }
}

async fn sample_every_second(source: Source, out: watch::Sender<Option<Sample>>) {
    let mut seconds = interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !out.is_closed() {
        seconds.tick().await;
        // Use a blocking thread: a scrape blocks until the server responds or the timeout expires.
        let result = tokio::task::spawn_blocking(move || sample(source)).await;
        out.send_replace(result.ok().and_then(Result::ok));
    }
}

fn sample(source: Source) -> Result<Sample, ServerError> {
    let at_ns = clock::now_ns();
    match source {
        Source::Admin(address) => Ok(Sample { at_ns, ..of_metrics(&scrape_one(address)?) }),
        Source::Process(pid) => {
            let usage = Servers::new(vec![pid], Vec::new()).usage()?.unwrap_or_default();
            Ok(Sample { at_ns, cpu_seconds: usage.cpu_seconds, rss_bytes: usage.rss_bytes as f64, ..Sample::default() })
        }
    }
}

fn of_metrics(metrics: &Metrics) -> Sample {
    let sum = |name: &str| {
        let named = metrics.iter().filter(|(sample, _)| sample.split('{').next() == Some(name));
        named.map(|(_, value)| *value).reduce(|sum, value| sum + value)
    };
    Sample {
        at_ns: 0,
        cpu_seconds: sum("process_cpu_seconds_total").unwrap_or(0.0),
        rss_bytes: sum("process_resident_memory_bytes").unwrap_or(0.0),
        connections: sum("starling_connections"),
        queue_bytes: QUEUES.iter().filter_map(|name| sum(name)).reduce(|sum, value| sum + value),
        mesh_bytes: sum("starling_mesh_bytes_total"),
        draining: sum("starling_draining").is_some_and(|draining| draining > 0.0),
    }
}

fn between(before: Option<&Sample>, now: Option<&Sample>) -> NodeSecond {
    let Some(now) = now else { return NodeSecond::default() };
    // There is no rate if a restart reset the counter, or if both samples are the same one.
    let seconds = before.map_or(0.0, |before| now.at_ns.saturating_sub(before.at_ns) as f64 / 1e9);
    let rate = |before: f64, now: f64| (seconds > 0.0 && now >= before).then(|| (now - before) / seconds);
    NodeSecond {
        up: true,
        cores: before.and_then(|before| rate(before.cpu_seconds, now.cpu_seconds)),
        rss_bytes: Some(now.rss_bytes),
        connections: now.connections,
        queue_bytes: now.queue_bytes,
        mesh_bytes_per_second: before.and_then(|before| rate(before.mesh_bytes?, now.mesh_bytes?)),
        draining: now.draining,
    }
}

fn status_change(last: &NodeSecond, now: &NodeSecond) -> Option<&'static str> {
    match (last, now) {
        (NodeSecond { up: true, .. }, NodeSecond { up: false, .. }) => Some("does not answer"),
        (NodeSecond { up: false, .. }, NodeSecond { up: true, .. }) => Some("answers again"),
        (NodeSecond { draining: false, .. }, NodeSecond { draining: true, .. }) => Some("is draining"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics(text: &str) -> Metrics {
        crate::monitor::server::parse(text).collect()
    }

    #[test]
    fn metrics_are_summed_over_their_labels() {
        let sample = of_metrics(&metrics(
            "process_cpu_seconds_total 3.5\nprocess_resident_memory_bytes 1000\nstarling_draining 1\n\
             starling_connections{transport=\"websocket\"} 7\nstarling_connections{transport=\"polling\"} 2\n\
             starling_mailbox_bytes{queue=\"a\"} 10\nstarling_mesh_queue_bytes{lane=\"1\"} 5\n\
             starling_mesh_bytes_total{direction=\"in\"} 100\n",
        ));
        assert_eq!((sample.cpu_seconds, sample.rss_bytes, sample.draining), (3.5, 1000.0, true));
        assert_eq!((sample.connections, sample.queue_bytes, sample.mesh_bytes), (Some(9.0), Some(15.0), Some(100.0)));
        assert_eq!(of_metrics(&metrics("other 1\n")).connections, None, "a missing metric is not zero");
    }

    #[test]
    fn rates_span_two_samples_and_are_absent_after_a_restart() {
        let sample = |at_ns, cpu_seconds| Sample { at_ns, cpu_seconds, ..Sample::default() };
        let cores = |before: &Sample, now: &Sample| between(Some(before), Some(now)).cores;
        assert_eq!(cores(&sample(0, 1.0), &sample(2_000_000_000, 2.0)), Some(0.5));
        assert_eq!(cores(&sample(0, 1.0), &sample(2_000_000_000, 0.1)), None);
        assert_eq!(cores(&sample(5, 1.0), &sample(5, 1.0)), None);
        assert!(!between(None, None).up);
    }

    #[test]
    fn status_changes_produce_events() {
        let (up, down) = (NodeSecond { up: true, ..NodeSecond::default() }, NodeSecond::default());
        let drains = NodeSecond { up: true, draining: true, ..NodeSecond::default() };
        assert_eq!(status_change(&up, &down), Some("does not answer"));
        assert_eq!(status_change(&down, &up), Some("answers again"));
        assert_eq!(status_change(&up, &drains), Some("is draining"));
        assert_eq!((status_change(&up, &up), status_change(&drains, &drains)), (None, None));
    }
}
