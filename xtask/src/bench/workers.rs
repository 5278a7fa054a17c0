//! The benchmark scenarios for one Socket.IO application, as a stock server and as a worker behind one node.
//!
//! Invariant: the node and its worker share the one core that the stock server gets, and both processes are measured.

use super::peers::{self, EMIT, Peer, Program};
use super::suite::{CORES, CPU, LOST, Metric, RATE, REORDERED, Scenario, Sharing, Suite};
use super::wire::Wire;

const STOCK: &str = "stock";
const WORKER: &str = "node and worker";

const LINK: Metric = Metric { heading: "link B per broadcast", pointer: "/message/link_bytes" };
const REQUEST_CPU: Metric = Metric { heading: "CPU µs per request", pointer: "/message/cpu_us" };
const ACK_P50: Metric = Metric { heading: "p50 ms", pointer: "/step/latency/publish/p50_ms" };
const ACK_P99: Metric = Metric { heading: "p99 ms", pointer: "/step/latency/publish/p99_ms" };

pub(super) static SUITE: Suite = Suite {
    title: "Worker benchmarks",
    about: "[One Socket.IO application](../worker/js/bench/server.mjs) runs as a stock server and as a \
            [worker](how-to/workers.md) behind one node. The stock server gets core 0, node and worker share that \
            core, and the load generator runs on core 1, with WebSocket clients over loopback. CPU time and resident \
            memory are the sum of node and worker. Payloads have 128 B, and no room has history. `link B per \
            broadcast` is what the node received from the worker (`starling_worker_bytes_total`) divided by the \
            broadcasts, so it includes a share of the clients' handshakes and joins.",
    file: "docs/benchmarks-workers.md",
    options: " --workers",
    scenarios: SCENARIOS,
    peers: &[
        Peer { name: STOCK, program: Program::Application, generator_options: &[], options: &[] },
        Peer { name: WORKER, program: Program::Worker, generator_options: &[], options: &[] },
    ],
    ratios: &[(WORKER, STOCK)],
    generator_core: Some("1"),
    start: peers::start,
};

const fn broadcasts(members: &'static str, outstanding: &'static str) -> [&'static str; 10] {
    ["run", "broadcast", EMIT[0], EMIT[1], "--members", members, "--outstanding", outstanding, "--duration", "5s"]
}

/// Each publisher keeps one request in flight. The generator needs a member, and waits only for the acks if that member
/// is a slow reader.
const fn requests(clients: &'static str) -> [&'static str; 12] {
    [
        "run",
        "broadcast",
        "--members",
        "1",
        "--slow",
        "100%@1MB",
        "--publishers",
        clients,
        "--outstanding",
        "1",
        "--duration",
        "4s",
    ]
}

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "Broadcast",
        shows: "one room of 3,000 members, saturated with sixteen messages in flight",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &broadcasts("3000", "16"),
        metrics: &[RATE, CPU, CORES, LINK, LOST, REORDERED],
    },
    Scenario {
        name: "Single broadcast",
        shows: "the same with one message in flight, so that each delivery needs its own system call",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &broadcasts("3000", "1"),
        metrics: &[RATE, CPU, CORES, LOST, REORDERED],
    },
    Scenario {
        name: "Ack latency",
        shows: "one client sends a request and waits for its ack",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &requests("1"),
        metrics: &[ACK_P50, ACK_P99, REQUEST_CPU],
    },
    Scenario {
        name: "Ack rate",
        shows: "100 such clients saturate the server",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &requests("100"),
        metrics: &[Metric { heading: "requests/s", pointer: "/message/per_second" }, REQUEST_CPU, CORES, ACK_P50],
    },
    Scenario {
        name: "Idle",
        shows: "10,000 idle members of 1,000 rooms",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[
            "run",
            "idle",
            EMIT[0],
            EMIT[1],
            "--members",
            "10000",
            "--rooms",
            "1000",
            "--publishers",
            "1",
            "--duration",
            "2s",
        ],
        metrics: &[
            Metric { heading: "memory added per client, B", pointer: "/step/server/rss_bytes_per_connection" },
            Metric { heading: "total memory, B", pointer: "/step/server/rss_bytes" },
        ],
    },
];
