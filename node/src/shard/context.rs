//! What a shard needs beyond the node's state: the handler, the other shards, and the receivers of its exports.
//!
//! It is built once, before the first thread starts, and shared by all shards.

use std::{ops::Deref, sync::Arc};

use protocol::sid::Sid;

use super::{
    export::{Export, WebhookSink},
    handler::Handler,
    message::Message,
};
use crate::{runtime::mailbox, state::NodeState};

/// Maximum bytes of history queued for the disk. New messages are refused once half of that is queued.
pub(crate) const STORE_QUEUE_BYTES: usize = 16 * 1024 * 1024;

/// The context of the shards. It dereferences to the [`NodeState`] that it extends.
pub(crate) struct Context {
    pub(crate) state: NodeState,
    /// The application's handler, wrapped by the built-in events.
    pub(crate) handler: Arc<dyn Handler>,
    /// The protocol layer that the handler chose at startup.
    pub(crate) layer: Layer,
    /// The mailbox of each shard.
    pub(crate) shards: Vec<mailbox::Sender<Message>>,
    /// The webhook sender, if webhooks are configured.
    pub(crate) webhooks: Option<Arc<dyn WebhookSink>>,
    /// The mailbox of the Redis bridge, if it forwards messages.
    pub(crate) outbound: Option<mailbox::Sender<Export>>,
}

impl Deref for Context {
    type Target = NodeState;

    fn deref(&self) -> &NodeState {
        &self.state
    }
}

impl Context {
    /// The shard that serves this session, or `None` if it belongs to another node or an earlier incarnation.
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

/// The low 24 bits of a node's generation (its run number), which is the part that a session id holds.
pub(crate) fn low_generation(generation: u64) -> u32 {
    // The upper bits are dropped on purpose.
    u32::try_from(generation & 0xff_ffff).unwrap_or(0)
}

/// The protocol whose messages a handler gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// Namespaces, events and acknowledgements. Every method except [`Handler::on_message`] is used.
    SocketIo,
    /// Raw text or binary messages, passed to [`Handler::on_message`] only. There are no sockets or rooms, and no
    /// deadline for connecting to a namespace.
    EngineIo,
}
