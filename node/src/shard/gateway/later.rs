//! Answers of the program that take time, and what clients say meanwhile.
//!
//! Invariants:
//! - a socket whose event is not answered for is asked for no other one: what its client says meanwhile is handled in its
//!   order when it is; other sockets go on, those of the same connection too;
//! - what waits is bounded for each socket and for the shard; whoever says more is refused, and nothing is dropped unsaid;
//! - a socket that goes takes with it what it said and what was not its turn yet; an answer that comes after it is said in
//!   its name, and reaches others;
//! - of a client that wants to enter a namespace the newest wish counts;
//! - where no program answers later, this costs one look at an empty map for each event.

use std::{
    collections::{HashMap, VecDeque},
    fmt,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    task::Poll,
    time::Instant,
};

use bytestring::ByteString;
use protocol::socketio::Args;

use super::{Asker, Gateway, Task, application::unhandled};
use crate::{
    shard::handler::{Ack, Code, Event, Handled, Later, Refused, Word},
    util::conn_key::ConnKey,
};

/// Events of one socket that may wait for their turn.
const SAID_MAX: usize = 256;
/// The bytes from which on no other one may.
const SAID_BYTES_MAX: usize = 256 * 1024;
/// The bytes of all sockets of the shard from which on none may.
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// What the gateway does when a future has ended.
pub(crate) type Resume = Box<dyn FnOnce(&mut Gateway, Instant)>;
/// A future of the program, for the shard's driver to run.
pub(crate) struct Awaited(pub(crate) Pin<Box<dyn Future<Output = Resume>>>);

impl fmt::Debug for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Awaited")
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Laters {
    /// Sockets that wait for an answer, by their ids.
    sockets: HashMap<ByteString, Said>,
    bytes: usize,
    /// Clients on their way into a namespace: the ids their sockets will have.
    entering: HashMap<ConnKey, Vec<Asker>>,
}

/// What a client said while its socket waits.
#[derive(Default)]
struct Said {
    events: VecDeque<(Args, Option<Ack>)>,
    bytes: usize,
}

impl Laters {
    /// Notes that a socket waits.
    fn begin(&mut self, socket: &ByteString) {
        self.sockets.entry(socket.clone()).or_default();
    }

    /// Whether a socket waits for an answer.
    pub(super) fn holds(&self, socket: &ByteString) -> bool {
        !self.sockets.is_empty() && self.sockets.contains_key(socket)
    }

    /// Whether the next event of a waiting socket would be refused for lack of room.
    pub(super) fn is_full(&self, socket: &ByteString) -> bool {
        let is_full = |said: &Said| said.events.len() >= SAID_MAX || said.bytes >= SAID_BYTES_MAX;
        self.sockets.get(socket).is_some_and(|said| is_full(said) || self.bytes >= BYTES_MAX)
    }

    /// Keeps an event; gives back its ack if there is no room for it.
    fn push(&mut self, socket: &ByteString, args: &Args, ack: Option<Ack>) -> Result<(), Option<Ack>> {
        let Some(said) = self.sockets.get_mut(socket) else { return Err(ack) };
        if said.events.len() >= SAID_MAX || said.bytes >= SAID_BYTES_MAX || self.bytes >= BYTES_MAX {
            return Err(ack);
        }
        let weight = args.weight();
        said.bytes += weight;
        self.bytes += weight;
        said.events.push_back((args.clone(), ack));
        Ok(())
    }

    /// The next event of a socket; when there is none it waits no more.
    fn pop(&mut self, socket: &ByteString) -> Option<(Args, Option<Ack>)> {
        let said = self.sockets.get_mut(socket)?;
        let next = said.events.pop_front();
        match &next {
            Some((args, _)) => {
                said.bytes -= args.weight();
                self.bytes -= args.weight();
            }
            None => {
                self.sockets.remove(socket);
            }
        }
        next
    }

