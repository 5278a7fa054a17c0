//! What a shard needs beyond the node's state: the handler, the other shards, and the receivers of its exports.
//!
//! It is built once, before the first thread starts, and shared by all shards.

use std::{ops::Deref, sync::Arc};

use protocol::sid::Sid;

use super::{
    export::{Outward, WebhookSink},
    handler::{Handler, Layer},
    message::Message,
};
use crate::{state::NodeState, util::mailbox};

/// Bytes of history that may wait for the disk. New messages are refused from half of it on.
pub(crate) const STORE_QUEUE_BYTES: usize = 16 * 1024 * 1024;

/// The context of the shards. It dereferences to the [`NodeState`] that it extends.
pub(crate) struct Context {
    pub(crate) state: NodeState,
    /// The built-in events, and the embedding program behind them.
    pub(crate) handler: Arc<dyn Handler>,
    /// What the handler said when the node started.
    pub(crate) layer: Layer,
    /// The mailbox of each shard.
    pub(crate) shards: Vec<mailbox::Sender<Message>>,
    /// Whoever is told what happens here.
    pub(crate) webhooks: Option<Arc<dyn WebhookSink>>,
    /// Takes what is told outside, if something is.
    pub(crate) outward: Option<mailbox::Sender<Outward>>,
}

impl Deref for Context {
    type Target = NodeState;

    fn deref(&self) -> &NodeState {
        &self.state
    }
}

impl Context {
    /// The shard that serves this session; `None` if it is another node's or another life's.
    pub(crate) fn shard_of(&self, sid: &Sid) -> Option<u8> {
        let alive = sid.node() == self.node.0 && sid.generation() == low_generation(self.generation);
        (alive && usize::from(sid.shard()) < self.shards.len()).then(|| sid.shard())
    }

    /// The shard that a slot belongs to.
    pub(crate) fn shard_of_slot(&self, slot: u16) -> u8 {
        let shards = u16::try_from(self.shards.len()).unwrap_or(1).max(1);
        u8::try_from(slot % shards).unwrap_or(0)
    }
}

/// What a session id carries of a generation: the low 24 bits.
pub(crate) fn low_generation(generation: u64) -> u32 {
    // The rest is cut off on purpose.
    u32::try_from(generation & 0xff_ffff).unwrap_or(0)
}
