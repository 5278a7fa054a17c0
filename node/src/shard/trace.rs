//! Adds the steps of a shard's connections to the node's trace. `causes` words why they end.

pub(crate) mod causes;

use std::time::Instant;

use mesh::room::RoomKey;
use protocol::engine::session::CloseReason;
use serde_json::Value;

use super::{connection::clients::Clients, disconnect::DisconnectReason, env::Env, socket_ref::SocketRef};
use crate::{
    formats::conn_key::ConnKey,
    metrics::{CauseClass, Label as _, RecoveryResult},
    trace::{Actor, Cause, Kind, Note, Subject},
    worker::{exception::Exception, link::Link, rooms},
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
    pub(crate) fn refused(&mut self, key: ConnKey, namespace: &str, by: Actor, error: &str) {
        let Some(connection) = self.clients.get(key) else { return };
        let error: Value = serde_json::from_str(error).unwrap_or_default();
        let message = error["message"].as_str().or(error.as_str()).unwrap_or_default();
        let cause = Cause::new(by, "connect_error", format!("connect_error {message:?}"));
        self.add(Note::caused(
            Kind::Refuse,
            Subject { namespace: Some(namespace), ..connection.subject(None) },
            &cause,
        ));
        let close = Cause::new(by, "connect_error", "the connection ended after its connect_error");
        self.clients.traced_mut().set_dismissal(key, Some(close));
    }

    /// Records a join or a leave. The room of the socket's own id is left out of the record.
    pub(crate) fn membership(&mut self, kind: Kind, socket: &SocketRef, room: &RoomKey) {
        let Some(connection) = self.clients.get(socket.key) else { return };
        let name = rooms::unescape(room.room());
        if socket.socket != name {
            let subject = Subject { socket: Some(&socket.socket), ..self.subject(socket) };
            self.env.context.trace.add_membership(Note::new(kind, subject, name));
        }
        if kind == Kind::Join {
            self.clients.traced().note_member(connection, name);
            self.clients.review_probe(socket.key);
        }
        self.clients.traced().probe(socket.key).inspect(|probe| probe.show_membership(kind, room));
    }

    /// Records an exception in a handler for a connection, which may have ended.
    pub(crate) fn handler_failed(&mut self, key: Option<ConnKey>, exception: &Exception) {
        let cause = Cause::new(CauseClass::Exception, "exception", exception.to_string());
        let connection = key.and_then(|key| self.clients.get(key));
        let subject = connection.map(|it| it.subject(it.sockets.first().filter(|_| it.sockets.len() == 1)));
        self.env.context.trace.add(Note::caused(Kind::Exception, subject.unwrap_or_default(), &cause));
        if let Some(key) = key.filter(|_| connection.is_some() && exception.event() == "connect") {
            self.clients.traced_mut().note_failed_connect(key, cause);
        }
    }

    pub(crate) fn moved(&self, key: ConnKey, worker: &str, is_for_key: bool) {
        let Some(connection) = self.clients.get(key) else { return };
        let text = format!("to the worker {worker}{}", if is_for_key { ", which has its key" } else { "" });
        for socket in &connection.sockets {
            self.add(Note::new(Kind::Move, connection.subject(Some(socket)), &text));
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
    pub(crate) fn socket_ended(
        &mut self,
        socket: &SocketRef,
        why: DisconnectReason,
        worker: Option<&Link>,
        now: Instant,
    ) {
        // Forget that the server refused or disconnected an earlier socket of this connection. That does not explain
        // why this socket ends, or why the connection later does.
        self.clients.traced_mut().set_dismissal(socket.key, None);
        let subject = self.subject(socket);
        let cause = match why {
            _ if subject.socket.is_none() => return,
            DisconnectReason::Closed(reason) => {
                let Some(cause) = self.cause_of_close(socket.key, reason, worker, now) else { return };
                return self.add(Note::caused(Kind::Close, subject, &cause));
            }
            DisconnectReason::Left => Cause::new(Actor::Client, "client_disconnect", "it left the namespace"),
            DisconnectReason::Dismissed => {
                Cause::new(Actor::Application, "server_disconnect", "its code or the HTTP API disconnected the socket")
            }
        };
        self.add(Note::caused(Kind::Disconnect, subject, &cause));
        if why == DisconnectReason::Dismissed {
            self.clients.traced_mut().set_dismissal(socket.key, Some(cause));
        }
    }

    /// Counts the end of a connection, and records it if the connection has never had a socket.
    pub(crate) fn connection_ended(&self, key: ConnKey, reason: CloseReason, worker: Option<&Link>, now: Instant) {
        let Some(connection) = self.clients.get(key) else { return };
        let Some(cause) = self.cause_of_close(key, reason, worker, now) else { return };
        self.env.context.metrics.disconnects.of(cause.class()).inc();
        if connection.connecting_since.is_some() || reason == CloseReason::ConnectTimeout {
            self.add(Note::caused(Kind::Close, connection.subject(None), &cause));
        }
        self.clients.traced().forget_member(connection);
    }

    fn cause_of_close(&self, key: ConnKey, reason: CloseReason, worker: Option<&Link>, now: Instant) -> Option<Cause> {
        let (connection, traced) = (self.clients.get(key)?, self.clients.traced());
        let known =
            traced.cause(key).or_else(|| traced.failed_connect(key).filter(|_| reason == CloseReason::ConnectTimeout));
        // If the client's side ended the connection after the server had disconnected or refused its latest socket,
        // report the server's reason as the cause.
        let known = known.or_else(|| traced.dismissal(key).filter(|_| causes::is_from_client_side(reason)));
        Some(known.cloned().unwrap_or_else(|| causes::of_close(self.env, connection, reason, worker, now)))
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
