//! The benchmark scenarios for clusters, and the peers that they compare.
//!
//! The servers, the broker and the generator share the machine.

use super::peers::{EMIT, Level, Peer, Program};
use super::suite::{CORES, CPU, LOST, Metric, P50, P99, RATE, REORDERED, Scenario, Sharing, Suite, rooms, small_rooms};
use super::wire::Wire;

const SOCKET_IO: &str = "socket.io, Redis";
const SOCKETIOXIDE: &str = "socketioxide, Redis";
const NATS: &str = "nats";
const JETSTREAM: &str = "nats, JetStream";
const STARLING: &str = "starling";
const VOLATILE: &str = "starling, volatile";
const WORKERS: &str = "workers";
const FOUR_SHARDS: &str = "starling, four shards";
const SIZES: [&str; 6] =
    [STARLING, "starling, 6 nodes", "starling, 12 nodes", WORKERS, "workers, 6 nodes", "workers, 12 nodes"];
const LARGE_ROOM: &[&str] = &[SOCKET_IO, SOCKETIOXIDE, NATS, STARLING];
const SMALL_ROOMS: &[&str] = &[SOCKET_IO, SOCKETIOXIDE, NATS, JETSTREAM, STARLING, WORKERS];
const WITH_WORKERS: Program = Program::Worker(Level::Default);

const LOCAL: Metric = Metric { heading: "p99 ms on the publisher's server", pointer: "/step/latency/local/p99_ms" };
const REMOTE: Metric = Metric { heading: "on another", pointer: "/step/latency/remote/p99_ms" };
const ORDERS: Metric = Metric { heading: "orders", pointer: "/step/orders" };
const MESH: Metric = Metric { heading: "mesh CPU µs per message", pointer: "/mesh/message_us" };
const IDLE_MESH: Metric = Metric { heading: "µs/s when idle", pointer: "/mesh/idle_us" };
const STEADY: &[Metric] = &[P50, P99, LOCAL, REMOTE, CPU, LOST, ORDERS, MESH, IDLE_MESH];

pub(super) static SUITE: Suite = Suite {
    title: "Cluster benchmarks",
    summary: "Three nodes with built-in rooms, against three servers with Redis or NATS. In a large room Starling is \
            the only one whose members all see one order under load. In small rooms it replicates each message before \
            delivering it, so its equal is JetStream. The equal of a server with Redis is its volatile messages.",
    charts: &["Saturated", "Small rooms"],
    method: "Three servers, their Redis if they need one, and the load generator share one machine. The members of \
            each room and the publishers are spread over the servers. `starling` stores and replicates every message, \
            as does `JetStream` with a stream of three replicas. `volatile` messages are not stored, like those of \
            the servers with Redis. `workers` is the `socket.io` application with three \
            worker processes behind the nodes, instead of Redis. `orders` is the number of different message orders \
            that members observed. CPU time includes Redis and the workers. Scenarios with workers \
            follow five seconds of warm-up, in which Node.js compiles its code. The \
            two `µs` columns are the CPU time of Starling's mesh threads per message, and of one idle node's mesh \
            thread.\n\n\
            [The notation](benchmarks.md#method) is that of the other benchmarks.",
    file: "docs/benchmarks-cluster.md",
    options: " --cluster",
    scenarios: SCENARIOS,
    peers: PEERS,
    ratios: &[(STARLING, JETSTREAM), (VOLATILE, SOCKETIOXIDE), (WORKERS, SOCKET_IO)],
};

