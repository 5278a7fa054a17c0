//! The API for application logic that runs inside a node and handles its clients' events.
//!
//! Implement [`Handler`]. Its methods get a [`Socket`], the starting point for every operation. [`Broadcast`] addresses
//! many sockets, and [`Pending`] delivers the outcome of an operation. From other threads, [`Node`] reaches a
//! socket and [`Emitter`] broadcasts without one. The built-in events are written on this same API.
//!
//! Invariants:
//! - Calls for one connection are made one at a time, in the order of its messages, on its shard's thread. That thread
//!   also serves thousands of other clients, so a handler must not block.
//! - Calls never nest: an outcome or a disconnect that a handler causes is reported after it has returned.
//! - Events emitted to one socket are sent in order, after the CONNECT reply.
//! - An event is acknowledged at most once, because replying consumes its [`Ack`].
//! - A panic in a handler is counted and closes the connection that it was called for. It has no other effect.

mod acks;
mod broadcast;
mod deferred;
mod emitter;
mod event;
mod history;
pub(super) mod host;
mod listener;
mod node;
mod outcome;
mod reply;
mod socket;
mod sockets;

pub use protocol::{
    engine::{Message, session::CloseReason},
    socketio::Args,
};

pub(crate) use self::{
    acks::Progress,
    broadcast::ID_BYTES_MAX,
    deferred::Completion,
    outcome::{HistoryMode, Joined, Outcome},
};
pub use self::{
    acks::{Answers, AskError},
    broadcast::Broadcast,
    deferred::Deferred,
    emitter::Emitter,
    event::{Ack, Event, Publish, ReadError},
    history::{Join, Page},
    listener::{Listener, RoomEvent},
    node::{CallError, Node},
    outcome::{History, Item, Pending, Present, Published},
    reply::Reply,
    socket::Socket,
    sockets::{BulkResult, ConnectionInfo, Listing, RoomList, SocketInfo, Sockets},
};
pub use crate::auth::{
    handshake::Handshake,
    identity::{INFO_BYTES_MAX, Identity},
};
pub use crate::policy::refusal::{Code, Refused};
pub use crate::shard::{disconnect::DisconnectReason, emit_error::EmitError};

/// The callbacks of an application that embeds a node. Every method has a default. With all defaults, the node behaves
/// as it does without an application: every namespace is accepted, and only the built-in events are handled.
///
/// One value serves all shards concurrently, so it must be `Sync`. Built-in events such as `room:join` are handled
/// first. Other events are passed to [`Handler::on_event`], and are refused with `unhandled_event` if it does not
/// handle them.
pub trait Handler: Send + Sync + 'static {
    /// The protocol layer that the handler works at. Called once, when the node starts.
    fn layer(&self) -> Layer {
        Layer::SocketIo
    }

    /// Called just before the node serves clients. Clone `node` to emit later or from another thread.
    fn on_start(&self, _node: &Node) {}

    /// The headers of a connection's first request that [`Handler::admit`] reads, such as `cookie` or `authorization`.
    /// Called once, when the node starts. Every connection keeps a copy of these headers only.
    fn headers(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether a namespace exists. A client that connects to any other gets `Invalid namespace`. The HTTP API also
    /// calls this, on its own thread.
    fn accepts(&self, _namespace: &str) -> bool {
        true
    }

    /// Authenticates a client that connects to a namespace. A refused client gets the reason, and its connection stays
    /// open. The default applies the configured authentication ([`Handshake::identity`]).
    fn admit(&self, client: &Handshake<'_>) -> Admission {
        client.identity().into()
    }

    /// Called when a socket has connected to its namespace or was recovered ([`Socket::was_recovered`]). `auth` is the
    /// JSON text of the object that the client sent.
    fn on_connect(&self, _socket: &mut Socket<'_>, _auth: Option<&str>) {}

    /// Called for each event that a socket sends. `ack` is set if the client expects an acknowledgement.
    fn on_event(&self, _socket: &mut Socket<'_>, _event: &Event<'_>, ack: Option<Ack>) -> Handled {
        Handled::No(ack)
    }

    /// Authorizes a client's `room:join`.
    fn on_join(&self, _socket: &mut Socket<'_>, _room: &str) -> Decision {
        Decision::Default
    }

    /// Authorizes a room again when a session is recovered, before the socket is connected. Called only for rooms that
    /// the client joined itself, not for those that the handler joined it to.
    fn on_rejoin(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.on_join(socket, room)
    }

    /// Authorizes a client's `room:publish`.
    fn on_publish(&self, _socket: &mut Socket<'_>, _publish: &Publish<'_>) -> Decision {
        Decision::Default
    }

    /// Called when a socket disconnects. It can no longer receive anything, but still has its user and rooms, so the
    /// other members can be notified. Not called for sockets that are still connected when the process exits.
    fn on_disconnect(&self, _socket: &mut Socket<'_>, _why: DisconnectReason) {}

    /// Called for each Engine.IO message, at [`Layer::EngineIo`] only. The returned message is sent back to the client.
    fn on_message(&self, _message: Message) -> Option<Message> {
        None
    }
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

/// The handler of a node without an embedded application.
#[derive(Clone, Copy, Debug)]
pub struct NoHandler;

impl Handler for NoHandler {}

/// The handler's decision on a client that connects to a namespace. A `Result<Identity, Refused>` converts into it with
/// `into()`.
#[must_use]
pub enum Admission {
    /// Admits the client with this identity.
    Admit(Identity),
    /// Admits the client, and runs the callback with its new socket before [`Handler::on_connect`].
    Welcome(Identity, OnConnect),
    /// Refuses the client and sends it the reason.
    Refuse(Refused),
    /// Decides asynchronously. If the client sends another CONNECT for the namespace meanwhile, only the newest counts.
    /// The socket passed to the callback is not connected yet.
    Later(Deferred<Admission>),
}

/// A callback that runs with a socket right after its client is sent the CONNECT reply.
pub type OnConnect = Box<dyn FnOnce(&mut Socket<'_>)>;

impl From<Result<Identity, Refused>> for Admission {
    fn from(result: Result<Identity, Refused>) -> Admission {
        result.map_or_else(Admission::Refuse, Admission::Admit)
    }
}

/// The result of handling an event.
#[derive(Debug)]
#[must_use]
pub enum Handled {
    /// The handler processed the event, and is responsible for its ack.
    Yes,
    /// The handler does not know the event. It returns the ack, and the client gets `unhandled_event`.
    No(Option<Ack>),
    /// The event is handled asynchronously. Later events of the same socket wait for it.
    Later(Deferred<Handled>),
}

/// The handler's decision on whether a client may join or publish.
#[derive(Debug)]
#[must_use]
pub enum Decision {
    /// Leaves the decision to the configuration.
    Default,
    /// Allows the action, regardless of the configuration.
    Allow,
    /// Refuses the action and sends the client the reason.
    Refuse(Refused),
    /// Decides asynchronously. Later events of the same socket wait for the decision.
    Later(Deferred<Decision>),
}

impl Decision {
    /// Whether this is a definite allow or refuse.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Decision::Allow | Decision::Refuse(_))
    }
}
