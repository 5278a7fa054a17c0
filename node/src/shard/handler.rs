//! Application logic inside the process: what a program that embeds a node does with its clients' events.
//!
//! How to read it: the trait [`Handler`] here; [`Socket`] is what its methods are given, and everything a program can do
//! starts there; [`Broadcast`] is how it reaches many; [`Asked`] is how it learns what became of something; [`Node`] is how
//! other threads come back to a socket, and with [`Speech`] speak without one. The built-in events (`builtin`) are written on nothing else.
//!
//! Invariants:
//! - calls about one connection come one at a time, in the order its messages arrived, on the thread of its shard; that
//!   thread serves thousands of other clients meanwhile, so a handler must not block;
//! - calls never nest: what a handler starts, an answer or the end of a socket, is told when it has returned;
//! - what a handler says to one socket leaves in the order it was said, behind the answer to CONNECT;
//! - an event is answered at most once: an [`Ack`] is spent by answering;
//! - a panic in a handler closes the connection it was called for, is counted, and does nothing else.

mod audience;
mod broadcast;
mod deferred;
mod emitter;
mod errors;
mod event;
mod history;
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
    audience::{Audience, text},
    broadcast::ID_BYTES_MAX,
    deferred::Word,
    outcome::{Joined, Outcome, Shows, Then},
};
pub use self::{
    broadcast::Broadcast,
    deferred::Later,
    emitter::Speech,
    errors::SayError,
    event::{Ack, Event, Publish, ReadError},
    history::{Join, Page},
    listener::{Heard, Listener},
    node::{CallError, Node},
    outcome::{Asked, History, Item, Present, Published},
    reply::Reply,
    socket::Socket,
    sockets::{ConnectionInfo, Listing, Reached, RoomList, SocketInfo, Sockets},
};
pub use crate::shard::gateway::{Answers, AskError};
pub use crate::state::auth::{
    handshake::Handshake,
    identity::{INFO_BYTES_MAX, Identity},
};
pub use crate::state::refusal::{Code, Refused};

/// What an embedding program does. Everything has a default, and the defaults together are a node without a program:
/// every namespace is open to everybody, and of the events only the built-in ones are handled.
///
/// One value serves all shards at once, hence `Sync`. An event is first looked up among the built-in ones (`room:join` and
/// its like, `interface.md` 1.1); what is not built in comes here; what is not handled here is `unhandled_event`.
pub trait Handler: Send + Sync + 'static {
    /// Which protocol the program speaks. Asked once, when the node starts.
    fn layer(&self) -> Layer {
        Layer::SocketIo
    }

    /// The node is about to serve clients. Who wants to speak unasked, later or from another thread, keeps `node`.
    fn on_start(&self, _node: &Node) {}

    /// Headers of the request that opens a connection which [`Handler::admit`] wants to read, such as `cookie` or
    /// `authorization`. Asked once, when the node starts. Every connection keeps a copy of these, and of no others.
    fn headers(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether a namespace exists; who asks for one that does not is told `Invalid namespace`. The HTTP API asks too, on its own
    /// thread.
    fn accepts(&self, _namespace: &str) -> bool {
        true
    }

    /// Who a client is, or why it may not enter the namespace: it is told so, and its connection goes on. By default whoever
    /// the configuration takes it for ([`Handshake::identity`]).
    fn admit(&self, client: &Handshake<'_>) -> Admission {
        client.identity().into()
    }

    /// A socket joined its namespace, or came back to it ([`Socket::was_recovered`]). `auth` is the JSON object its client sent
    /// along, as text.
    fn on_connect(&self, _socket: &mut Socket<'_>, _auth: Option<&str>) {}

    /// A socket sent an event. `ack` is there if its client waits for an answer.
    fn on_event(&self, _socket: &mut Socket<'_>, _event: &Event<'_>, ack: Option<Ack>) -> Handled {
        Handled::No(ack)
    }

    /// A client asks to join a room (`room:join`).
    fn on_join(&self, _socket: &mut Socket<'_>, _room: &str) -> Decision {
        Decision::Default
    }

    /// A client comes back to its session, in which it had asked to join this room: may it still? Asked while it is nobody's
    /// socket yet. Nobody is asked about rooms that the program itself took it into.
    fn on_return(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.on_join(socket, room)
    }

    /// A client asks to publish (`room:publish`).
    fn on_publish(&self, _socket: &mut Socket<'_>, _publish: &Publish<'_>) -> Decision {
        Decision::Default
    }

    /// A socket is about to be gone. Nothing reaches it any more, but it still has its user and its rooms, so that the
    /// others in them can be told. Not called for those that the end of the process cuts off.
    fn on_disconnect(&self, _socket: &mut Socket<'_>, _why: Departure) {}

    /// A connection sent an Engine.IO message; what is returned goes back to it. Called at [`Layer::EngineIo`] only.
    fn on_message(&self, _message: Message) -> Option<Message> {
        None
    }
}

/// The handler of a node that embeds no program.
#[derive(Clone, Copy, Debug)]
pub struct NoHandler;

impl Handler for NoHandler {}

/// The protocol whose messages a handler gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// Namespaces, events and acknowledgements: everything but [`Handler::on_message`].
    SocketIo,
    /// Bare messages, text or binary: [`Handler::on_message`] and nothing else. There are no sockets and no rooms, and no
    /// client has to join a namespace in time.
    EngineIo,
}

/// What a program says to a client that wants to enter a namespace. `Ok(identity).into()` and `Err(refused).into()` are two of
/// its words.
#[must_use]
pub enum Admission {
    /// It may, and this is who it is.
    Admit(Identity),
    /// It may; and when it is a socket, this is done first.
    Welcome(Identity, Greeting),
    /// It may not, and is told why.
    Refuse(Refused),
    /// Somebody else has to be asked. Of a client that asks again meanwhile only the newest wish counts. Until it is a socket
    /// the one that `Later` shows is not connected.
    Later(Later<Admission>),
}

/// What is done with a socket as soon as its client is told that it is in.
pub type Greeting = Box<dyn FnOnce(&mut Socket<'_>)>;

impl From<Result<Identity, Refused>> for Admission {
    fn from(result: Result<Identity, Refused>) -> Admission {
        result.map_or_else(Admission::Refuse, Admission::Admit)
    }
}

/// What became of an event.
#[derive(Debug)]
#[must_use]
pub enum Handled {
    /// It was this handler's, which answered if there was something to answer.
    Yes,
    /// Nobody knows it. The ack is given back, and its client is told `unhandled_event` (`interface.md` 1.1).
    No(Option<Ack>),
    /// That takes time, and what the same socket says next waits for it.
    Later(Later<Handled>),
}

/// What a program says to something that a client wants to do.
#[derive(Debug)]
#[must_use]
pub enum Decision {
    /// What the configuration says.
    Default,
    /// It may, whatever the configuration says.
    Allow,
    /// It may not, and is told why.
    Refuse(Refused),
    /// Somebody else has to be asked, and what the same socket says next waits for it.
    Later(Later<Decision>),
}

impl Decision {
    /// Whether nobody else need be asked.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Decision::Allow | Decision::Refuse(_))
    }
}

/// Why a socket is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// Its client left the namespace; the connection may go on.
    Left,
    /// The program sent it away ([`Socket::disconnect`]); the connection goes on.
    Dismissed,
    /// The connection ended.
    Closed(CloseReason),
}
