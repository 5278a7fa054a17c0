//! The benchmark scenarios for Socket.IO applications, as stock servers and behind Starling.
//!
//! Invariant: nodes and workers share the cores that the stock servers and their Redis get, and all are measured.

use super::peers::{Instances, Level, Peer, Program};
use super::suite::{Load, Metric, SATURATED, Scenario, Sharing, Suite};
use super::wire::Wire;

const ALONE: &str = "one stock process";
const ALONE_STARTED: &str = "under `start`";
const STICKY_STOCK: &str = "stock with Redis, sticky";
const STICKY_CLUSTER: &str = "cluster, sticky";
const CLUSTER: &str = "cluster, round robin";
const STOCK: &str = "stock";
const WORKER: &str = "node and worker";
const NGINX: &str = "nginx and stock";
const START: &str = "`start`";
const REDIS: &str = "stock with Redis";
const STREAMS: &str = "stock with Redis Streams and recovery";
const RECOVER: &str = "with recover";
const RESUME: &str = "with resume";
const PYTHON: &str = "python-socketio with Redis";
const PYTHON_WORKERS: &str = "Python workers with recover";

pub(super) static SUITE: Suite = Suite {
    file: "docs/benchmarks.md",
    scenarios: SCENARIOS,
    peers: &[
        Peer::new(ALONE, Program::Service(Instances::Stock), &[]),
        Peer::new(ALONE_STARTED, Program::Service(Instances::Start), &[]),
        Peer::new(STICKY_STOCK, Program::Service(Instances::StickyStock), &[]),
        Peer::new(STICKY_CLUSTER, Program::Service(Instances::StickyCluster), &[]),
        Peer::new(CLUSTER, Program::Service(Instances::Cluster), &[]),
        Peer::new(STOCK, Program::Application { recover: false }, &[]),
        Peer::new(REDIS, Program::Application { recover: false }, &[]),
        Peer::new(WORKER, Program::Worker(Level::Default), &[]),
        Peer::new(NGINX, Program::Application { recover: false }, &[]),
        Peer::new(START, Program::Worker(Level::Default), &[]),
        Peer::new(STREAMS, Program::Application { recover: true }, &[]),
        Peer::new(RECOVER, Program::Worker(Level::Recover), &[]),
        Peer::new(RESUME, Program::Worker(Level::Resume), &[]),
        Peer::new(PYTHON, Program::Python, &[]),
        Peer::new(PYTHON_WORKERS, Program::PythonWorker, &[]),
    ],
    ratios: &[
        (ALONE_STARTED, ALONE),
        (CLUSTER, STICKY_STOCK),
        (CLUSTER, STICKY_CLUSTER),
        (WORKER, STOCK),
        (START, NGINX),
        (RESUME, REDIS),
        (RECOVER, STREAMS),
        (PYTHON_WORKERS, PYTHON),
    ],
};

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "Baseline",
        peers: &[ALONE, ALONE_STARTED],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Script("baseline", 17_500),
        metrics: &[
            Metric { heading: "connections held", pointer: "/held" },
            Metric { heading: "failed at", pointer: "/failed" },
            Metric { heading: "p99 ms when held", pointer: "/p99" },
            Metric { heading: "memory when held, B", pointer: "/bytes" },
        ],
    },
    Scenario {
        name: "Flask threads",
        peers: &[ALONE, ALONE_STARTED],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Script("threads", 1_000),
        metrics: &[
            Metric { heading: "clients with an ack", pointer: "/acked" },
            Metric { heading: "with a WebSocket", pointer: "/upgraded" },
            Metric { heading: "pages served of 10", pointer: "/pages" },
        ],
    },
    Scenario {
        name: "Compressed clients",
        peers: &[ALONE, ALONE_STARTED],
        sharing: Sharing::Alone,
        wire: Wire::Compressed,
        load: Load::Script("compression", 2_000),
        metrics: &[
            Metric { heading: "memory, MiB", pointer: "/total" },
            Metric { heading: "of that, application", pointer: "/application" },
            Metric { heading: "without clients, MiB", pointer: "/idle" },
            Metric { heading: "% of the text, from clients", pointer: "/sent" },
            Metric { heading: "% of the text, to clients", pointer: "/received" },
        ],
    },
    Scenario {
        name: "Default clients",
        peers: &[STICKY_STOCK, STICKY_CLUSTER, CLUSTER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Script("default-clients", 600),
        metrics: &[
            Metric { heading: "µs per delivery, one room", pointer: "/delivery/all" },
            Metric { heading: "µs per delivery, rooms of ten", pointer: "/delivery/teams" },
            Metric { heading: "% relayed", pointer: "/relayed" },
            Metric { heading: "copies of a broadcast", pointer: "/copies" },
            Metric { heading: "connect p50 ms", pointer: "/connect/p50" },
            Metric { heading: "CPU ms per connect", pointer: "/connect/cpu" },
            Metric { heading: "users of the removed instance", pointer: "/removal/own" },
            Metric { heading: "disconnected", pointer: "/removal/disconnected" },
        ],
    },
    Scenario {
        name: "Single broadcast",
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Generator(
            "broadcast --dialect emit:join,publish --transport upgrade --members 3000 --arrivals 1000 \
             --outstanding 1 --duration 5s",
        ),
        metrics: SATURATED,
    },
    Scenario {
        name: "Sixteen broadcasts",
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Generator(
            "broadcast --dialect emit:join,publish --transport upgrade --members 3000 --arrivals 1000 \
             --outstanding 16 --duration 5s",
        ),
        metrics: SATURATED,
    },
    Scenario {
        name: "Python broadcast",
        peers: &[PYTHON, PYTHON_WORKERS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: Load::Generator(
            "broadcast --dialect emit:join,publish --members 1000 --arrivals 2000 --outstanding 1 --duration 3s",
        ),
        metrics: SATURATED,
    },
    Scenario {
        name: "Recovery rate",
        peers: &[STREAMS, RECOVER],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: Load::Generator(
            "broadcast --dialect emit:join,publish --members 10000,10000,10000 --arrivals 2000 --rooms 1000 \
             --publishers 64 --outstanding 1 --duration 3s",
        ),
        metrics: SATURATED,
    },
    Scenario {
        name: "Ack latency",
        peers: &[STOCK, WORKER],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        // The generator needs a member, and waits only for the acks if that member is a slow reader.
        load: Load::Generator("broadcast --members 1 --slow 100%@1MB --publishers 1 --outstanding 1 --duration 4s"),
        metrics: &[
            Metric { heading: "p50 ms", pointer: "/step/latency/publish/p50_ms" },
            Metric { heading: "p99 ms", pointer: "/step/latency/publish/p99_ms" },
            Metric { heading: "CPU µs per request", pointer: "/message_cpu_us" },
        ],
    },
    Scenario {
        name: "Site",
        peers: &[NGINX, START],
        sharing: Sharing::Cluster,
        wire: Wire::Tls,
        load: Load::Script("site", 200),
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
        name: "Deploy",
        peers: &[REDIS, RESUME],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Script("deploy", 10_000),
        metrics: &[
            Metric { heading: "disconnects", pointer: "/disconnects" },
            Metric { heading: "lost", pointer: "/lost" },
            Metric { heading: "pause p99 ms", pointer: "/pause/p99" },
            Metric { heading: "longest pause ms", pointer: "/pause/max" },
            Metric { heading: "handover p99 ms", pointer: "/handover/p99" },
            Metric { heading: "longest handover ms", pointer: "/handover/max" },
        ],
    },
];
