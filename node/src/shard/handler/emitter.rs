//! Speaking without a socket, from any thread: to rooms, sockets and namespaces, on all nodes.
//!
//! A [`Speech`] becomes a [`Broadcast`] on the shard that its first room belongs to, spoken by nobody.
//!
//! Invariants: what one thread says to one room is published in the order in which it was said; nobody in particular speaks,
//! so nobody is left out; what a node has not answered of this is bounded, as it is for each connection.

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

/// Something to say or do, put together word by word; nothing happens before the last one, such as [`Speech::publish`].
///
/// Without a room it is meant for everybody in the namespace. A room may be the id of a socket, here or on another node:
/// then it is that socket alone.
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

    /// It came over a bridge, and does not go out over it again.
    pub(crate) fn bridged(self) -> Self {
        Speech { speaker: Speaker::Bridge, ..self }
    }

    /// Somebody who calls the HTTP API says it.
    pub(crate) fn over_api(self) -> Self {
        Speech { speaker: Speaker::Api, ..self }
    }

    /// Sends the event name as a JSON number instead of a string.
    pub(crate) fn numeric_event(self, numeric_event: bool) -> Self {
        Speech { numeric_event, ..self }
    }

    /// This room too, as [`Broadcast::to`].
    pub fn to(mut self, room: &str) -> Self {
        self.audience.rooms.push(owned(room));
        self
    }

    /// But not the members of this room, or not the socket whose id this is.
    pub fn except(mut self, room: &str) -> Self {
        self.audience.except.push(owned(room));
        self
    }

    /// It is kept in no history, and has no order against others.
    pub fn volatile(mut self) -> Self {
        self.volatile = true;
        self
    }

    /// A repeat with the same id within two minutes has no effect, and gets the first one's answer.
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

    /// As `publish`, and tells what became of it in each room, in the order in which they were named: whoever has to know of
    /// several rooms which of them took it.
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

    /// Reads what a room holds of its past, as [`Broadcast::history`].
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

    /// Tells who is present in a room, as [`Broadcast::presence`].
    pub fn presence(self) -> Reply<Present> {
        self.speak(move |broadcast, tell| match broadcast.presence() {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Listens to a room without being in it, or without a room to what is said to everybody in the namespace. Nobody sees a
    /// member.
    pub fn listen(self) -> Reply<Listener> {
        self.speak(move |broadcast, tell| {
            let tell = Rc::new(Cell::new(Some(tell)));
            let listening = tell.clone();
            if let Err(error) = broadcast.listen(move |outcome| told(&listening, outcome)) {
                told(&tell, Err(error.into()));
            }
        })
    }

    /// Asks every client for an answer, as [`Broadcast::ask`].
    pub fn ask(self, event: &str, args: &Args, timeout: Duration) -> Reply<Answers> {
        let (event, args) = (event.to_owned(), args.clone());
        self.speak(move |broadcast, tell| {
            // It goes to one of the two, and the other one is never called.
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

    /// Tells which sockets there are, as [`Broadcast::fetch_sockets`].
    pub fn fetch_sockets(self, page: Listing<'_>, patience: Duration) -> Reply<Sockets> {
        let (limit, after) = (page.limit, page.after.to_owned());
        self.speak(move |broadcast, tell| match broadcast.fetch_sockets(Listing { limit, after: &after }, patience) {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Tells how many sockets there are, as [`Broadcast::count_sockets`].
    pub fn count_sockets(self, patience: Duration) -> Reply<Reached> {
        self.reach(move |broadcast| broadcast.count_sockets(patience))
    }

    /// Tells which rooms they are in, and how many of them are in each. Rooms without members are in no list.
    pub fn fetch_rooms(self, page: Listing<'_>, patience: Duration) -> Reply<RoomList> {
        let (limit, after) = (page.limit, page.after.to_owned());
        self.speak(move |broadcast, tell| match broadcast.fetch_rooms(Listing { limit, after: &after }, patience) {
            Ok(asked) => asked.then(|_, outcome| tell.tell(outcome)),
            Err(error) => tell.tell(Err(error.into())),
        })
    }

    /// Takes them all into these rooms, as [`Broadcast::sockets_join`].
    pub fn sockets_join(self, rooms: &[&str], patience: Duration) -> Reply<Reached> {
        let rooms: Vec<ByteString> = rooms.iter().map(|room| owned(room)).collect();
        self.reach(move |broadcast| broadcast.sockets_join(&names(&rooms), patience))
    }

    /// Takes them all out of these rooms, as [`Broadcast::sockets_leave`].
    pub fn sockets_leave(self, rooms: &[&str], patience: Duration) -> Reply<Reached> {
        let rooms: Vec<ByteString> = rooms.iter().map(|room| owned(room)).collect();
        self.reach(move |broadcast| broadcast.sockets_leave(&names(&rooms), patience))
    }

    /// Sends them all away, as [`Broadcast::disconnect_sockets`].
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

    /// Says it where its first room belongs.
    fn speak<T: Send + 'static>(
        self,
        say: impl for<'s, 'g> FnOnce(Broadcast<'s, 'g>, Tell<T>) + Send + 'static,
    ) -> Reply<T> {
        let (tell, reply) = Reply::new();
        let slot = self.first_slot();
        let Speech { node, audience, volatile, id, speaker, numeric_event } = self;
        if !node.has_room(slot) {
            let refused = Refused::new(Code::Overloaded, "too much waits for the thread of this room");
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
