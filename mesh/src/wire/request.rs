//! The requests that nodes send on their own streams, unordered with respect to the lanes, and their replies.
//!
//! As in `message`, encodings never change, and decoding never panics and is bounded.

use bincode::{BorrowDecode, Encode};
use bytes::Bytes;

use super::{
    message::{DecodeError, config, decode_whole},
    sockets::{Action, Audience},
    term::Term,
};

/// A request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Request<'a> {
    /// Reads up to `count` frames of `room` with `after < n ≤ upto`, from one end of that range.
    History {
        /// `RoomKey` bytes.
        room: &'a [u8],
        /// The exclusive lower bound. Both bounds apply only if the slot's epoch is `of`.
        after: u64,
        /// The inclusive upper bound.
        upto: u64,
        /// The epoch that the bounds belong to; 0 for none.
        of: u64,
        /// The maximum number of frames to return.
        count: u32,
        /// Whether to return the newest frames of the range instead of the oldest.
        newest: bool,
        /// The history size: only this many of the room's newest frames are eligible.
        size: u32,
        /// The retention limit: only frames from this time on are eligible, in Unix milliseconds.
        oldest_ms: u64,
    },
    /// The node's metrics for `GET /api/cluster`. The reply is `NodeMetrics`.
    Figures,
    /// The presence list of `room`.
    Presence {
        /// `RoomKey` bytes.
        room: &'a [u8],
    },
    /// A bulk operation on the node's sockets. The reply is `sockets::Done`.
    Sockets {
        /// The sockets to select.
        audience: Audience<'a>,
        /// The operation to apply.
        deed: Action<'a>,
    },
    /// A page of a slot's data, which a replica requests from the owner for backfill.
    Copy {
        /// The slot.
        slot: u16,
        /// An opaque backfill cursor: the position to continue from.
        after: &'a [u8],
    },
    /// The node's term state for a slot. The reply is `TermReport`.
    Seats {
        /// The slot.
        slot: u16,
    },
    /// Starts, stops or queries a rebalance of the node's connections. The reply is `RebalanceProgress`.
    Balance(Balance),
    /// Synchronizes a set that is replicated to all nodes. The mesh treats the request and the reply as opaque.
    Facts {
        /// The name of the replicated set.
        kind: &'a str,
        /// The requesting node's state of the set.
        said: &'a [u8],
    },
    /// Requests the receiving node's load. The reply is `Load`.
    Load,
}

/// A command for rebalancing, which moves connections to less loaded nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Balance {
    /// Reports the progress.
    Look,
    /// Stops the rebalance.
    Stop,
    /// Starts a rebalance.
    Begin {
        /// No client is disconnected while the node has at most this many connections.
        target: u64,
        /// The maximum number of clients to disconnect.
        limit: u64,
        /// The period over which the disconnects are spread evenly, in milliseconds.
        over_ms: u32,
    },
}

impl<'a> Request<'a> {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        bincode::encode_to_vec(self, config()).unwrap_or_default().into()
    }

    /// Decodes a request.
    pub fn decode(bytes: &'a [u8]) -> Result<Request<'a>, DecodeError> {
        decode_whole(bytes)
    }
}

/// The reply to `Request::Figures`: a node's metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub struct NodeMetrics {
    /// Open client connections.
    pub connections: u64,
    /// The slots that the node owns according to its own table.
    pub slots: u64,
    /// The node's open slots, summed over all shards.
    pub open: OpenSlots,
    /// The node's software version, such as `0.1.0`.
    pub version: String,
}

/// A node's open slots, counted by its role in them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub struct OpenSlots {
    /// Slots that the node owns.
    pub owned: u32,
    /// Slots for which the node is an in-sync replica.
    pub in_sync: u32,
    /// Slots for which the node is a replica that is still backfilling.
    pub syncing: u32,
    /// Slots for which the node is the witness.
    pub witness: u32,
    /// Owned slots that would lose data if this node alone failed.
    pub single_copy: u32,
}

