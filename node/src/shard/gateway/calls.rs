//! Calls into the handler: for events, for deferred results, and with the outcomes of requests.
//!
//! Invariants:
//! - A call reaches the gateway only through the one `Socket` that it receives.
//! - Calls never nest. Outcomes and disconnects that a call causes take effect after it has returned.
//! - A panic in a call is caught here, and closes only the connection that the call was for.
//! - While an event's result is deferred, its socket's later events wait. Other sockets continue, including those of
//!   the same connection.
//! - A deferred result that arrives after its socket is gone is still applied in that socket's name.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Instant,
};

use protocol::{engine::session::CloseReason, socketio::Args};

use super::{
    Gateway,
    acks::{ExpectedAck, Waiter},
    awaited::{Awaited, Resume},
    broadcast_acks::Purpose,
    outgoing::Task,
    pending::{PendingRequest, Then},
    reconnect::send_decision,
};
use crate::{
    formats::conn_key::ConnKey,
    runtime::clock,
    shard::{
        handler::{Ack, Answers, AskError, Code, Deferred, Event, Handled, Handler, Outcome, Refused, Socket},
        message::broadcast_ack::AckReport,
        message::reply,
        socket_ref::SocketRef,
    },
};

impl Gateway {
    /// Calls the handler with an event. Returns whether the result is deferred.
    pub(super) fn call_on_event(
        &mut self,
        socket_ref: SocketRef,
        event: &Event<'_>,
        ack: Option<Ack>,
        now: Instant,
    ) -> bool {
        let deferred =
            self.call_handler(socket_ref, now, |handler, socket| match handler.on_event(socket, event, ack) {
                Handled::Yes => None,
                Handled::No(ack) => {
                    socket.refuse(ack, &unhandled(event.name()));
                    None
                }
                Handled::Later(deferred) => Some((socket.socket_ref().clone(), deferred)),
            });
        let Some((socket_ref, deferred)) = deferred.flatten() else { return false };
        self.await_handled(socket_ref, event.name().to_owned(), deferred);
        true
    }

    /// Queues a socket's events until the deferred result of the event `name` has completed.
    pub(super) fn await_handled(&mut self, socket_ref: SocketRef, name: String, deferred: Deferred<Handled>) {
        if self.clients.socket(&socket_ref).is_some() {
            self.queues.block(&socket_ref.socket);
        }
        self.outgoing.spawn(Task::Await(Awaited::new(deferred, |finish| Resume::Event { socket_ref, name, finish })));
    }

    /// Continues the operation whose deferred result has completed.
    pub(crate) fn resume(&mut self, resume: Resume, now: Instant) {
        match resume {
            Resume::Event { socket_ref, name, finish } => {
                if let Some(handled) = self.call_handler(socket_ref.clone(), now, |_, socket| finish(socket)) {
                    self.resume_events(socket_ref, name, handled, now);
                }
            }
            Resume::Connect { socket_ref, auth, finish } => {
                if let Some(admission) = self.call_handler(socket_ref.clone(), now, |_, socket| finish(socket))
                    && self.queues.end_connect(&socket_ref)
                {
                    self.handle_admission(socket_ref, auth, admission, now);
                }
            }
            Resume::Rejoin { socket_ref, to, finish } => {
                if let Some(decision) = self.call_handler(socket_ref.clone(), now, |_, socket| finish(socket)) {
                    send_decision(self, socket_ref, decision, to);
                }
            }
        }
    }

    /// Applies the deferred result of an event, then handles the socket's queued events up to the next deferred one.
    fn resume_events(&mut self, socket_ref: SocketRef, event: String, handled: Handled, now: Instant) {
        match handled {
            Handled::Yes => {}
            Handled::No(ack) => self.unicast().refuse(ack, &unhandled(&event)),
            Handled::Later(deferred) => return self.await_handled(socket_ref, event, deferred),
        }
        while let Some((args, ack)) = self.queues.pop_event(&socket_ref.socket) {
            // The name was validated before the event was queued.
            let Ok(name) = args.event_name() else { continue };
            if self.call_on_event(socket_ref.clone(), &Event::new(name, &args), ack, now) {
                return;
            }
        }
    }

