//! The benchmark scenarios for one Socket.IO application, as a stock server and as a worker behind one node.
//!
//! Invariant: the node and its worker share the one core that the stock server gets, and both processes are measured.

use super::peers::{self, EMIT, Peer, Program};
use super::script::SCRIPT;
use super::suite::{CORES, CPU, LOST, Metric, RATE, REORDERED, Scenario, Sharing, Suite};
use super::wire::Wire;

const STOCK: &str = "stock";
const WORKER: &str = "node and worker";
const REDIS: &str = "stock with Redis";
const STREAMS: &str = "stock with Redis Streams and recovery";
const RECOVER: &str = "with recover";
const RESUME: &str = "with resume";

const LINK: Metric = Metric { heading: "link B per broadcast", pointer: "/message/link_bytes" };
const REQUEST_RATE: Metric = Metric { heading: "requests/s", pointer: "/message/per_second" };
const REQUEST_CPU: Metric = Metric { heading: "CPU µs per request", pointer: "/message/cpu_us" };
const ACK_P50: Metric = Metric { heading: "p50 ms", pointer: "/step/latency/publish/p50_ms" };
const ACK_P99: Metric = Metric { heading: "p99 ms", pointer: "/step/latency/publish/p99_ms" };

pub(super) static SUITE: Suite = Suite {
    title: "Worker benchmarks",
    summary: "What a Socket.IO application gains and loses behind a node. Broadcasts are much cheaper, because the \
            node does the fan-out. A single request is slower, because it takes an extra hop; under load the \
            link batches requests and acks. Memory falls only a little, because the worker still holds \
            socket.io's objects for each client. Resume costs little CPU time. With it a deploy disconnects no \
            client, but pauses some for half a second on a busy core.",
    charts: &["Broadcast", "Ack latency"],
    method: "[One Socket.IO application](../worker/js/bench/server.mjs) runs as a stock server and as a \
            [worker](how-to/workers.md) behind one node. The stock server gets core 0, node and worker share that \
            core, and the load generator runs on core 1, with WebSocket clients over loopback. CPU time and resident \
            memory are the sum of node and worker. Payloads have 128 B, and no room has history. `link B per \
            broadcast` is what the node received from the worker (`starling_worker_bytes_total`) divided by the \
            broadcasts, so it includes a share of the clients' handshakes and joins.\n\n\
            `Resume memory` and `Resume deploy` use [another application](../xtask/e2e/workers/bench/application.mjs) \
            and stock clients with their default reconnection delays. In the deploy, each of three processes stops \
            when its replacement is ready: a stock server with `io.close()`, a worker with `starling.close()`. All of \
            them share core 0 with Redis or the node. Each client sends a request every 10 s, and each process \
            broadcasts five times a second to a hundredth of the clients. `lost` counts the requests and deliveries \
            that never arrived. `pause` is a client's longest time between two acks; it is sampled on a hundredth of \
            the clients, which send a request 50 ms after each ack, and includes those 50 ms. `handover` covers all \
            clients: it is a client's longest time from `disconnect` in one process to `connection` in the next.\n\n\
            `Recovery cost` and `Presence` use that application too, with all servers on core 0. The memory is \
            resident memory, 12 s after a garbage collection. The stock servers get their users from \
            `fetchSockets()`. Each socket has a different user, and each time is the median of the calls in \
            3 s.\n\n\
            [The notation](benchmarks.md#method) is that of the other benchmarks.",
    file: "docs/benchmarks-workers.md",
    options: " --workers",
    scenarios: SCENARIOS,
    peers: &[
        Peer::new(STOCK, Program::Application, &[]),
        Peer::new(WORKER, Program::Worker { resume: false }, &[]),
        Peer::new(REDIS, Program::Application, &[]),
        Peer { options: &["streams"], ..Peer::new(STREAMS, Program::Application, &[]) },
        Peer { options: &["recover"], ..Peer::new(RECOVER, Program::Worker { resume: false }, &[]) },
        Peer::new(RESUME, Program::Worker { resume: true }, &[]),
    ],
    ratios: &[],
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
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &broadcasts("3000", "16"),
        metrics: &[RATE, CPU, CORES, LINK, LOST, REORDERED],
    },
    Scenario {
        name: "Single broadcast",
        shows: "the same with one message in flight, so that each delivery needs its own system call",
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &broadcasts("3000", "1"),
        metrics: &[RATE, CPU, CORES, LOST, REORDERED],
    },
    Scenario {
        name: "Ack latency",
        shows: "one client sends a request and waits for its ack",
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &requests("1"),
        metrics: &[ACK_P50, ACK_P99, REQUEST_CPU],
    },
    Scenario {
        name: "Ack rate",
        shows: "100 such clients saturate the server",
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &requests("100"),
        metrics: &[REQUEST_RATE, REQUEST_CPU, CORES, ACK_P50],
    },
    Scenario {
        name: "Idle",
        shows: "10,000 idle members of 1,000 rooms",
        peers: &[STOCK, WORKER],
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
    Scenario {
        name: "Resume cost",
        shows: "100 clients saturate the server with requests, each of which changes `socket.data`",
        peers: &[WORKER, RESUME],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &requests("100"),
        metrics: &[REQUEST_RATE, REQUEST_CPU, CORES],
    },
    Scenario {
        name: "Resume memory",
        shows: "the node's heap for each of 5,000 idle clients, and the bytes that resume has to keep",
        peers: &[WORKER, RESUME],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "memory", "5000"],
        metrics: &[
            Metric { heading: "heap per connection, B", pointer: "/heap" },
            Metric { heading: "handshake URL and headers, B", pointer: "/handshake" },
            Metric { heading: "CONNECT, B", pointer: "/connect" },
            Metric { heading: "`data`, B", pointer: "/data" },
        ],
    },
    Scenario {
        name: "Resume deploy",
        shows: "a rolling deploy of three processes with 10,000 clients",
        peers: &[REDIS, RESUME],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "deploy", "10000"],
        metrics: &[
            Metric { heading: "disconnects", pointer: "/disconnects" },
            Metric { heading: "lost", pointer: "/lost" },
            Metric { heading: "pause p99 ms", pointer: "/pause/p99" },
            Metric { heading: "longest pause ms", pointer: "/pause/max" },
            Metric { heading: "handover p99 ms", pointer: "/handover/p99" },
            Metric { heading: "longest handover ms", pointer: "/handover/max" },
        ],
    },
    Scenario {
        name: "Recovery cost",
        shows: "10,000 clients connect and join a room, on three nodes with three workers or on three stock servers",
        peers: &[STREAMS, WORKER, RECOVER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "connects", "10000"],
        metrics: &[
            Metric { heading: "memory per connection, B", pointer: "/bytes" },
            Metric { heading: "in the application, B", pointer: "/applications" },
            Metric { heading: "in the nodes or Redis, B", pointer: "/others" },
            Metric { heading: "CPU ms per connect", pointer: "/cpuMs" },
        ],
    },
    Scenario {
        name: "Presence",
        shows: "one query for a room of 10,000 users, on three nodes with three workers or on three stock servers",
        peers: &[REDIS, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "presence", "10000"],
        metrics: &[
            Metric { heading: "count ms", pointer: "/count" },
            Metric { heading: "count after a join ms", pointer: "/changed" },
            Metric { heading: "first 100 users ms", pointer: "/page" },
        ],
    },
    Scenario {
        name: "Presence memory",
        shows: "the heap that `identify` adds for each of those sockets, with a handler for `online`",
        peers: &[WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "identities", "10000"],
        metrics: &[
            Metric { heading: "nodes, B", pointer: "/nodes" },
            Metric { heading: "workers, B", pointer: "/workers" },
        ],
    },
];
