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
    Answers, Args, Audience, Broadcast, Code, History, Listener, Listing, Node, Page, Present, Published, Reached,
    Refused, Reply, RoomList, SayError, Sockets, reply::Tell, socket::owned,
};
use crate::shard::{
    context::Context,
    gateway::{EVERYONE, Progress, Speaker},
};

/// A builder for broadcasts and bulk operations without a socket. Nothing happens until a final method such as
/// [`Emitter::publish`] is called.
///
/// Without a room it selects the whole namespace. A room may be the id of a socket on any node; it then selects only
/// that socket.
#[derive(Clone, Debug)]
#[must_use]
pub struct Speech {
    node: Node,
    audience: Audience,
    volatile: bool,
    id: ByteString,
    speaker: Speaker,
    numeric_event: bool,
}

impl Speech {
    pub(super) fn new(node: Node, namespace: &str) -> Speech {
        let audience = Audience::new(owned(namespace));
        Speech {
            node,
            audience,
            volatile: false,
            id: ByteString::new(),
            speaker: Speaker::Program,
            numeric_event: false,
        }
    }

    /// Marks the broadcast as received from the Redis bridge, so that it is not forwarded back.
    pub(crate) fn bridged(self) -> Self {
        Speech { speaker: Speaker::Bridge, ..self }
    }

    /// Marks the broadcast as requested through the HTTP API.
    pub(crate) fn over_api(self) -> Self {
        Speech { speaker: Speaker::Api, ..self }
    }

