//! The benchmark scenarios for one server on its own core, and the peers that each compares.
//!
//! Invariant: each scenario is as short as accuracy allows. A saturated server delivers a million messages in any of
//! these durations, and results vary between rounds rather than within one.

use super::http::WRK;
use super::peers::{EMIT, Peer, Program};
use super::suite::{CORES, CPU, LOST, Metric, P50, P99, RATE, REORDERED, Scenario, Sharing, Suite, small_rooms};
use super::wire::Wire;

const FLOOR: &str = "floor-write";
const CONTROL: &str = "floor-write again";
const SOCKET_IO: &str = "socket.io";
const SOCKETIOXIDE: &str = "socketioxide";
const UWEBSOCKETS: &str = "uWebSockets";
const NATS: &str = "nats";
const STARLING: &str = "starling";
const NO_HISTORY: &str = "starling, history off";
const UNACKED: &str = "starling, acks off";
const BARE: &str = "starling, history and acks off";
const RECOVERY: &str = "starling, recovery";

const LAST: Metric = Metric { heading: "last member p50 ms", pointer: "/step/latency/last/p50_ms" };
const MEMORY: Metric = Metric { heading: "server memory, B", pointer: "/step/server/rss_bytes" };
const SATURATED: &[Metric] = &[RATE, CPU, CORES, LOST, REORDERED];
const SLICED: &[Metric] = &[RATE, CPU, LOST, REORDERED];
const FOUND: &[Metric] = &[
    Metric { heading: "messages/s", pointer: "/found/rate" },
    Metric { heading: "too many messages/s", pointer: "/found/failed_at" },
];

pub(super) static SUITE: Suite = Suite {
    title: "Benchmarks",
    summary: "One node with built-in rooms, against other servers. A *delivery* is one message to one client. \
            Starling leads when several messages are in flight to a large room, because it writes them to each \
            client in one system call. With one message in flight, or in small rooms, it is about as fast as \
            uWebSockets, which needs less memory.",
    charts: &["Sixteen in flight, sliced", "Small rooms"],
    method: "The server runs on core 0 and the load generator on core 1, over loopback. `floor-write` is a baseline \
            that only writes prepared bytes, with one system call per delivery. Only `starling` stores history and \
            acknowledges each publish; its variants turn `history` or `acks` off, or connection state `recovery` on. \
            `nats` uses its own protocol over TCP. In a *time-sliced* run all servers are under load together and \
            alternate on the core within each second, which cancels changes in the machine's speed.\n\n\
            Each round runs every peer on fresh servers. Values are medians, with the range in brackets. \
            A difference counts only if it has three rounds, and the ranges do not overlap. Time-sliced runs then also \
            have the median of their per-round ratios. **Compare within a table only:** \
            absolute values vary with the machine, even between rounds. † marks a run in which the load \
            generator fell behind, so the server may be faster. Background load is the peak CPU use of other \
            programs.",
    file: "docs/benchmarks.md",
    options: "",
    scenarios: SCENARIOS,
    peers: PEERS,
    ratios: &[
        (STARLING, FLOOR),
        (STARLING, SOCKET_IO),
        (STARLING, SOCKETIOXIDE),
        (STARLING, UWEBSOCKETS),
        (NO_HISTORY, FLOOR),
        (NO_HISTORY, UWEBSOCKETS),
        (UNACKED, FLOOR),
        (BARE, FLOOR),
        (CONTROL, FLOOR),
    ],
};

const ACKS_OFF: &[&str] = &["--dialect", "unacked"];
const HISTORY_OFF: &[&str] = &["--config", "bench/peers/history-off.toml"];

