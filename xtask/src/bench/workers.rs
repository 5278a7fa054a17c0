//! The benchmark scenarios for one Socket.IO application, as a stock server and as a worker.
//!
//! Invariant: nodes and workers share the cores that the stock servers and their Redis get, and all are measured.

use super::peers::{EMIT, Level, Peer, Program};
use super::script::SCRIPT;
use super::suite::{CORES, CPU, LOST, Metric, RATE, REORDERED, Scenario, Sharing, Suite};
use super::wire::Wire;

const STOCK: &str = "stock";
const WORKER: &str = "node and worker";
const NGINX: &str = "nginx and stock";
const RUN: &str = "starling run";
const REDIS: &str = "stock with Redis";
const STREAMS: &str = "stock with Redis Streams and recovery";
const RECOVER: &str = "with recover";
const RESUME: &str = "with resume";
const FOUR_SHARDS: &str = "nodes with four shards";
const PYTHON: &str = "python-socketio with Redis";
const PYTHON_WORKERS: &str = "Python workers with recover";

const LINK: Metric = Metric { heading: "link B per broadcast", pointer: "/message/link_bytes" };
const REQUEST_RATE: Metric = Metric { heading: "requests/s", pointer: "/message/per_second" };
const REQUEST_CPU: Metric = Metric { heading: "CPU µs per request", pointer: "/message/cpu_us" };
const ACK_P50: Metric = Metric { heading: "p50 ms", pointer: "/step/latency/publish/p50_ms" };
const ACK_P99: Metric = Metric { heading: "p99 ms", pointer: "/step/latency/publish/p99_ms" };
const FIRST_RATE: Metric = Metric { heading: "in the first 3 s", pointer: "/first/deliveries_per_second" };
const SATURATED: &[Metric] = &[RATE, CPU, CORES, LOST, REORDERED];

pub(super) static SUITE: Suite = Suite {
    title: "Worker benchmarks",
    summary: include_str!("workers_summary.txt").trim_ascii_end(),
    charts: &["Broadcast", "Ack latency"],
    method: include_str!("workers_method.txt").trim_ascii_end(),
    file: "docs/benchmarks-workers.md",
    options: " --workers",
    scenarios: SCENARIOS,
    peers: &[
        Peer::new(STOCK, Program::Application { recover: false }, &[]),
        Peer::new(WORKER, Program::Worker(Level::Default), &[]),
        Peer { options: &["--shards", "4"], ..Peer::new(FOUR_SHARDS, Program::Worker(Level::Default), &[]) },
        Peer::new(NGINX, Program::Application { recover: false }, &[]),
        Peer::new(RUN, Program::Worker(Level::Default), &[]),
        Peer::new(REDIS, Program::Application { recover: false }, &[]),
        Peer::new(STREAMS, Program::Application { recover: true }, &[]),
        Peer::new(RECOVER, Program::Worker(Level::Recover), &[]),
        Peer::new(RESUME, Program::Worker(Level::Resume), &[]),
        Peer::new(PYTHON, Program::Python, &[]),
        Peer::new(PYTHON_WORKERS, Program::PythonWorker, &[]),
    ],
    ratios: &[
        (WORKER, STOCK),
        (RUN, NGINX),
        (WORKER, REDIS),
        (RESUME, REDIS),
        (RECOVER, STREAMS),
        (PYTHON_WORKERS, PYTHON),
    ],
};

