//! Broadcasts without a socket, from any thread, to rooms, sockets and namespaces on all nodes.
//!
//! An [`Emitter`] becomes a [`Broadcast`] on the shard of its first room's slot.
//!
//! Invariants:
//! - One thread's events to one room are published in the order of its calls.
//! - There is no sending socket, so none is excluded.
//! - Pending requests are bounded, as they are for a connection.

use std::{cell::Cell, rc::Rc, time::Duration};

use bytestring::ByteString;
use mesh::room::RoomKey;

use super::{
    Answers, Args, Broadcast, BulkResult, Code, EmitError, History, Listener, Listing, Node, Page, Pending, Present,
    Progress, Published, Refused, Reply, RoomList, Sockets,
    host::{AckSink, SocketTask},
    reply::ReplySender,
    socket::owned,
};
use crate::shard::{
    audience::{Audience, EVERYONE},
    socket_ref::Requester,
};

type SharedSender<T> = Rc<Cell<Option<ReplySender<T>>>>;

/// A builder for broadcasts and bulk operations without a socket. Nothing happens until a final method such as
/// [`Emitter::publish`] is called.
///
/// Without a room it selects the whole namespace. A room may be the id of a socket on any node; it then selects only
/// that socket.
#[derive(Clone, Debug)]
#[must_use]
pub struct Emitter {
    node: Node,
    audience: Audience,
    volatile: bool,
    id: ByteString,
    requester: Requester,
    numeric_event: bool,
}

impl Node {
    /// Returns an emitter for a namespace, which reaches its rooms and sockets on all nodes. No socket is the sender.
    pub fn of(&self, namespace: &str) -> Emitter {
        let audience = Audience::new(owned(namespace));
        Emitter {
            node: self.clone(),
            audience,
            volatile: false,
            id: ByteString::new(),
            requester: Requester::Program,
            numeric_event: false,
        }
    }
}

impl Emitter {
    /// Marks the broadcast as received from the Redis bridge, so that it is not forwarded back.
    pub(crate) fn bridged(self) -> Self {
        Emitter { requester: Requester::Bridge, ..self }
    }

    /// Marks the broadcast as requested through the HTTP API.
    pub(crate) fn over_api(self) -> Self {
        Emitter { requester: Requester::Api, ..self }
    }

    /// Sends the event name as a JSON number instead of a string.
    pub(crate) fn numeric_event(self, numeric_event: bool) -> Self {
        Emitter { numeric_event, ..self }
    }

    /// Adds a room, as [`Broadcast::to`].
    pub fn to(mut self, room: &str) -> Self {
        self.audience.rooms.push(owned(room));
        self
    }

    /// Excludes the members of this room, or the socket with this id.
    pub fn except(mut self, room: &str) -> Self {
        self.audience.except.push(owned(room));
        self
    }

    /// Makes the event volatile: it is not stored in history, and is not ordered relative to other events.
    pub fn volatile(mut self) -> Self {
        self.volatile = true;
        self
    }

    /// Sets an idempotency key. A repeat with the same key within two minutes has no effect, and gets the first
    /// outcome.
    pub fn id(mut self, id: &str) -> Self {
        self.id = owned(id);
        self
    }

    /// Publishes an event, as [`Broadcast::publish`].
    pub fn publish(self, event: &str, args: &Args) -> Reply<Published> {
        let (event, args) = (event.to_owned(), args.clone());
        self.run_request(move |broadcast| broadcast.publish(&event, &args))
    }

    /// As `publish`, but returns one outcome per room, in the order in which the rooms were added.
    pub fn publish_each(self, event: &str, args: &Args) -> Reply<Vec<Result<Published, Refused>>> {
        let (event, args) = (event.to_owned(), args.clone());
        self.run_with_callback(move |broadcast, sender| {
            broadcast.publish_each(&event, &args, move |_, outcomes| send_once(&sender, Ok(outcomes)))
        })
    }

    /// Reads a page of a room's history, as [`Broadcast::history`].
    pub fn history(self, page: Page<'_>) -> Reply<History> {
        let Page { limit, since, reverse } = page;
        let since = since.map(|(offset, epoch)| (offset, epoch.to_owned()));
        self.run_request(move |broadcast| {
            let since = since.as_ref().map(|(offset, epoch)| (*offset, &**epoch));
            broadcast.history(Page { limit, since, reverse })
        })
    }

    /// Lists a room's present members, as [`Broadcast::presence`].
    pub fn presence(self) -> Reply<Present> {
        self.run_request(move |broadcast| broadcast.presence())
    }

    /// Subscribes to a room's events or, without a room, to broadcasts to the whole namespace. The listener is not
    /// visible as a member.
    pub fn listen(self) -> Reply<Listener> {
        self.run_with_callback(|broadcast, sender| broadcast.listen(move |outcome| send_once(&sender, outcome)))
    }

    /// Sends an event to the selected clients and collects their acks, as [`Broadcast::ask`].
    pub fn ask(self, event: &str, args: &Args, timeout: Duration) -> Reply<Answers> {
        let (event, args) = (event.to_owned(), args.clone());
        self.run_with_callback(move |broadcast, sender| {
            broadcast.ask(&event, &args, timeout, move |_, answers| send_once(&sender, Ok(answers)))
        })
    }