    /// Sends the event name as a JSON number instead of a string.
    pub(crate) fn numeric_event(self, numeric_event: bool) -> Self {
        Speech { numeric_event, ..self }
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
        self.speak(move |broadcast, tell| match broadcast.publish(&event, &args) {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// As `publish`, but returns one outcome per room, in the order in which the rooms were added.
    pub fn publish_each(self, event: &str, args: &Args) -> Reply<Vec<Result<Published, Refused>>> {
        let (event, args) = (event.to_owned(), args.clone());
        self.speak(move |broadcast, tell| {
            let tell = Rc::new(Cell::new(Some(tell)));
            let told_each = tell.clone();
            let asked = broadcast.publish_each(&event, &args, move |_, outcomes| told(&told_each, Ok(outcomes)));
            if let Err(error) = asked {
                told(&tell, Err(error.into()));
            }
        })
    }

    /// Reads a page of a room's history, as [`Broadcast::history`].
    pub fn history(self, page: Page<'_>) -> Reply<History> {
        let Page { limit, since, reverse } = page;
        let since = since.map(|(offset, epoch)| (offset, epoch.to_owned()));
        self.speak(move |broadcast, tell| {
            let since = since.as_ref().map(|(offset, epoch)| (*offset, &**epoch));
            match broadcast.history(Page { limit, since, reverse }) {
                Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
                Err(error) => tell.tell(Err(error.into())),
            }
        })
    }

    /// Lists a room's present members, as [`Broadcast::presence`].
    pub fn presence(self) -> Reply<Present> {
        self.speak(move |broadcast, tell| match broadcast.presence() {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Subscribes to a room's events or, without a room, to broadcasts to the whole namespace. The listener is not
    /// visible as a member.
    pub fn listen(self) -> Reply<Listener> {
        self.speak(move |broadcast, tell| {
            let tell = Rc::new(Cell::new(Some(tell)));
            let listening = tell.clone();
            if let Err(error) = broadcast.listen(move |outcome| told(&listening, outcome)) {
                told(&tell, Err(error.into()));
            }
        })
    }

    /// Sends an event to the selected clients and collects their acks, as [`Broadcast::ask`].
    pub fn ask(self, event: &str, args: &Args, timeout: Duration) -> Reply<Answers> {
        let (event, args) = (event.to_owned(), args.clone());
        self.speak(move |broadcast, tell| {
            // Either the callback or the error branch uses the sender, never both.
            let tell = Rc::new(Cell::new(Some(tell)));
            let answered = tell.clone();
            let asked = broadcast.ask(&event, &args, timeout, move |_, answers| told(&answered, Ok(answers)));
            if let Err(error) = asked {
                told(&tell, Err(error.into()));
            }
        })
    }

    /// As `ask`, but `observer` gets the number of clients and each reply as soon as they are known, on a shard's thread. The
    /// outcome only reports whether the event was sent.
    pub(crate) fn ask_streaming(
        self,
        event: &str,
        args: &Args,
        timeout: Duration,
        observer: impl FnMut(Progress) + Send + 'static,
    ) -> Reply<()> {
        let (event, args) = (event.to_owned(), args.clone());
        self.speak(move |broadcast, tell| {
            tell.tell(broadcast.ask_streaming(&event, &args, timeout, observer).map_err(Refused::from));
        })
    }

    /// Lists the selected sockets, as [`Broadcast::fetch_sockets`].
    pub fn fetch_sockets(self, page: Listing<'_>, patience: Duration) -> Reply<Sockets> {
        let (limit, after) = (page.limit, page.after.to_owned());
        self.speak(move |broadcast, tell| match broadcast.fetch_sockets(Listing { limit, after: &after }, patience) {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Counts the selected sockets, as [`Broadcast::count_sockets`].
    pub fn count_sockets(self, patience: Duration) -> Reply<Reached> {
        self.reach(move |broadcast| broadcast.count_sockets(patience))
    }

    /// Lists the rooms of the selected sockets, each with the number of those sockets in it. Empty rooms are never
    /// listed.
    pub fn fetch_rooms(self, page: Listing<'_>, patience: Duration) -> Reply<RoomList> {
        let (limit, after) = (page.limit, page.after.to_owned());
        self.speak(move |broadcast, tell| match broadcast.fetch_rooms(Listing { limit, after: &after }, patience) {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Joins the selected sockets to these rooms, as [`Broadcast::sockets_join`].
    pub fn sockets_join(self, rooms: &[&str], patience: Duration) -> Reply<Reached> {
        let rooms: Vec<ByteString> = rooms.iter().map(|room| owned(room)).collect();
        self.reach(move |broadcast| broadcast.sockets_join(&names(&rooms), patience))
    }

    /// Removes the selected sockets from these rooms, as [`Broadcast::sockets_leave`].
    pub fn sockets_leave(self, rooms: &[&str], patience: Duration) -> Reply<Reached> {
        let rooms: Vec<ByteString> = rooms.iter().map(|room| owned(room)).collect();
        self.reach(move |broadcast| broadcast.sockets_leave(&names(&rooms), patience))
    }

    /// Disconnects the selected sockets, as [`Broadcast::disconnect_sockets`].
    pub fn disconnect_sockets(self, close: bool, patience: Duration) -> Reply<Reached> {
        self.reach(move |broadcast| broadcast.disconnect_sockets(close, patience))
    }

    fn reach(
        self,
        order: impl for<'s, 'g> FnOnce(Broadcast<'s, 'g>) -> Result<super::Asked<'s, Reached>, SayError> + Send + 'static,
    ) -> Reply<Reached> {
        self.speak(move |broadcast, tell| match order(broadcast) {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Waits until the shard that will run this accepts more work.
    pub(crate) async fn ready(&self, context: &Context) {
        context.shards[usize::from(context.shard_of_slot(self.first_slot()))].ready().await;
    }

    fn first_slot(&self) -> u16 {
        RoomKey::new(&self.audience.namespace, self.audience.rooms.first().map_or(EVERYONE, |room| room)).slot()
    }

    /// Runs `operation` on the shard of the first room's slot, or fails with `overloaded` if that shard's mailbox is
    /// full.
    fn speak<T: Send + 'static>(
        self,
        say: impl for<'s, 'g> FnOnce(Broadcast<'s, 'g>, Tell<T>) + Send + 'static,
    ) -> Reply<T> {
        let (tell, reply) = Reply::new();
        let slot = self.first_slot();
        let Speech { node, audience, volatile, id, speaker, numeric_event } = self;
        if !node.has_room(slot) {
            let refused = Refused::new(Code::Overloaded, "the thread of this room is overloaded");
            tell.tell(Err(Refused { retry_ms: Some(1_000), ..refused }));
            return reply;
        }
        node.speak(slot, speaker, move |socket| {
            say(Broadcast::new(socket, audience, None).with(volatile, id).numeric_event(numeric_event), tell);
        });
        reply
    }
}

fn names(rooms: &[ByteString]) -> Vec<&str> {
    rooms.iter().map(|room| &**room).collect()
}

fn told<T>(tell: &Cell<Option<Tell<T>>>, outcome: Result<T, Refused>) {
    if let Some(tell) = tell.take() {
        tell.tell(outcome);
    }
}
