//! Calls into the handler: for events, for deferred results, and with the outcomes of requests.
//!
//! Invariants:
//! - A call can reach the whole gateway, through the one `Socket` that it receives.
//! - Calls never nest. Outcomes and disconnects that a call causes take effect after it has returned.
//! - A panic in a call is caught here, and closes only the connection that the call was for.
//! - While an event's result is deferred, its socket's later events wait. Other sockets continue, including those of
//!   the same connection.
//! - A deferred result that arrives after its socket is gone is still applied in that socket's name.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    task::Poll,
    time::Instant,
};

use protocol::{engine::session::CloseReason, socketio::Args};

use super::{
    Gateway,
    acks::{AskError, ExpectedAck, Waiter},
    broadcast_acks::{Answers, Purpose},
    outgoing::Task,
    pending::PendingRequest,
};
use crate::{
    formats::conn_key::ConnKey,
    runtime::clock,
    shard::{
        disconnect::DisconnectScope,
        handler::{
            Ack, Awaited, Code, Completion, Deferred, Event, Handled, Handler, Outcome, Refused, Resume, Socket, Then,
        },
        message::broadcast_ack::AckReport,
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

    /// Queues a socket's events until a deferred result has completed, then handles them up to the next deferred one.
    pub(crate) fn await_handled(&mut self, socket_ref: SocketRef, event: String, deferred: Deferred<Handled>) {
        if self.clients.socket(&socket_ref).is_some() {
            self.queues.block(&socket_ref.socket);
        }
        self.await_deferred(socket_ref, deferred, move |gateway, socket_ref, handled, now| {
            match handled {
                Handled::Yes => {}
                Handled::No(ack) => gateway.unicast().refuse(ack, &unhandled(&event)),
                Handled::Later(deferred) => return gateway.await_handled(socket_ref, event, deferred),
            }
            while let Some((args, ack)) = gateway.queues.pop_event(&socket_ref.socket) {
                // The name was validated before the event was queued.
                let Ok(name) = args.event_name() else { continue };
                if gateway.call_on_event(socket_ref.clone(), &Event::new(name, &args), ack, now) {
                    return;
                }
            }
        });
    }

    /// Spawns a future that the handler returned, and calls `then` with its result.
    pub(super) fn await_deferred<T: 'static>(
        &mut self,
        socket_ref: SocketRef,
        deferred: Deferred<T>,
        then: impl FnOnce(&mut Gateway, SocketRef, T, Instant) + 'static,
    ) {
        let future = catch_future_panic(deferred.into_future());
        self.outgoing.spawn(Task::Await(Awaited(Box::pin(async move {
            let finish = future.await;
            let resume: Resume = Box::new(move |gateway, now| {
                if let Some(result) = gateway.call_handler(socket_ref.clone(), now, |_, socket| finish(socket)) {
                    then(gateway, socket_ref, result, now);
                }
            });
            resume
        }))));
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
            Then::Rejoin => self.handle_rejoined(&socket_ref, outcome),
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

    /// Disconnects a socket when the current call has returned.
    pub(crate) fn disconnect_after_call(&mut self, socket_ref: SocketRef, leaving: DisconnectScope) {
        self.queues.push_disconnect(socket_ref, leaving);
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

/// Catches a panic in the future and raises it again in its callback, where it closes the connection like any other
/// handler panic.
async fn catch_future_panic<T: 'static>(mut future: Pin<Box<dyn Future<Output = Completion<T>>>>) -> Completion<T> {
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(polled) => polled,
        Err(panic) => {
            let callback: Completion<T> = Box::new(|_| resume_unwind(panic));
            Poll::Ready(callback)
        }
    })
    .await
}

#[cfg(test)]
mod deferred_tests;
#[cfg(test)]
mod tests;
