//! The handle to a node for other threads, timers and tasks, which use it to reach sockets and to broadcast.
//!
//! Invariants:
//! - A socket id names its shard, so a call is one message to one thread.
//! - The calls that one thread makes for one socket run in order.

use std::{fmt, sync::Arc};

use super::{Ack, Args, EmitError, Emitter, Socket, socket};
use crate::shard::{
    context::Context,
    message::{HandlerMessage, Message},
    socket_ref::Requester,
};
use protocol::socket_id::{self, Place};

/// A handle to a running node. It is cheap to clone, and can be kept for later use on any thread.
#[derive(Clone)]
pub struct Node {
    context: Arc<Context>,
}

impl Node {
    pub(crate) fn new(context: Arc<Context>) -> Node {
        Node { context }
    }

    /// Schedules `task` to run with a socket on that socket's thread. Use it from timers, or to reach another socket
    /// from a handler.
    ///
    /// If the socket has disconnected by then, `task` is dropped without being called.
    ///
    /// # Errors
    /// See [`CallError`]. The task will not be called.
    pub fn call(&self, socket: &str, task: impl FnOnce(&mut Socket<'_>) + Send + 'static) -> Result<(), CallError> {
        let place = self.locate_socket(socket).filter(|place| place.node == self.context.node.0);
        let shard = place.and_then(|place| self.context.shards.get(usize::from(place.shard)));
        let shard = shard.ok_or(CallError::Elsewhere)?;
        if shard.is_full() {
            return Err(CallError::Overloaded);
        }
        shard.send(Message::Handler(HandlerMessage::SocketTask { socket: socket.into(), task: Box::new(task) }));
        Ok(())
    }

    /// Returns an emitter for a namespace, which reaches its rooms and sockets on all nodes. No socket is the sender.
    pub fn of(&self, namespace: &str) -> Emitter {
        Emitter::new(self.clone(), namespace)
    }

    /// The node's shared state.
    pub(crate) fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Whether clients can connect to a namespace.
    pub(crate) fn accepts(&self, namespace: &str) -> bool {
        self.context.handler.accepts(namespace)
    }

    /// The current value of `socketio.max_payload`.
    pub(crate) fn max_payload(&self) -> usize {
        self.context.settings().config.socketio.max_payload.bytes()
    }

    /// Checks an event as a publish does.
    pub(crate) fn check_event(&self, event: &str, args: &Args) -> Result<(), EmitError> {
        socket::check_event(event, &self.context.names)?;
        socket::check(args)?;
        if args.weight() > self.max_payload() {
            return Err(EmitError::TooLarge);
        }
        args.check_depth(self.context.settings().decoder.json_depth).map_err(|_| EmitError::TooDeep)
    }

    /// Whether a namespace is the Admin UI's.
    pub(crate) fn is_admin_ui(&self, namespace: &str) -> bool {
        self.context.is_admin_ui(namespace)
    }

    /// Whether a name is a socket id of this cluster, connected or not, including the form that Engine.IO 3 clients
    /// use.
    pub(crate) fn is_socket_id(&self, name: &str) -> bool {
        self.locate_socket(name).is_some() || self.context.resolve_legacy_name(name).is_some()
    }

    fn locate_socket(&self, socket: &str) -> Option<Place> {
        self.context.sid_keys.find(|key| socket_id::place(socket, key))
    }

    /// Whether the mailbox of a slot's shard accepts more work.
    pub(super) fn has_capacity(&self, slot: u16) -> bool {
        !self.context.shards[usize::from(self.context.shard_of_slot(slot))].is_full()
    }

    /// Runs a task on a slot's shard, for a caller without a socket.
    pub(super) fn run_on_slot(
        &self,
        slot: u16,
        requester: Requester,
        task: impl FnOnce(&mut Socket<'_>) + Send + 'static,
    ) {
        let shard = &self.context.shards[usize::from(self.context.shard_of_slot(slot))];
        shard.send(Message::Handler(HandlerMessage::SocketlessTask { requester, task: Box::new(task) }));
    }

    /// Acknowledges an event from any thread, after its handler has returned.
    ///
    /// Nothing is sent if the socket has disconnected by then, or if `args` are invalid.
    ///
    /// # Errors
    /// See [`CallError`]. The ack will not be sent.
    pub fn ack(&self, ack: Ack, args: Args) -> Result<(), CallError> {
        self.call(&ack.of.clone(), move |socket| {
            if let Err(error) = socket.ack(ack, &args) {
                tracing::error!(%error, "failed to send the handler's ack");
            }
        })
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("node", &self.context.node).finish_non_exhaustive()
    }
}

/// Why a call for a socket could not be scheduled. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The id does not belong to a socket of this node.
    #[error("no socket of this node has this id")]
    Elsewhere,
    /// The socket's thread is overloaded. Retry later.
    #[error("the socket's thread is overloaded")]
    Overloaded,
}
