//! Calls into the embedding program (`handler`), whose built-in part is `builtin`.
//!
//! Invariants: a call has the whole gateway, through the one socket it is about; calls never nest, since what a call starts
//! or ends is told and done when it has returned; whatever it says is flushed with the turn; a panic in it is caught here
//! and ends that connection.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Instant,
};

use protocol::{
    engine::{Message, session::CloseReason},
    socketio::Packet,
};

use super::{Asker, Gateway, Leaving};
use crate::{
    shard::{
        connection,
        handler::{Ack, Admission, Code, Departure, Event, Handled, Handler, Handshake, Refused, Socket},
        room::RoomId,
    },
    util::{
        conn_key::ConnKey,
        log_limit::{excerpt, warn_limited},
    },
};

impl Gateway {
    /// Asks the program whether a namespace exists; `None` if there is no connection any more.
    pub(super) fn exists(&mut self, key: ConnKey, namespace: &str, now: Instant) -> Option<bool> {
        let exists = self.consult(key, now, |handler| handler.accepts(namespace))?;
        if !exists {
            warn_limited!(
                namespace = %excerpt(namespace),
                "refusing a client: no [[namespace]] matches its namespace, or the handler does not accept it"
            );
        }
        Some(exists)
    }

    /// Asks the program who a client is; `None` if there is no connection any more.
    pub(super) fn admit(&mut self, asker: &Asker, auth: Option<&str>, now: Instant) -> Option<Admission> {
        // They are back in their place before anybody can miss them: a handler that panics closes the connection.
        let connection = self.connections.get_mut(asker.key)?;
        let (headers, address) = (std::mem::take(&mut connection.headers), connection.address);
        let context = self.context.clone();
        let (namespace, socket) = (&*asker.namespace, &*asker.socket);
        let client = Handshake { namespace, socket, auth, address, headers: &headers, gate: &context.gate };
        let admitted = self.consult(asker.key, now, |handler| handler.admit(&client));
        if let Some(connection) = self.connections.get_mut(asker.key) {
            connection.headers = headers;
        }
        admitted
    }

    /// Asks the program to handle an event; whether its socket has to wait for what becomes of it.
    pub(super) fn ask_application(&mut self, asker: Asker, event: &Event<'_>, ack: Option<Ack>, now: Instant) -> bool {
        let later = self.call(asker, now, |handler, socket| match handler.on_event(socket, event, ack) {
            Handled::Yes => None,
            Handled::No(ack) => {
                socket.refuse(ack, &unhandled(event.name()));
                None
            }
            Handled::Later(later) => Some((socket.who().clone(), later)),
        });
        let Some((asker, later)) = later.flatten() else { return false };
        self.await_handled(asker, event.name().to_owned(), later);
        true
    }

    /// Tells the program that a socket is about to be gone. There is nothing to close if it panics.
    pub(super) fn tell_disconnected(&mut self, asker: Asker, why: Departure, now: Instant) {
        let context = self.context.clone();
        let _ = self.guarded(|gateway| {
            context.handler.on_disconnect(&mut Socket::going(gateway, asker, now), why);
        });
    }

    /// Gives the program a bare message and sends what it returns.
    pub(super) fn exchange(&mut self, key: ConnKey, message: Message, now: Instant) {
        let answer = self.consult(key, now, |handler| handler.on_message(message)).flatten();
        if let (Some(answer), Some(connection)) = (answer, self.connections.get_mut(key)) {
            connection.send(answer);
            self.touch(key);
        }
    }

    /// Calls the program about a socket; `None` if it panicked, and the connection is closed then.
    pub(super) fn call<T>(
        &mut self,
        asker: Asker,
        now: Instant,
        call: impl FnOnce(&dyn Handler, &mut Socket<'_>) -> T,
    ) -> Option<T> {
        let (context, key) = (self.context.clone(), asker.key);
        let called = self.guarded(|gateway| call(&*context.handler, &mut Socket::new(gateway, asker, now)));
        self.conclude(key, called, now)
    }

    /// Asks the program about a client that is no socket yet.
    fn consult<T>(&mut self, key: ConnKey, now: Instant, ask: impl FnOnce(&dyn Handler) -> T) -> Option<T> {
        let called = self.guarded(|gateway| ask(&*gateway.context.handler));
        self.conclude(key, called, now)
    }

    /// Notes that the program sends a socket away.
    pub(crate) fn dismiss(&mut self, asker: Asker, leaving: Leaving) {
        self.leaving.push((asker, leaving));
    }

    /// Ends a call: who was sent away goes, and a connection whose handler panicked is closed.
    fn conclude<T>(&mut self, key: ConnKey, called: Option<T>, now: Instant) -> Option<T> {
        if called.is_none() {
            self.close(key, CloseReason::ServerClose, now);
        }
        for (asker, leaving) in std::mem::take(&mut self.leaving) {
            self.send_away(&asker, leaving, now);
        }
        called
    }

    /// Sends a socket away, if it is still there. What its rooms showed it in this turn comes before the goodbye.
    pub(super) fn send_away(&mut self, asker: &Asker, leaving: Leaving, now: Instant) {
        self.rooms_until(asker, leaving).into_iter().for_each(|room| self.deliver_member(room, asker.key));
        match leaving {
            Leaving::Connection => {
                self.close(asker.key, CloseReason::ServerClose, now);
                // One that polls would keep its rooms and its id until it has fetched the word that it is closed.
                self.leave_everything(asker.key, Departure::Closed(CloseReason::ServerClose), now);
            }
            Leaving::Namespace if self.socket_of(asker).is_some() => {
                self.say(asker, &Packet::Disconnect { nsp: asker.namespace.clone() });
                self.leave_namespace(asker.key, &asker.namespace, Departure::Dismissed, now);
            }
            Leaving::Namespace => {}
        }
    }

    /// The rooms that a socket is in until it is sent away, with those of its connection's others if that is closed.
    pub(super) fn rooms_until(&self, asker: &Asker, leaving: Leaving) -> Vec<RoomId> {
        let sockets = self.connections.get(asker.key).map_or(&[][..], |connection| &connection.sockets);
        let goes = |socket: &&connection::Socket| leaving == Leaving::Connection || socket.id == asker.socket;
        sockets.iter().filter(goes).flat_map(|socket| &socket.rooms).copied().collect()
    }

    /// Calls the program; `None` if it panicked. Its own state is its own affair, and nothing of ours is half changed: it
    /// panics between our verbs, not in them.
    fn guarded<T>(&mut self, call: impl FnOnce(&mut Gateway) -> T) -> Option<T> {
        let called = catch_unwind(AssertUnwindSafe(|| call(self))).ok();
        if called.is_none() {
            self.context.metrics.panics.inc();
            tracing::error!("the handler panicked; the connection it was called for is closed");
        }
        called
    }
}

/// Nobody knows an event.
pub(super) fn unhandled(event: &str) -> Refused {
    Refused::new(Code::UnhandledEvent, format!("nobody handles the event {event:?} here"))
}

#[cfg(test)]
pub(super) mod tests;