    /// A socket is gone.
    pub(super) fn forget(&mut self, socket: &ByteString) {
        if let Some(said) = self.sockets.remove(socket) {
            self.bytes -= said.bytes;
        }
    }

    /// Bytes that wait.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A client has to wait before it may enter a namespace.
    pub(super) fn enter(&mut self, asker: &Asker) {
        self.entering.entry(asker.key).or_default().push(asker.clone());
    }

    /// A client wants to enter a namespace: what it wanted there before counts no more.
    pub(super) fn supersede(&mut self, key: ConnKey, namespace: &str) {
        if let Some(of_connection) = self.entering.get_mut(&key) {
            of_connection.retain(|other| other.namespace != namespace);
        }
    }

    /// How many namespaces a connection is on its way into.
    pub(super) fn entering(&self, key: ConnKey) -> usize {
        self.entering.get(&key).map_or(0, Vec::len)
    }

    /// Whether this is still what the client wants; it is on its way no more.
    pub(super) fn arrive(&mut self, asker: &Asker) -> bool {
        let Some(of_connection) = self.entering.get_mut(&asker.key) else { return false };
        let at = of_connection.iter().position(|entering| entering.socket == asker.socket);
        at.map(|at| of_connection.swap_remove(at));
        if of_connection.is_empty() {
            self.entering.remove(&asker.key);
        }
        at.is_some()
    }

    /// A connection is gone.
    pub(super) fn leave(&mut self, key: ConnKey) {
        self.entering.remove(&key);
    }
}

impl Gateway {
    /// Runs a future of the program; `then` gets what it says when it has ended.
    pub(super) fn await_later<T: 'static>(
        &mut self,
        asker: Asker,
        later: Later<T>,
        then: impl FnOnce(&mut Gateway, Asker, T, Instant) + 'static,
    ) {
        let word = contained(later.into_future());
        self.tasks.push(Task::Await(Awaited(Box::pin(async move {
            let word = word.await;
            let resume: Resume = Box::new(move |gateway, now| {
                if let Some(said) = gateway.call(asker.clone(), now, |_, socket| word(socket)) {
                    then(gateway, asker, said, now);
                }
            });
            resume
        }))));
    }

    /// Waits until an event is answered for; what its socket says meanwhile waits too.
    pub(crate) fn await_handled(&mut self, asker: Asker, event: String, later: Later<Handled>) {
        if self.socket_of(&asker).is_some() {
            self.laters.begin(&asker.socket);
        }
        self.await_later(asker, later, move |gateway, asker, handled, now| match handled {
            Handled::Yes => gateway.go_on(&asker, now),
            Handled::No(ack) => {
                gateway.refuse(ack, &unhandled(&event));
                gateway.go_on(&asker, now);
            }
            Handled::Later(later) => gateway.await_handled(asker, event, later),
        });
    }

    /// An event of a socket that waits.
    pub(super) fn hold(&mut self, asker: &Asker, args: &Args, ack: Option<Ack>) {
        if let Err(ack) = self.laters.push(&asker.socket, args, ack) {
            let why = Refused::new(Code::RateLimited, "too many events wait for an earlier one of this socket");
            self.refuse(ack, &why);
        }
    }

    /// Handles what a socket said while it waited, until it has to wait again.
    fn go_on(&mut self, asker: &Asker, now: Instant) {
        while let Some((args, ack)) = self.laters.pop(&asker.socket) {
            // It has one: it was looked at when it came.
            let Ok(name) = args.event_name() else { continue };
            if self.ask_application(asker.clone(), &Event::new(name, &args), ack, now) {
                return;
            }
        }
    }
}

/// A panic in a future is that of the word it would have said: it ends its connection, as in any other call.
async fn contained<T: 'static>(mut future: Pin<Box<dyn Future<Output = Word<T>>>>) -> Word<T> {
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(polled) => polled,
        Err(panic) => {
            let word: Word<T> = Box::new(|_| resume_unwind(panic));
            Poll::Ready(word)
        }
    })
    .await
}

#[cfg(test)]
mod tests;