const PEERS: &[Peer] = &[
    Peer::new(SOCKET_IO, Program::SocketIo, EMIT),
    Peer::new(SOCKETIOXIDE, Program::Rust("socketioxide-peer"), EMIT),
    Peer::new(NATS, Program::Nats, &["--dialect", "nats"]),
    Peer::new(JETSTREAM, Program::JetStream, &["--dialect", "jetstream"]),
    Peer::new(STARLING, Program::Starling, &[]),
    Peer::new(VOLATILE, Program::Starling, &["--dialect", "volatile"]),
    Peer { servers: 6, ..Peer::new(SIZES[1], Program::Starling, &[]) },
    Peer { servers: 12, ..Peer::new(SIZES[2], Program::Starling, &[]) },
    Peer { options: &["--shards", "4"], ..Peer::new(FOUR_SHARDS, Program::Starling, &[]) },
    Peer::new(WORKERS, WITH_WORKERS, EMIT),
    Peer { servers: 6, ..Peer::new(SIZES[4], WITH_WORKERS, EMIT) },
    Peer { servers: 12, ..Peer::new(SIZES[5], WITH_WORKERS, EMIT) },
];

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "10 a second",
        shows: "one room of 3,000 members and three publishers, 10 messages a second of 128 B",
        peers: LARGE_ROOM,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--publishers", "3", "--rate", "10", "--duration", "8s"],
        metrics: STEADY,
    },
    Scenario {
        name: "100 a second",
        shows: "the same room, 100 messages a second",
        peers: LARGE_ROOM,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--publishers", "3", "--rate", "100", "--duration", "8s"],
        metrics: STEADY,
    },
    Scenario {
        name: "Saturated",
        shows: "the same room, each publisher with sixteen messages in flight",
        peers: LARGE_ROOM,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &[
            "run",
            "broadcast",
            "--members",
            "3000",
            "--publishers",
            "3",
            "--outstanding",
            "16",
            "--duration",
            "6s",
        ],
        metrics: &[RATE, CPU, CORES, LOST, REORDERED, ORDERS],
    },
    Scenario {
        name: "Four in flight",
        shows: "the same room, each publisher with four messages in flight",
        peers: LARGE_ROOM,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--publishers", "3", "--outstanding", "4", "--duration", "5s"],
        metrics: &[RATE, CPU, CORES, LOST, REORDERED, ORDERS],
    },
    Scenario {
        name: "Small rooms",
        shows: "1,000 rooms of 10 members; 30 publishers, each to its own room, send 1,000 messages a second of \
                128 B in total",
        peers: SMALL_ROOMS,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &rooms(["10000,10000", "1000", "30"], ["--rate", "1000"], "5s"),
        metrics: &[CPU, P50, P99, LOCAL, REMOTE, LOST, ORDERS],
    },
    Scenario {
        name: "Small rooms, saturated",
        shows: "the same rooms, 64 of them with a message in flight",
        peers: SMALL_ROOMS,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &rooms(["10000,10000", "1000", "64"], ["--outstanding", "1"], "5s"),
        metrics: &[RATE, CPU, CORES, LOST, REORDERED, ORDERS],
    },
    Scenario {
        name: "Volatile messages",
        shows: "the load of `Small rooms` without its warm-up, on servers that store nothing",
        peers: &[SOCKETIOXIDE, VOLATILE],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &small_rooms("30", ["--rate", "1000"], "5s"),
        metrics: &[CPU, P50, P99, LOST, REORDERED],
    },
    Scenario {
        name: "Mesh thread",
        shows: "saturated small rooms on nodes with four shards",
        peers: &[FOUR_SHARDS],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &small_rooms("64", ["--outstanding", "1"], "20s"),
        metrics: &[Metric { heading: "% of the CPU time in mesh threads", pointer: "/mesh/percent" }, RATE, LOST],
    },
    Scenario {
        name: "Cluster size",
        shows: "120 rooms of one member receive 1,000 messages a second in total",
        peers: &SIZES,
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &rooms(["120,120", "120", "120"], ["--rate", "1000"], "5s"),
        metrics: &[CPU, P50, P99, LOST],
    },
    Scenario {
        name: "Hot room",
        shows: "one room of 30 members; three publishers keep 1,000 messages of 1,500 B in flight each",
        peers: &[JETSTREAM, STARLING],
        sharing: Sharing::Cluster,
        wire: Wire::Plain,
        load: &[
            "run",
            "broadcast",
            "--members",
            "30",
            "--publishers",
            "3",
            "--outstanding",
            "1000",
            "--payload",
            "1500",
            "--duration",
            "5s",
        ],
        metrics: &[Metric { heading: "messages/s", pointer: "/message/per_second" }, CPU, LOST, REORDERED],
    },
];
