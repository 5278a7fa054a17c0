//! The messages of a broadcast that expects acks: the event for each shard, and the shards' reports to its origin.

use std::time::Instant;

use bytes::Bytes;
use mesh::NodeId;
use protocol::socketio::Args;

use crate::shard::audience::Audience;

/// A broadcast that expects acks, as each shard receives it.
#[derive(Debug)]
pub(crate) struct BroadcastAck {
    pub(crate) audience: Audience,
    /// The ack id.
    pub(crate) id: u64,
    pub(crate) payload: Bytes,
    pub(crate) due: Instant,
    pub(crate) reply_to: ReturnAddress,
}

/// Identifies the originating shard and the broadcast that reports belong to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReturnAddress {
    pub(crate) node: NodeId,
    pub(crate) shard: u8,
    pub(crate) broadcast_id: u64,
}

/// A shard's report to the origin of a broadcast that expects acks.
#[derive(Debug)]
pub(crate) enum AckReport {
    /// The event is sent to this many clients. Each of the node's `shards` reports this once.
    Sent { clients: usize, shards: u8 },
    /// One client's ack.
    Ack(Args),
    /// One client timed out or disconnected.
    NoAck,
}
