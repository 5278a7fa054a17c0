//! What a shard needs beyond the node's state: the handler, the other shards, and the receivers of its exports.
//!
//! It is built once, before the first thread starts, and shared by all shards.

use std::{ops::Deref, sync::Arc};

use protocol::sid::Sid;

use super::{
    export::{Export, WebhookSink},
    handler::{
        CallError, Emitter, Handler, Layer,
        host::{NodeHost, SocketTask},
    },
    message::{HandlerMessage, Message},
    socket_ref::Requester,
};
use crate::{runtime::mailbox, state::NodeState, worker::batch::WorkerMessage};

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

    /// The mailbox of the shard that a slot belongs to.
    pub(crate) fn mailbox_of_slot(&self, slot: u16) -> &mailbox::Sender<Message> {
        &self.shards[usize::from(self.shard_of_slot(slot))]
    }

    /// Waits until the shard that will run an emitter's operation has room in its mailbox.
    pub(crate) async fn ready_for(&self, emitter: &Emitter) {
        self.mailbox_of_slot(emitter.first_slot()).ready().await;
    }

    /// Sends a message about the workers to every shard.
    pub(crate) fn send_to_shards(&self, message: impl Fn() -> WorkerMessage) {
        self.shards.iter().for_each(|shard| shard.send(Message::Worker(message())));
    }
}

impl NodeHost for Context {
    fn state(&self) -> &NodeState {
        &self.state
    }

    fn accepts(&self, namespace: &str) -> bool {
        self.handler.accepts(namespace)
    }

    fn run_with_socket(&self, socket: &str, task: SocketTask) -> Result<(), CallError> {
        let place = self.locate_socket(socket).filter(|place| place.node == self.node.0);
        let shard = place.and_then(|place| self.shards.get(usize::from(place.shard))).ok_or(CallError::Elsewhere)?;
        if shard.is_full() {
            return Err(CallError::Overloaded);
        }
        shard.send(Message::Handler(HandlerMessage::SocketTask { socket: socket.into(), task }));
        Ok(())
    }

    fn has_capacity(&self, slot: u16) -> bool {
        !self.mailbox_of_slot(slot).is_full()
    }

    fn run_on_slot(&self, slot: u16, requester: Requester, task: SocketTask) {
        self.mailbox_of_slot(slot).send(Message::Handler(HandlerMessage::SocketlessTask { requester, task }));
    }
}

/// The low 24 bits of a node's generation (its run number), which is the part that a session id holds.
pub(crate) fn low_generation(generation: u64) -> u32 {
    // The upper bits are dropped on purpose.
    u32::try_from(generation & 0xff_ffff).unwrap_or(0)
}