    /// As `ask`, but `observer` gets the number of clients and each reply as soon as they are known, on a shard's
    /// thread. The outcome only reports whether the event was sent.
    pub(crate) fn ask_streaming(
        self,
        event: &str,
        args: &Args,
        timeout: Duration,
        observer: impl FnMut(Progress) + Send + 'static,
    ) -> Reply<()> {
        let (event, args) = (event.to_owned(), args.clone());
        self.run(move |broadcast, sender| {
            let sink = AckSink::Stream(Box::new(observer));
            sender.send(broadcast.send_with_ack(&event, &args, timeout, sink).map_err(Refused::from));
        })
    }

    /// Lists the selected sockets, as [`Broadcast::fetch_sockets`].
    pub fn fetch_sockets(self, page: Listing<'_>, timeout: Duration) -> Reply<Sockets> {
        let (limit, after) = (page.limit, page.after.to_owned());
        self.run_request(move |broadcast| broadcast.fetch_sockets(Listing { limit, after: &after }, timeout))
    }

    /// Counts the selected sockets, as [`Broadcast::count_sockets`].
    pub fn count_sockets(self, timeout: Duration) -> Reply<BulkResult> {
        self.run_request(move |broadcast| broadcast.count_sockets(timeout))
    }

    /// Lists the rooms of the selected sockets, each with the number of those sockets in it. Empty rooms are never
    /// listed.
    pub fn fetch_rooms(self, page: Listing<'_>, timeout: Duration) -> Reply<RoomList> {
        let (limit, after) = (page.limit, page.after.to_owned());
        self.run_request(move |broadcast| broadcast.fetch_rooms(Listing { limit, after: &after }, timeout))
    }

    /// Joins the selected sockets to these rooms, as [`Broadcast::sockets_join`].
    pub fn sockets_join(self, rooms: &[&str], timeout: Duration) -> Reply<BulkResult> {
        let rooms: Vec<ByteString> = rooms.iter().map(|room| owned(room)).collect();
        self.run_request(move |broadcast| broadcast.sockets_join(&names(&rooms), timeout))
    }

    /// Removes the selected sockets from these rooms, as [`Broadcast::sockets_leave`].
    pub fn sockets_leave(self, rooms: &[&str], timeout: Duration) -> Reply<BulkResult> {
        let rooms: Vec<ByteString> = rooms.iter().map(|room| owned(room)).collect();
        self.run_request(move |broadcast| broadcast.sockets_leave(&names(&rooms), timeout))
    }

    /// Disconnects the selected sockets, as [`Broadcast::disconnect_sockets`].
    pub fn disconnect_sockets(self, close: bool, timeout: Duration) -> Reply<BulkResult> {
        self.run_request(move |broadcast| broadcast.disconnect_sockets(close, timeout))
    }

    /// As `run`, and replies with the outcome of the request that `start` makes.
    fn run_request<T: Send + 'static>(
        self,
        start: impl for<'s, 'g> FnOnce(Broadcast<'s, 'g>) -> Result<Pending<'s, T>, EmitError> + Send + 'static,
    ) -> Reply<T> {
        self.run(move |broadcast, sender| match start(broadcast) {
            Ok(pending) => pending.then(|_, outcome| sender.send(outcome)),
            Err(error) => sender.send(Err(error.into())),
        })
    }

    /// As `run`, for an operation that either fails or uses the sender in a callback, never both.
    fn run_with_callback<T: Send + 'static>(
        self,
        start: impl for<'s, 'g> FnOnce(Broadcast<'s, 'g>, SharedSender<T>) -> Result<(), EmitError> + Send + 'static,
    ) -> Reply<T> {
        self.run(move |broadcast, sender| {
            let sender = Rc::new(Cell::new(Some(sender)));
            if let Err(error) = start(broadcast, sender.clone()) {
                send_once(&sender, Err(error.into()));
            }
        })
    }

    /// The slot on whose shard the operation runs.
    pub(crate) fn first_slot(&self) -> u16 {
        RoomKey::new(&self.audience.namespace, self.audience.rooms.first().map_or(EVERYONE, |room| room)).slot()
    }

    /// Runs `operation` on the shard of the first room's slot, or fails with `overloaded` if that shard's mailbox is
    /// full.
    fn run<T: Send + 'static>(
        self,
        operation: impl for<'s, 'g> FnOnce(Broadcast<'s, 'g>, ReplySender<T>) + Send + 'static,
    ) -> Reply<T> {
        let (sender, reply) = Reply::new();
        let slot = self.first_slot();
        let Emitter { node, audience, volatile, id, requester, numeric_event } = self;
        if !node.host().has_capacity(slot) {
            let refused = Refused::new(Code::Overloaded, "the thread of this room is overloaded");
            sender.send(Err(Refused { retry_ms: Some(1_000), ..refused }));
            return reply;
        }
        let task: SocketTask = Box::new(move |socket| {
            operation(Broadcast::new(socket, audience, None).with(volatile, id).numeric_event(numeric_event), sender);
        });
        node.host().run_on_slot(slot, requester, task);
        reply
    }
}

fn names(rooms: &[ByteString]) -> Vec<&str> {
    rooms.iter().map(|room| &**room).collect()
}

fn send_once<T>(sender: &Cell<Option<ReplySender<T>>>, outcome: Result<T, Refused>) {
    if let Some(sender) = sender.take() {
        sender.send(outcome);
    }
}