    /// Delivers the outcome of a request to the destination that its requester chose.
    pub(super) fn resolve(&mut self, socket_ref: SocketRef, then: Then, outcome: Result<Outcome, Refused>) {
        if let (Err(refused), false) = (&outcome, matches!(then, Then::Part(_) | Then::Barrier(_))) {
            self.tally.rejected.push(refused.code.reason());
        }
        match then {
            Then::Nothing => {}
            Then::Ack(ack) => self.unicast().ack_outcome(ack, outcome),
            Then::Call(call) => {
                self.call_handler(socket_ref, clock::now(), |_, socket| call(socket, outcome));
            }
            Then::Part(union) => {
                if let Some((PendingRequest { socket_ref, then, .. }, outcome)) =
                    self.pending.complete_part(union, outcome.err())
                {
                    self.resolve(socket_ref, then, outcome.map(Outcome::Published));
                }
            }
            Then::Command(command) => self.commands.complete_join(command, outcome.is_err()),
            Then::Barrier(barrier) => self.arrive_at_barrier(barrier, clock::now()),
            Then::Worker(subscription) => self.complete_subscription(*subscription, outcome),
            Then::Rejoin(to) => {
                if let Ok(Outcome::Joined(joined)) = outcome {
                    reply(to, joined.history);
                }
            }
        }
    }

    /// Delivers a client's ack, or the reason why there is none.
    pub(super) fn complete_ack(&mut self, expected: ExpectedAck, ack: Result<Args, AskError>, now: Instant) {
        match expected.waiter {
            Waiter::Call(call) => {
                self.call_handler(expected.socket_ref, now, |_, socket| call(socket, ack));
            }
            Waiter::Broadcast(back) => {
                back.send_ack_report(ack.map_or(AckReport::NoAck, AckReport::Ack), &self.env, &mut self.outgoing);
            }
        }
    }

    /// Delivers the result of a broadcast with acks.
    pub(super) fn complete_broadcast(&mut self, (sink, answers): (Purpose, Answers), now: Instant) {
        match sink {
            Purpose::Collect(socket_ref, collector) => {
                self.call_handler(socket_ref, now, |_, socket| collector(socket, answers));
            }
            Purpose::Stream => {}
            Purpose::Barrier(barrier) => self.arrive_at_barrier(barrier, now),
        }
    }

    /// Calls the handler with a socket. Returns `None` if it panicked.
    pub(super) fn call_handler<T>(
        &mut self,
        socket_ref: SocketRef,
        now: Instant,
        call: impl FnOnce(&dyn Handler, &mut Socket<'_>) -> T,
    ) -> Option<T> {
        let (context, key) = (self.env.context.clone(), socket_ref.key);
        let result = self.catch_panic(|gateway| call(&*context.handler, &mut Socket::new(gateway, socket_ref, now)));
        self.finish_call(key, result, now)
    }

    /// Calls the handler about a connection, without a socket. Returns `None` if it panicked.
    pub(super) fn query_handler<T>(
        &mut self,
        key: ConnKey,
        now: Instant,
        call: impl FnOnce(&dyn Handler) -> T,
    ) -> Option<T> {
        let result = self.catch_panic(|gateway| call(&*gateway.env.context.handler));
        self.finish_call(key, result, now)
    }

    /// Closes the connection if the handler panicked, and performs the disconnects that the handler requested.
    fn finish_call<T>(&mut self, key: ConnKey, result: Option<T>, now: Instant) -> Option<T> {
        if result.is_none() {
            self.close(key, CloseReason::ServerClose, now);
        }
        for (socket_ref, leaving) in self.queues.take_disconnects() {
            self.disconnect(&socket_ref, leaving, now);
        }
        result
    }

    /// Runs handler code and returns `None` if it panicked. The gateway stays consistent, because handler code runs
    /// between the gateway's operations and never inside one.
    pub(super) fn catch_panic<T>(&mut self, call: impl FnOnce(&mut Gateway) -> T) -> Option<T> {
        let result = catch_unwind(AssertUnwindSafe(|| call(self))).ok();
        if result.is_none() {
            self.env.context.metrics.panics.inc();
            tracing::error!("the handler panicked; closing the connection that it was called for");
        }
        result
    }
}

/// The refusal for an event that no handler processed.
fn unhandled(event: &str) -> Refused {
    Refused::new(Code::UnhandledEvent, format!("no handler for the event {event:?}"))
}

#[cfg(test)]
mod deferred_tests;
#[cfg(test)]
mod tests;
