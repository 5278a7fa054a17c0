//! The way into a node from any thread: timers, tasks and other connections reach sockets here, and speak without one.
//!
//! Invariants: the id of a socket names its shard, so a call is one message to one thread; the calls one thread makes about
//! one socket are done in their order.

use std::{fmt, sync::Arc};

use super::{Ack, Args, Code, Refused, Socket, Speech};
use crate::{
    shard::{
        context::Context,
        gateway::Speaker,
        message::{HandlerMessage, Message},
    },
    state::anti_entropy,
};
use mesh::room::RoomKey;
use protocol::socket_id::{self, Place};

/// A running node. Cheap to clone, and to be kept by whoever has something to say later.
#[derive(Clone)]
pub struct Node {
    context: Arc<Context>,
}

impl Node {
    pub(crate) fn new(context: Arc<Context>) -> Node {
        Node { context }
    }

    /// Does something with a socket, on its own thread and soon. This is how a timer speaks, and how one
    /// socket's handler reaches another one.
    ///
    /// If the socket is gone by then, `errand` is dropped without being called.
    ///
    /// # Errors
    /// It will not be called, see [`CallError`].
    pub fn call(&self, socket: &str, errand: impl FnOnce(&mut Socket<'_>) + Send + 'static) -> Result<(), CallError> {
        let place = self.place_of(socket).filter(|place| place.node == self.context.node.0);
        let shard = place.and_then(|place| self.context.shards.get(usize::from(place.shard)));
        let shard = shard.ok_or(CallError::Elsewhere)?;
        if shard.is_full() {
            return Err(CallError::Overloaded);
        }
        shard.send(Message::Handler(HandlerMessage::Errand { socket: socket.into(), errand: Box::new(errand) }));
        Ok(())
    }

    /// Speaks to a namespace, or to rooms and sockets in it, on all nodes; nobody in particular speaks.
    pub fn of(&self, namespace: &str) -> Speech {
        Speech::new(self.clone(), namespace)
    }

    /// Whether clients can be in a namespace.
    pub(crate) fn accepts(&self, namespace: &str) -> bool {
        self.context.handler.accepts(namespace)
    }

    /// The current value of `socketio.max_payload`.
    pub(crate) fn max_payload(&self) -> usize {
        self.context.settings().config.socketio.max_payload.bytes()
    }

    /// Whether a namespace is the Admin UI's.
    pub(crate) fn is_admin_ui(&self, namespace: &str) -> bool {
        self.context.is_admin_ui(namespace)
    }

    /// Deletes what a room said until then, Unix milliseconds; the names of the nodes that did not hear of it yet.
    ///
    /// # Errors
    /// So many rooms are remembered that there is no place for another. Nothing was deleted.
    pub(crate) async fn forget(&self, room: &RoomKey, until_ms: u64) -> Result<Vec<String>, Refused> {
        // Each time the epoch is another.
        let until_ms = until_ms.max(self.context.forgotten.until(room) + 1);
        let fact = (room.namespace().to_owned(), room.room().to_owned(), until_ms);
        let told = anti_entropy::tell(&self.context, &*self.context.forgotten, fact).await;
        told.ok_or_else(|| Refused::new(Code::LimitReached, "too many rooms had their past deleted"))
    }

    /// Whether a name is the id of a socket, or what an old client calls its own, here or elsewhere, alive or gone.
    pub(crate) fn is_socket_id(&self, name: &str) -> bool {
        self.place_of(name).is_some() || self.context.by_own_name(name).is_some()
    }

    fn place_of(&self, socket: &str) -> Option<Place> {
        self.context.sid_keys.find(|key| socket_id::place(socket, key))
    }

    /// Whether the shard of a slot takes more.
    pub(super) fn has_room(&self, slot: u16) -> bool {
        !self.context.shards[usize::from(self.context.shard_of_slot(slot))].is_full()
    }

    /// Has something said on the shard of a slot, by nobody.
    pub(super) fn speak(&self, slot: u16, speaker: Speaker, errand: impl FnOnce(&mut Socket<'_>) + Send + 'static) {
        let shard = &self.context.shards[usize::from(self.context.shard_of_slot(slot))];
        shard.send(Message::Handler(HandlerMessage::Speak { speaker, errand: Box::new(errand) }));
    }

    /// Answers an event, later than its handler returned and from whatever thread.
    ///
    /// If its socket is gone by then, or its client could not read `args`, nothing is answered.
    ///
    /// # Errors
    /// It will not be answered, see [`CallError`].
    pub fn ack(&self, ack: Ack, args: Args) -> Result<(), CallError> {
        self.call(&ack.of.clone(), move |socket| {
            if let Err(error) = socket.ack(ack, &args) {
                tracing::error!(%error, "the program's answer cannot be sent");
            }
        })
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("node", &self.context.node).finish_non_exhaustive()
    }
}

/// Why a socket could not be called about. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// This is no id of a socket of this node.
    #[error("no socket of this node has this id")]
    Elsewhere,
    /// Its thread has too much to do; again later.
    #[error("too much waits for the socket's thread")]
    Overloaded,
}
