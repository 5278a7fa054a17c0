//! The cluster layer: membership, slot placement and replication, and links that carry opaque frames between nodes.
//!
//! Invariants:
//! - The mesh handles rooms and bytes, never client sockets or JSON.
//! - The thread that runs [`Driver::run`] does all the work, unless another thread takes a share with
//!   [`Mesh::transmit`] or a [`Receiver`].
//! - Membership (`membership`), placement (`ring`), framing (`wire`) and the dial policy (`peers`) use no clock or
//!   socket.
//! - Nothing from a peer is parsed before its certificate has proved that it holds the cluster key.
//!
//! To use it, [`bind`] a [`Driver`], keep its [`Mesh`] handle, and call [`Driver::run`] with a [`Handler`].

pub mod dns;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod room;
pub mod slot;
pub mod wire;

mod clock;
mod close;
mod config;
mod congestion;
#[cfg(test)]
mod counted;
mod driver;
mod endpoint;
mod error;
mod event;
mod handle;
mod handshake;
mod identity;
mod inline;
mod input;
mod key;
mod key_proof;
mod lane;
mod link;
mod membership;
mod peers;
mod pipe;
mod priority;
mod reception;
mod refusals;
mod request;
mod ring;
mod rng;
mod seeds;
mod service;
mod shared;
mod stats;
mod stream;
mod stream_limit;
mod timers;
mod tls;
mod udp;
pub mod verifier;
mod view;
mod windows;

pub use config::{Config, Timings};
pub use driver::{Driver, bind};
pub use error::{BatchError, BindError, KeyError, RequestError, RotateError, RunError, SendError};
pub use event::{Event, Handler, Responder};
pub use handle::{LaneInfo, LinkInfo, LinkState, Mesh};
pub use inline::Transmitter;
pub use key::{ClusterKey, ClusterKeys};
pub use lane::{LANE_HARD_BYTES, LANE_SOFT_BYTES, LANE_SPARE_BYTES, MAX_FRAME, MAX_MESSAGE};
pub use pipe::{MAX_HEAD, Pipe, PipeError, PipeUse};
pub use reception::Receiver;
pub use refusals::RefusalReason;
pub use request::MAX_REQUEST;
pub use ring::Table;
pub use seeds::SeedStatus;
pub use stats::Stats;
pub use stream::Stream;
pub use timers::{AsyncTimer, Timers};
pub use view::{Member, MemberState, View};

/// The number of slots in a cluster. A slot is the unit of ownership. The number never changes and is checked in every
/// handshake.
pub const SLOTS: u16 = 4096;

/// Room lanes of a link; a slot's frames travel in lane `slot % LANES`, which keeps them in order.
pub const LANES: u8 = 4;

/// A node's ordinal in the cluster, as in a StatefulSet. A restarted node keeps its ordinal and gets a higher
/// generation.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(pub u16);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The xxh3-64 hash of `namespace \0 room`. It must never change, because stores and peers rely on it.
pub fn room_hash(namespace: &str, room: &str) -> u64 {
    let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
    hasher.update(namespace.as_bytes());
    hasher.update(&[0]);
    hasher.update(room.as_bytes());
    hasher.digest()
}

/// The slot of a room: [`room_hash`] modulo [`SLOTS`].
pub fn slot_of(namespace: &str, room: &str) -> u16 {
    // The remainder of a division by a u16 is a u16.
    u16::try_from(room_hash(namespace, room) % u64::from(SLOTS)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_hashes_and_slots_never_change() {
        let golden = [
            ("/", "lobby", 0x65aa_d2c5_0576_b95f, 2399),
            ("/", "", 0x093d_b4e2_5783_82cd, 717),
            ("/chat", "room-42", 0xd875_e50f_1030_5484, 1156),
            ("/", "комната", 0xdb84_eeb6_fcbd_aeef, 3823),
        ];
        for (namespace, room, hash, slot) in golden {
            assert_eq!((room_hash(namespace, room), slot_of(namespace, room)), (hash, slot), "{namespace} {room}");
        }
    }

    #[test]
    fn the_separator_keeps_namespace_and_room_apart() {
        assert_ne!(room_hash("/a", "b"), room_hash("/", "ab"));
    }
}