/// The load of that many members, rooms and publishers, each of which keeps `outstanding` messages in flight. The
/// clients arrive at a rate that three stock servers can accept.
const fn saturated(sizes: [&'static str; 3], outstanding: &'static str, duration: &'static str) -> [&'static str; 16] {
    let [members, rooms, publishers] = sizes;
    [
        "run",
        "broadcast",
        EMIT[0],
        EMIT[1],
        "--members",
        members,
        "--rooms",
        rooms,
        "--publishers",
        publishers,
        "--outstanding",
        outstanding,
        "--arrivals",
        "2000",
        "--duration",
        duration,
    ]
}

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
        metrics: SATURATED,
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
        name: "Site",
        shows: "the CPU time of proxy and application for pages, requests and small rooms over TLS",
        peers: &[NGINX, RUN],
        sharing: Sharing::Cluster,
        wire: Wire::Tls,
        load: &[SCRIPT, "site", "200"],
        metrics: &[
            Metric { heading: "µs per page", pointer: "/page/total" },
            Metric { heading: "of that, proxy", pointer: "/page/proxy" },
            Metric { heading: "µs per request", pointer: "/request/total" },
            Metric { heading: "of that, proxy", pointer: "/request/proxy" },
            Metric { heading: "µs per delivery", pointer: "/delivery/total" },
            Metric { heading: "of that, proxy", pointer: "/delivery/proxy" },
        ],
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
        peers: &[STREAMS, RECOVER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "connects", "10000"],
        metrics: &[
            Metric { heading: "memory per connection, B", pointer: "/bytes" },
            Metric { heading: "in the application, B", pointer: "/applications" },
            Metric { heading: "in the nodes or Redis, B", pointer: "/others" },
            Metric { heading: "at once, B", pointer: "/bytesAtOnce" },
            Metric { heading: "CPU ms per connect", pointer: "/cpuMs" },
            Metric { heading: "next 8,000: memory, B", pointer: "/next/bytes" },
            Metric { heading: "next 8,000: CPU ms", pointer: "/next/cpuMs" },
        ],
    },
    Scenario {
        name: "Recovery rate",
        shows: "1,000 rooms of 10 members on a cluster, 64 of them with a message in flight",
        peers: &[STREAMS, RECOVER],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &saturated(["10000,10000,10000", "1000", "64"], "1", "3s"),
        metrics: &[RATE, FIRST_RATE, CPU, CORES, LOST, REORDERED],
    },
    Scenario {
        name: "Recovery bursts",
        shows: "the same with four messages in flight in each of those rooms",
        peers: &[STREAMS, RECOVER],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &saturated(["10000,10000,10000", "1000", "64"], "4", "3s"),
        metrics: &[RATE, FIRST_RATE, CPU, CORES, LOST, REORDERED],
    },
    Scenario {
        name: "Recovery deploy",
        shows: "a rolling deploy of three processes with 10,000 clients, which reconnect and recover",
        peers: &[STREAMS, RECOVER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "reconnects", "10000"],
        metrics: &[
            Metric { heading: "away p99 ms", pointer: "/away/p99" },
            Metric { heading: "longest away ms", pointer: "/away/max" },
            Metric { heading: "disconnects", pointer: "/disconnects" },
            Metric { heading: "unrecovered", pointer: "/newSessions" },
            Metric { heading: "lost from clients", pointer: "/lostRequests" },
            Metric { heading: "of those, written", pointer: "/lostWritten" },
            Metric { heading: "lost to clients", pointer: "/lostDeliveries" },
        ],
    },
    Scenario {
        name: "Single threads",
        shows: "the share of threads of which a node has only one, under the load of `Recovery rate` without recovery",
        peers: &[FOUR_SHARDS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &saturated(["10000,10000", "1000", "64"], "1", "3s"),
        metrics: &[
            Metric { heading: "% in the busiest", pointer: "/threads/largest" },
            Metric { heading: "% in `main`", pointer: "/threads/by_name/main" },
            Metric { heading: "% in `mesh`", pointer: "/threads/by_name/mesh" },
            RATE,
            LOST,
        ],
    },
    Scenario {
        name: "Broadcast to one user",
        shows: "a node's CPU time for each of 5,000 such broadcasts a second, from three workers",
        peers: &[WORKER, RECOVER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[SCRIPT, "bystanders", "1200"],
        metrics: &[
            Metric { heading: "µs without recipients, 1 shard", pointer: "/shards/1" },
            Metric { heading: "4 shards", pointer: "/shards/4" },
            Metric { heading: "8 shards", pointer: "/shards/8" },
            Metric { heading: "µs with the recipient, 1 shard", pointer: "/recipients" },
            Metric { heading: "broadcasts/s", pointer: "/perSecond" },
        ],
    },
    Scenario {
        name: "Python broadcast",
        shows: "one room of 1,000 members on a cluster, saturated with sixteen messages in flight",
        peers: &[PYTHON, PYTHON_WORKERS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &saturated(["1000", "1", "1"], "16", "3s"),
        metrics: SATURATED,
    },
    Scenario {
        name: "Python single broadcast",
        shows: "the same with one message in flight",
        peers: &[PYTHON, PYTHON_WORKERS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &saturated(["1000", "1", "1"], "1", "3s"),
        metrics: SATURATED,
    },
    Scenario {
        name: "Python small rooms",
        shows: "1,000 rooms of 10 members on a cluster, 64 of them with a message in flight",
        peers: &[PYTHON, PYTHON_WORKERS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &saturated(["10000", "1000", "64"], "1", "3s"),
        metrics: SATURATED,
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
            Metric { heading: "next 8,000: nodes, B", pointer: "/next/nodes" },
        ],
    },
];