/// The reply to `Request::Load`. Counters are cumulative since the process started; compare two replies to get rates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub struct Load {
    /// Seconds since the process started.
    pub uptime_s: u64,
    /// Events accepted from clients, applications and the bridge.
    pub published: u64,
    /// Events handed to clients, one for each recipient.
    pub delivered: u64,
    /// A histogram of delivery times, which counts the slowest delivery of each event loop iteration that had events.
    /// The buckets are 1, 2, 4 … 2048 ms and longer.
    pub delivery_times: [u64; 13],
    /// Members whose connection cannot keep up with their messages.
    pub lagging: u64,
    /// CPU time in milliseconds.
    pub cpu_ms: u64,
    /// Resident memory in bytes.
    pub memory: u64,
    /// The number of open files, and its limit.
    pub files: (u64, u64),
}

/// The reply to `Request::Balance`: the progress of a rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub struct RebalanceProgress {
    /// Whether the rebalance is running.
    pub goes_on: bool,
    /// The disconnect limit of the last command.
    pub limit: u64,
    /// The number of clients disconnected so far.
    pub told: u64,
    /// The reason why the rebalance ended or did not start; may be empty.
    pub why: String,
}

/// The reply to `Request::Seats`: a node's term state for a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub struct TermReport {
    /// The newest term of the slot that the node knows, if any.
    pub term: Option<Term>,
    /// The node's role in that term.
    pub part: Part,
}

/// A node's role in a term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub enum Part {
    /// The node has no role.
    #[default]
    None,
    /// The active owner.
    Owner {
        /// The replica is in sync and could take over.
        copied: bool,
    },
    /// The replica.
    Replica {
        /// The replica is in sync and could take over.
        whole: bool,
    },
    /// The witness.
    Witness,
}

/// Gives each reply its `encode` and `decode`.
macro_rules! replies {
    ($($reply:ident),*) => {$(
        impl $reply {
            /// Encodes the reply.
            pub fn encode(&self) -> Bytes {
                bincode::encode_to_vec(self, config()).unwrap_or_default().into()
            }

            /// Decodes a reply.
            pub fn decode(bytes: &[u8]) -> Result<$reply, DecodeError> {
                decode_whole(bytes)
            }
        }
    )*};
}

replies!(TermReport, RebalanceProgress, Load, NodeMetrics);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_replicated_set_request_is_stable() {
        let golden = b"\x07\x03abc\x02{}";
        assert_eq!(Request::Facts { kind: "abc", said: b"{}" }.encode(), &golden[..]);
        assert_eq!(Request::decode(golden), Ok(Request::Facts { kind: "abc", said: b"{}" }));
    }

    #[test]
    fn the_encoding_of_load_is_stable() {
        assert_eq!(Request::Load.encode(), &b"\x08"[..]);
        let delivery_times = std::array::from_fn(|bucket| bucket as u64);
        let load = Load {
            uptime_s: 300,
            published: 20,
            delivered: 21,
            delivery_times,
            lagging: 22,
            cpu_ms: 23,
            memory: 24,
            files: (25, 26),
        };
        let golden = b"\xfb\x2c\x01\x14\x15\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x16\x17\x18\x19\x1a";
        assert_eq!(load.encode(), &golden[..]);
        assert_eq!(Load::decode(golden), Ok(load));
        assert!(Load::decode(&golden[..20]).is_err());
    }

    #[test]
    fn the_encoding_of_rebalance_commands_is_stable() {
        let begin = Balance::Begin { target: 330, limit: 100, over_ms: 60_000 };
        let golden: [(Balance, &[u8]); 3] = [
            (Balance::Look, b"\x06\x00"),
            (Balance::Stop, b"\x06\x01"),
            (begin, b"\x06\x02\xfb\x4a\x01\x64\xfb\x60\xea"),
        ];
        for (balance, bytes) in golden {
            assert_eq!(Request::Balance(balance).encode(), bytes, "{balance:?}");
            assert_eq!(Request::decode(bytes), Ok(Request::Balance(balance)));
        }
        let moving = RebalanceProgress { goes_on: true, limit: 100, told: 7, why: "so".to_owned() };
        assert_eq!(moving.encode()[..], *b"\x01\x64\x07\x02so");
        assert_eq!(RebalanceProgress::decode(&moving.encode()), Ok(moving));
    }
}
