//! The benchmark scenarios for built-in rooms, on one node and on a cluster, and the peers that each compares.
//!
//! Invariant: each scenario is as short as accuracy allows. Results vary between rounds rather than within one.

use super::peers::{EMIT, Level, Peer, Program};
use super::suite::{CORES, CPU, LOST, Load, Metric, RATE, REORDERED, SATURATED, Scenario, Sharing, Suite};
use super::wire::Wire;

const FLOOR: &str = "floor-write";
const SOCKET_IO: &str = "socket.io";
const SOCKETIOXIDE: &str = "socketioxide";
const UWEBSOCKETS: &str = "uWebSockets";
const SOCKET_IO_REDIS: &str = "socket.io, Redis";
const SOCKETIOXIDE_REDIS: &str = "socketioxide, Redis";
const NATS: &str = "nats";
const JETSTREAM: &str = "nats, JetStream";
const STARLING: &str = "starling";
const WORKERS: &str = "workers";

const P50: Metric = Metric { heading: "p50 ms", pointer: "/step/latency/deliver/p50_ms" };
const P99: Metric = Metric { heading: "p99 ms", pointer: "/step/latency/deliver/p99_ms" };
const LAST: Metric = Metric { heading: "last member p50 ms", pointer: "/step/latency/last/p50_ms" };
const MEMORY: Metric = Metric { heading: "server memory, B", pointer: "/step/server/rss_bytes" };
const TRAFFIC: Metric = Metric { heading: "B per delivery", pointer: "/step/bytes_per_delivery" };
const ORDERS: Metric = Metric { heading: "orders", pointer: "/step/orders" };
const IDLE_MEMORY: Metric =
    Metric { heading: "memory per idle connection, B", pointer: "/step/server/rss_bytes_per_connection" };

pub(super) static SUITE: Suite = Suite {
    file: "docs/benchmarks-rooms.md",
    scenarios: SCENARIOS,
    peers: &[
        Peer::new(FLOOR, Program::Rust("floor"), EMIT),
        Peer::new(SOCKET_IO, Program::SocketIo, EMIT),
        Peer::new(SOCKETIOXIDE, Program::Rust("socketioxide-peer"), EMIT),
        Peer::new(UWEBSOCKETS, Program::UWebSockets, EMIT),
        Peer::new(SOCKET_IO_REDIS, Program::SocketIo, EMIT),
        Peer::new(SOCKETIOXIDE_REDIS, Program::Rust("socketioxide-peer"), EMIT),
        Peer::new(NATS, Program::Nats, &["--dialect", "nats"]),
        Peer::new(JETSTREAM, Program::JetStream, &["--dialect", "jetstream"]),
        Peer::new(STARLING, Program::Starling, &[]),
        Peer::new(WORKERS, Program::Worker(Level::Default), EMIT),
    ],
    ratios: &[
        (STARLING, FLOOR),
        (STARLING, SOCKET_IO),
        (STARLING, SOCKETIOXIDE),
        (STARLING, UWEBSOCKETS),
        (STARLING, JETSTREAM),
        (WORKERS, SOCKET_IO_REDIS),
    ],
};

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "Steady rate",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Generator("broadcast --members 3000 --rate 10 --duration 8s"),
        metrics: &[P50, P99, LAST, CPU, LOST],
    },
    Scenario {
        name: "Sixteen in flight",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, NATS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Generator("broadcast --members 1000 --outstanding 16 --duration 4s"),
        metrics: SATURATED,
    },
    Scenario {
        name: "Small rooms",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: Load::Generator("broadcast --members 10000 --rooms 1000 --publishers 64 --outstanding 1 --duration 4s"),
        metrics: SATURATED,
    },
    Scenario {
        name: "Idle",
        // The remaining servers are left out because they send no heartbeats, or fewer.
        peers: &[SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Together,
        wire: Wire::Plain,
        load: Load::Generator("idle --plain --rooms 1000 --publishers 1 --plan 0..10000@3333ms, hold 55s, hold 100ms"),
        metrics: &[
            Metric { heading: "CPU-s of heartbeats", pointer: "/first/server/cpu_seconds" },
            IDLE_MEMORY,
            Metric { heading: "directly after connecting", pointer: "/first/server/rss_bytes_per_connection" },
        ],
    },
    Scenario {
        name: "Compression",
        peers: &[SOCKET_IO, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Compressed,
        load: Load::Generator("broadcast --members 1000 --outstanding 4 --payload 2048 --duration 4s"),
        metrics: &[RATE, CPU, TRAFFIC, MEMORY, CORES, LOST],
    },
    Scenario {
        name: "TLS connections",
        peers: &[SOCKET_IO, UWEBSOCKETS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Tls,
        load: Load::Generator("idle --rooms 500 --publishers 1 --plan 0..5000@1ms, hold 10s, hold 100ms"),
        metrics: &[
            Metric { heading: "handshakes/s", pointer: "/first/ramp/connections_per_second" },
            Metric { heading: "CPU ms per handshake", pointer: "/first/ramp/server_cpu_seconds_per_thousand" },
            Metric { heading: "generator cores", pointer: "/first/ramp/generator_cores" },
            IDLE_MEMORY,
        ],
    },
    Scenario {
        name: "Cluster, large room",
        peers: &[SOCKET_IO_REDIS, SOCKETIOXIDE_REDIS, NATS, STARLING],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: Load::Generator("broadcast --members 3000 --publishers 3 --outstanding 16 --duration 6s"),
        metrics: &[RATE, CPU, CORES, LOST, REORDERED, ORDERS],
    },
    Scenario {
        name: "Cluster, small rooms",
        peers: &[SOCKET_IO_REDIS, SOCKETIOXIDE_REDIS, NATS, JETSTREAM, STARLING, WORKERS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: Load::Generator("broadcast --members 10000,10000 --rooms 1000 --publishers 30 --rate 1000 --duration 5s"),
        metrics: &[CPU, P50, P99, LOST],
    },
];
