//! The benchmark scenarios for clusters of three servers, and the peers that they compare.
//!
//! The servers, the broker and the generator share the machine.

use super::peers::{EMIT, Peer, Program};
use super::suite::{CORES, CPU, LOST, Metric, P50, P99, RATE, REORDERED, Scenario, Sharing, Suite, small_rooms};
use super::three_servers;
use super::wire::Wire;

const SOCKET_IO: &str = "socket.io, Redis";
const SOCKETIOXIDE: &str = "socketioxide, Redis";
const NATS: &str = "nats";
const STARLING: &str = "starling";

const LOCAL: Metric = Metric { heading: "p99 ms on the publisher's server", pointer: "/step/latency/local/p99_ms" };
const REMOTE: Metric = Metric { heading: "on another", pointer: "/step/latency/remote/p99_ms" };
const ORDERS: Metric = Metric { heading: "orders", pointer: "/step/orders" };
const MESH: Metric = Metric { heading: "mesh CPU µs per message", pointer: "/mesh/message_us" };
const IDLE_MESH: Metric = Metric { heading: "µs/s when idle", pointer: "/mesh/idle_us" };
const STEADY: &[Metric] = &[P50, P99, LOCAL, REMOTE, CPU, LOST, ORDERS, MESH, IDLE_MESH];

pub(super) static SUITE: Suite = Suite {
    title: "Cluster benchmarks",
    summary: "Three nodes with built-in rooms, against three servers with Redis or NATS. In a large room Starling \
            delivers the most, and is the only one whose members all see one order under load. In small rooms it \
            needs more CPU time than socketioxide and NATS, because it replicates each message before delivering \
            it.",
    charts: &["Saturated", "Small rooms"],
    method: "Three servers, their Redis if they need one, and the load generator share one machine. The members of \
            each room and the publishers are spread over the servers. `starling` stores and replicates every message. \
            `orders` is the number of different message orders that members observed. CPU time includes Redis. The \
            two `µs` columns are the CPU time of Starling's mesh threads per message, and of one idle node's mesh \
            thread.\n\n\
            [The notation](benchmarks.md#method) is that of the other benchmarks.",
    file: "docs/benchmarks-cluster.md",
    options: " --cluster",
    scenarios: SCENARIOS,
    peers: PEERS,
    ratios: &[],
    generator_core: None,
    start: three_servers::start,
};

const PEERS: &[Peer] = &[
    Peer { name: SOCKET_IO, program: Program::SocketIo, generator_options: EMIT, options: &[] },
    Peer { name: SOCKETIOXIDE, program: Program::Rust("socketioxide-peer"), generator_options: EMIT, options: &[] },
    Peer { name: NATS, program: Program::Nats, generator_options: &["--dialect", "nats"], options: &[] },
    Peer { name: STARLING, program: Program::Starling, generator_options: &[], options: &[] },
];

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "10 a second",
        shows: "one room of 3,000 members and three publishers, 10 messages a second of 128 B",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--publishers", "3", "--rate", "10", "--duration", "8s"],
        metrics: STEADY,
    },
    Scenario {
        name: "100 a second",
        shows: "the same room, 100 messages a second",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--publishers", "3", "--rate", "100", "--duration", "8s"],
        metrics: STEADY,
    },
    Scenario {
        name: "Saturated",
        shows: "the same room, each publisher with sixteen messages in flight",
        peers: &[],
        sharing: Sharing::Alone,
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
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--publishers", "3", "--outstanding", "4", "--duration", "5s"],
        metrics: &[RATE, CPU, CORES, LOST, REORDERED, ORDERS],
    },
    Scenario {
        name: "Small rooms",
        shows: "1,000 rooms of 10 members; 30 publishers, each to its own room, send 1,000 messages a second of \
                128 B in total",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &small_rooms("30", ["--rate", "1000"], "5s"),
        metrics: &[CPU, P50, P99, LOCAL, REMOTE, LOST, ORDERS],
    },
    Scenario {
        name: "Small rooms, saturated",
        shows: "the same rooms, 64 of them with a message in flight",
        peers: &[],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &small_rooms("64", ["--outstanding", "1"], "5s"),
        metrics: &[RATE, CPU, CORES, LOST, REORDERED, ORDERS],
    },
];
