//! Adds the steps of a shard's connections to the node's trace. `causes` words why they end.

pub(crate) mod causes;

use std::time::Instant;

use protocol::engine::session::CloseReason;
use serde_json::Value;

use super::{connection::clients::Clients, disconnect::DisconnectReason, env::Env, socket_ref::SocketRef};
use crate::{
    formats::conn_key::ConnKey,
    metrics::{Label as _, RecoveryResult},
    trace::{Actor, Cause, Kind, Note, Subject},
    worker::link::Link,
};

/// A view for tracing.
pub(crate) struct Tracer<'a> {
    env: &'a Env,
    clients: &'a mut Clients,
}

impl<'a> Tracer<'a> {
    pub(crate) fn new(env: &'a Env, clients: &'a mut Clients) -> Tracer<'a> {
        Tracer { env, clients }
    }

    pub(crate) fn connected(&mut self, socket: &SocketRef, worker: Option<&Link>) {
        let polls = self.clients.get(socket.key).is_some_and(|connection| connection.polls());
        let transport = if polls { "over polling" } else { "over WebSocket" };
        let text = worker.map(|link| [transport, " to the worker ", &link.hello().name].concat());
        self.add(Note::new(Kind::Connect, self.subject(socket), text.as_deref().unwrap_or(transport)));
        self.clients.review_probe(socket.key);
    }

    pub(crate) fn identified(&mut self, socket: &SocketRef) {
        let subject = self.subject(socket);
        let text = if subject.user.is_some() { "the user is set" } else { "the user is cleared" };
        self.add(Note::new(Kind::Identify, subject, text));
        self.clients.review_probe(socket.key);
    }

    /// Of the JSON of a CONNECT_ERROR, only the message is recorded.
    pub(crate) fn refused(&self, key: ConnKey, namespace: &str, by: Actor, error: &str) {
        let Some(connection) = self.clients.get(key) else { return };
        let error: Value = serde_json::from_str(error).unwrap_or_default();
        let message = error["message"].as_str().or(error.as_str()).unwrap_or_default();
        let cause = Cause::new(by, "connect_error", format!("connect_error {message:?}"));
        self.add(Note::caused(
            Kind::Refuse,
            Subject { namespace: Some(namespace), ..connection.subject(None) },
            &cause,
        ));
    }

    pub(crate) fn moved(&self, key: ConnKey, worker: &str) {
        let Some(connection) = self.clients.get(key) else { return };
        for socket in &connection.sockets {
            self.add(Note::new(Kind::Move, connection.subject(Some(socket)), &format!("to the worker {worker}")));
        }
    }

    /// Counts and records the result of a recovery, under the socket id and the user of the requested session.
    pub(crate) fn recovery_ended(&mut self, socket: &SocketRef, result: RecoveryResult) {
        self.env.context.metrics.recoveries.of(result).inc();
        let request = self.clients.take_request(socket);
        let (id, user) = request.as_ref().map(|it| (&*it.socket, it.user.as_deref())).unzip();
        let subject = Subject { socket: id, user: user.flatten(), ..self.subject(socket) };
        if result == RecoveryResult::Recovered {
            return self.add(Note::new(Kind::Recover, subject, "with all missed events"));
        }
        let cause = match request.as_ref().and_then(|request| request.difference.clone()) {
            Some(difference) => Cause::new(Actor::Node, result.as_str(), difference),
            None => Cause::new(Actor::Node, result.as_str(), result.description()),
        };
        self.add(Note::caused(Kind::RecoveryFailed, subject, &cause));
    }

    /// Must be called while the socket exists.
    pub(crate) fn socket_ended(&self, socket: &SocketRef, why: DisconnectReason, worker: Option<&Link>, now: Instant) {
        let subject = self.subject(socket);
        let cause = match why {
            _ if subject.socket.is_none() => return,
            DisconnectReason::Closed(reason) => return self.closed(socket.key, subject, reason, worker, now),
            DisconnectReason::Left => Cause::new(Actor::Client, "client_disconnect", "it left the namespace"),
            DisconnectReason::Dismissed => {
                Cause::new(Actor::Application, "server_disconnect", "its code or the HTTP API disconnected the socket")
            }
        };
        self.add(Note::caused(Kind::Disconnect, subject, &cause));
    }

    /// Records the end of a connection that has never had a socket.
    pub(crate) fn connection_ended(&self, key: ConnKey, reason: CloseReason, worker: Option<&Link>, now: Instant) {
        let Some(connection) = self.clients.get(key) else { return };
        if connection.connecting_since.is_some() || reason == CloseReason::ConnectTimeout {
            self.closed(key, connection.subject(None), reason, worker, now);
        }
    }

    fn closed(&self, key: ConnKey, subject: Subject<'_>, reason: CloseReason, worker: Option<&Link>, now: Instant) {
        let Some(connection) = self.clients.get(key) else { return };
        let cause = self.clients.traced().cause(key).cloned();
        let cause = cause.unwrap_or_else(|| causes::of_close(self.env, connection, reason, worker, now));
        self.add(Note::caused(Kind::Close, subject, &cause));
    }

    fn subject<'s>(&'s self, socket: &'s SocketRef) -> Subject<'s> {
        let subject = self.clients.get(socket.key).map(|connection| connection.subject(self.clients.socket(socket)));
        Subject { namespace: Some(&socket.namespace), ..subject.unwrap_or_default() }
    }

    fn add(&self, note: Note<'_>) {
        if note.has_client() {
            self.env.context.trace.add(note);
        }
    }
}