const PEERS: &[Peer] = &[
    Peer::new(FLOOR, Program::Rust("floor"), EMIT),
    Peer::new(SOCKET_IO, Program::SocketIo, EMIT),
    Peer::new(SOCKETIOXIDE, Program::Rust("socketioxide-peer"), EMIT),
    Peer::new(UWEBSOCKETS, Program::UWebSockets, EMIT),
    Peer::new(CONTROL, Program::Rust("floor"), EMIT),
    Peer::new(NATS, Program::Nats, &["--dialect", "nats"]),
    Peer::new(STARLING, Program::Starling, &[]),
    Peer { options: HISTORY_OFF, ..Peer::new(NO_HISTORY, Program::Starling, &[]) },
    Peer::new(UNACKED, Program::Starling, ACKS_OFF),
    Peer { options: HISTORY_OFF, ..Peer::new(BARE, Program::Starling, ACKS_OFF) },
    Peer::new(RECOVERY, Program::Starling, &["--auth", r#"{"recovery":true}"#]),
];

const ONE_OUTSTANDING: [&str; 2] = ["--outstanding", "1"];
const TLS_PEERS: &[&str] = &[SOCKET_IO, UWEBSOCKETS, STARLING];
const TRAFFIC: Metric = Metric { heading: "B per delivery", pointer: "/step/bytes_per_delivery" };
const GENERATOR: Metric = Metric { heading: "generator cores", pointer: "/step/generator/cores/0" };

const fn one_room(outstanding: &'static str, payload: &'static str) -> [&'static str; 10] {
    ["run", "broadcast", "--members", "1000", "--outstanding", outstanding, "--payload", payload, "--duration", "4s"]
}

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "Steady rate",
        shows: "one room of 3,000 members, 10 messages a second of 128 B",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING, RECOVERY],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "3000", "--rate", "10", "--duration", "8s"],
        metrics: &[P50, P99, LAST, CPU, LOST],
    },
    // On a slow machine, some servers need more than 50 ms to deliver one message to 3,000 members, so no rate meets
    // the default limit.
    Scenario {
        name: "Highest rate, 100 ms",
        shows: "one room of 3,000 members: the highest rate with a p99 below 100 ms and nothing lost",
        peers: &[SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[
            "find",
            "broadcast",
            "--members",
            "3000",
            "--rate",
            "40",
            "--each",
            "2s",
            "--within",
            "1.2",
            "--slo",
            "deliver.p99<100ms",
        ],
        metrics: FOUND,
    },
    Scenario {
        name: "One in flight, sliced",
        shows: "one room of 1,000 members, one message in flight, time-sliced; the second baseline shows the error",
        peers: &[FLOOR, SOCKETIOXIDE, UWEBSOCKETS, CONTROL, STARLING],
        sharing: Sharing::Sliced,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "1000", "--outstanding", "1", "--duration", "30s"],
        metrics: SLICED,
    },
    Scenario {
        name: "Sixteen in flight",
        shows: "one room of 1,000 members, sixteen messages in flight",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, NATS, STARLING, NO_HISTORY, RECOVERY],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "1000", "--outstanding", "16", "--duration", "4s"],
        metrics: SATURATED,
    },
    Scenario {
        name: "Sixteen in flight, sliced",
        shows: "the same, time-sliced",
        peers: &[SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING, NO_HISTORY],
        sharing: Sharing::Sliced,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "1000", "--outstanding", "16", "--duration", "20s"],
        metrics: SLICED,
    },
    Scenario {
        name: "Sixteen publishers",
        shows: "the same, time-sliced, with one publisher per message in flight",
        peers: &[SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Sliced,
        wire: Wire::Plain,
        load: &[
            "run",
            "broadcast",
            "--members",
            "1000",
            "--publishers",
            "16",
            "--outstanding",
            "1",
            "--duration",
            "12s",
        ],
        metrics: SLICED,
    },
    Scenario {
        name: "Burst of 100",
        shows: "one room of 1,000 members, a hundred messages in flight",
        peers: &[SOCKETIOXIDE, UWEBSOCKETS, NATS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "1000", "--outstanding", "100", "--duration", "4s"],
        metrics: SATURATED,
    },
    Scenario {
        name: "Burst of 400",
        shows: "one room of 1,000 members, four hundred messages in flight",
        peers: &[SOCKETIOXIDE, UWEBSOCKETS, NATS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "1000", "--outstanding", "400", "--duration", "4s"],
        metrics: SATURATED,
    },
    Scenario {
        name: "Small rooms",
        shows: "1,000 rooms of 10 members, 64 of them with a message in flight",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING, NO_HISTORY],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &small_rooms("64", ONE_OUTSTANDING, "4s"),
        metrics: SATURATED,
    },
    Scenario {
        name: "Small rooms, sliced",
        shows: "the same, time-sliced",
        peers: &[FLOOR, UWEBSOCKETS, STARLING, NO_HISTORY, UNACKED, BARE],
        sharing: Sharing::Sliced,
        wire: Wire::Plain,
        load: &small_rooms("64", ONE_OUTSTANDING, "20s"),
        metrics: SLICED,
    },
    Scenario {
        name: "Small rooms, steady",
        shows: "the same rooms; 30 publishers, each to its own room, send 1,000 messages a second in total",
        peers: &[FLOOR, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &small_rooms("30", ["--rate", "1000"], "4s"),
        metrics: &[P50, P99, CPU, LOST],
    },
    Scenario {
        name: "Large room",
        shows: "one room of 19,000 members, one message a second",
        peers: &[FLOOR, SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &["run", "broadcast", "--members", "19000", "--rate", "1", "--duration", "8s"],
        metrics: &[P50, LAST, CPU, MEMORY, LOST],
    },
    Scenario {
        name: "Idle",
        shows: "10,000 idle members of 1,000 rooms for 55 seconds; all servers run together",
        // The remaining servers are left out because they send no heartbeats, or fewer.
        peers: &[SOCKET_IO, SOCKETIOXIDE, UWEBSOCKETS, STARLING],
        sharing: Sharing::Together,
        wire: Wire::Plain,
        load: &[
            "run",
            "idle",
            "--plain",
            "--rooms",
            "1000",
            "--publishers",
            "1",
            "--plan",
            "0..10000@3333ms, hold 55s, hold 100ms",
        ],
        metrics: &[
            Metric { heading: "CPU-s of heartbeats", pointer: "/first/server/cpu_seconds" },
            Metric { heading: "memory per idle connection, B", pointer: "/step/server/rss_bytes_per_connection" },
            Metric { heading: "directly after connecting", pointer: "/first/server/rss_bytes_per_connection" },
        ],
    },
    Scenario {
        name: "Compression",
        shows: "one room of 1,000 members that offer permessage-deflate as browsers do, four messages of 2,048 B of \
                varying JSON records in flight; Socket.IO has `perMessageDeflate` on",
        peers: &[SOCKET_IO, STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Compressed,
        load: &one_room("4", "2048"),
        metrics: &[RATE, CPU, TRAFFIC, MEMORY, CORES, LOST],
    },
    Scenario {
        name: "TLS, one in flight",
        shows: "one room of 1,000 members with TLS, one message of 128 B in flight",
        peers: TLS_PEERS,
        sharing: Sharing::Alone,
        wire: Wire::Tls,
        load: &one_room("1", "128"),
        metrics: &[RATE, CPU, CORES, GENERATOR, LOST],
    },
    Scenario {
        name: "TLS, sixteen in flight",
        shows: "the same with sixteen messages in flight",
        peers: TLS_PEERS,
        sharing: Sharing::Alone,
        wire: Wire::Tls,
        load: &one_room("16", "128"),
        metrics: &[RATE, CPU, CORES, GENERATOR, LOST],
    },
    Scenario {
        name: "TLS connections",
        shows: "5,000 clients connect, 256 at a time, each with a full TLS handshake (ECDSA P-256), the WebSocket \
                upgrade and a join; memory is read after 10 idle seconds",
        peers: TLS_PEERS,
        sharing: Sharing::Alone,
        wire: Wire::Tls,
        load: &["run", "idle", "--rooms", "500", "--publishers", "1", "--plan", "0..5000@1ms, hold 10s, hold 100ms"],
        metrics: &[
            Metric { heading: "handshakes/s", pointer: "/first/ramp/connections_per_second" },
            Metric { heading: "CPU ms per handshake", pointer: "/first/ramp/server_cpu_seconds_per_thousand" },
            Metric { heading: "generator cores", pointer: "/first/ramp/generator_cores" },
            Metric { heading: "memory per idle connection, B", pointer: "/step/server/rss_bytes_per_connection" },
        ],
    },
    Scenario {
        name: "HTTP API",
        shows: "wrk publishes 128 B to 1,000 rooms over 64 connections, after as many seconds of `GET /livez`",
        peers: &[STARLING],
        sharing: Sharing::Alone,
        wire: Wire::Plain,
        load: &[WRK, "--threads=1", "--connections=64", "--duration=5s"],
        metrics: &[
            Metric { heading: "publishes/s", pointer: "/publish/per_second" },
            Metric { heading: "CPU µs per publish", pointer: "/publish/cpu_us" },
            Metric { heading: "CPU µs per probe", pointer: "/probe/cpu_us" },
        ],
    },
];
