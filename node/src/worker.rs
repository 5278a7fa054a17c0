//! The worker protocol, and the state that all threads share about a linked worker.
//!
//! A worker is an application process that owns client connections; `docs/reference/worker-protocol.md` specifies its
//! link to a node. `links` reads and writes the link, and `shard::workers` applies its commands.
//!
//! | Module | Job |
//! |---|---|
//! | `command`, `verdict`, `handover_reply`, `decode` | The frames that a worker sends, and their decoder |
//! | `event` | Encodes the frames that a node sends |
//! | `envelope` | The frames that tunnel a worker's links to other nodes through its own node |
//! | `packet` | A Socket.IO packet from a worker, encoded once for all recipients |
//! | `link` | One link's credit, load and lifetime |
//! | `choice` | The worker for a new connection |
//! | `continuity` | Whether a worker's new link continues its earlier one |
//! | `causes` | Causal order: delays a worker's operation until those that may have caused it have reached this node |
//! | `losses`, `notices` | The rooms that lost operations addressed, so that only their members are disconnected |
//! | `tails`, `resend` | Each worker's last operations, for the nodes that it has not reached |
//! | `clocks` | How far the peers' clocks are from this node's |
//! | `output` | The frames that wait to be sent on a link |
//! | `admissions` | Whether a worker admits its new clients |
//! | `calls` | How a worker has handled each event name |
//! | `profile` | Which workers may serve clients |
//! | `registry` | The links of this node |
//! | `placement` | The shard whose thread reads and writes each link |
//! | `reconnects` | Orders a polling client's new connection behind its old one |
//! | `journal` | The workers' recent operations, for connection state recovery |
//! | `reports` | Snapshots of connected sessions, for recovery if a worker and its node are lost together |
//! | `replay` | The names of the events that are stored for a replay |
//! | `page_rooms` | The rooms that each page has had, which have no replay after its next connect |
//! | `retained`, `values` | Which event names `replay.retain` covers, and how a room's latest event of each is stored |
//! | `rooms` | The names under which the node knows the workers' rooms |
//! | `room_types` | Keeps the room named by the number 7 apart from the room named by the string "7" |
//! | `user` | The user that a worker names for a socket |
//! | `route`, `rendezvous` | The keys of `workers.route_by`, and the worker for each |
//! | `key_hints` | Which worker had each key last |
//! | `recorder` | Watches the tabs of `starling check` |
//! | `census` | Which workers have those keys, on all nodes |
//! | `memberships` | Counts the sockets in the application's rooms |
//! | `external` | Where the HTTP API and the Redis bridge have sent events |
//! | `batch` | What a link passes to a shard |
//! | `room_index` | Which shards may have members of a room |
//! | `progress` | How many of a link's operations each shard has processed |
//! | `emitted` | The batches of emitters |

pub(crate) mod admissions;
pub(crate) mod batch;
pub(crate) mod calls;
pub(crate) mod causes;
pub(crate) mod census;
pub(crate) mod choice;
pub(crate) mod clocks;
pub(crate) mod command;
pub(crate) mod continuity;
pub(crate) mod decode;
pub(crate) mod emitted;
pub(crate) mod envelope;
pub(crate) mod event;
pub(crate) mod exception;
pub(crate) mod external;
mod fields;
pub(crate) mod handover_reply;
pub(crate) mod journal;
pub(crate) mod key_hints;
pub(crate) mod link;
pub(crate) mod losses;
pub(crate) mod memberships;
pub(crate) mod notices;
mod output;
pub(crate) mod pacing;
pub(crate) mod packet;
pub(crate) mod page_rooms;
mod placement;
pub(crate) mod profile;
pub(crate) mod progress;
mod reconnects;
pub(crate) mod recorder;
pub(crate) mod registry;
pub(crate) mod rendezvous;
pub(crate) mod replay;
pub(crate) mod reports;
mod resend;
pub(crate) mod retained;
pub(crate) mod room_index;
pub(crate) mod room_types;
pub(crate) mod rooms;
pub(crate) mod route;
pub(crate) mod tails;
pub(crate) mod timings;
pub(crate) mod user;
pub(crate) mod values;
pub(crate) mod verdict;

/// The value of the `Upgrade` header.
pub(crate) const PROTOCOL: &str = "starling-worker/1";

/// The revision of the worker protocol that this node implements. It is announced to workers, and to the nodes that
/// forward their links. If they expect a higher one, they refuse the link or use fewer features.
pub(crate) const REVISION: u16 = 7;

/// Starts the deduplication id of a worker's publish. In worker mode no other publisher may use it.
pub(crate) const PUBLISH_ID_PREFIX: char = '\u{1}';

/// The deduplication id of a worker's publish.
pub(crate) fn publish_id(worker: &str, number: u64) -> String {
    format!("{PUBLISH_ID_PREFIX}{worker}-{number}")
}

/// The worker and the number in a [`publish_id`].
pub(crate) fn parse_publish_id(id: &str) -> Option<(&str, u64)> {
    let (worker, number) = id.strip_prefix(PUBLISH_ID_PREFIX)?.split_once('-')?;
    Some((worker, number.parse().ok()?))
}

/// Identifies a client connection on a link. It contains the number of the connection's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ConnId(u64);

impl ConnId {
    /// A node has at most this many shards.
    const SHARDS: u64 = 64;

    /// The id of a shard's connection number `serial`.
    pub(crate) fn new(shard: u8, serial: u64) -> ConnId {
        ConnId(serial * ConnId::SHARDS + u64::from(shard))
    }

    pub(crate) fn shard(self) -> usize {
        (self.0 % ConnId::SHARDS) as usize
    }
}

/// Identifies a `VACATE` on a link. It contains the number of the shard that sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct VacateId(u32);

impl VacateId {
    const SHARDS: u32 = 64;

    pub(crate) fn new(shard: u8, serial: u32) -> VacateId {
        VacateId(serial.wrapping_mul(VacateId::SHARDS) + u32::from(shard))
    }

    pub(crate) fn shard(self) -> usize {
        (self.0 % VacateId::SHARDS) as usize
    }
}

/// The worker broke the protocol or is refused, which ends its link.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    #[error("a frame's length must be between 1 byte and 256 MiB, but is {0}")]
    Length(usize),
    #[error("the first frame's length must be at most 64 KiB, but is {0}")]
    HelloLength(usize),
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    #[error("malformed frame of kind {kind}: {problem}")]
    Malformed { kind: u8, problem: String },
    #[error("HELLO must be the first frame, and only the first")]
    Hello,
    #[error("the worker {0:?} has a package older than 0.8.0: upgrade starling-worker to 0.8.0 or later")]
    Outdated(String),
    #[error("HELLO must be followed by as many notices as it states")]
    Notices,
    #[error("an envelope must contain whole frames")]
    PartialFrame,
    #[error("an envelope needs a link whose WELCOME has settings.carries")]
    NoCarrier,
    #[error("{0}")]
    Refused(String),
    #[error("a batch must consist of at most 4,096 whole frames of the kinds BROADCAST, BULK_* and RELAY")]
    Batch,
}
