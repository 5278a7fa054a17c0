//! The socket that a handler is called with, through which it uses the gateway.
//!
//! Invariants:
//! - Every method completes or starts its work immediately, and never waits.
//! - A `Socket` only refers to the client's socket, which may disconnect before an outcome arrives.
//! - A disconnect takes effect after the handler call has returned.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::room::RoomKey;
use protocol::socketio::{Args, Packet, RESERVED_EVENTS};
use serde_json::value::RawValue;

use super::{Ack, AskError, EmitError, History, Identity, Join, Node, Pending, Published, Refused, host::SocketHost};
use crate::{
    auth::{Authenticator, identity::Grant},
    formats::{envelope, names::Names},
    runtime::clock,
    shard::{disconnect::DisconnectScope, room::JoinParams, socket_ref::SocketRef},
    state::settings::Settings,
};

/// A client's socket during a handler call. Use it to emit, acknowledge, join rooms and broadcast.
pub struct Socket<'a> {
    /// The bound `'static` keeps the socket covariant in `'a`.
    pub(super) gateway: &'a mut (dyn SocketHost + 'static),
    pub(super) socket_ref: SocketRef,
    pub(super) now: Instant,
    /// Whether the socket is disconnecting: it still has its rooms, but receives nothing.
    disconnecting: bool,
}

impl<'a> Socket<'a> {
    pub(crate) fn new(gateway: &'a mut (impl SocketHost + 'static), socket_ref: SocketRef, now: Instant) -> Socket<'a> {
        Socket { gateway, socket_ref, now, disconnecting: false }
    }

    pub(crate) fn disconnecting(
        gateway: &'a mut (impl SocketHost + 'static),
        socket_ref: SocketRef,
        now: Instant,
    ) -> Socket<'a> {
        Socket { gateway, socket_ref, now, disconnecting: true }
    }

    /// The socket id, as the client sees it.
    pub fn id(&self) -> &str {
        &self.socket_ref.socket
    }

    /// The socket's namespace, `/` or `/name`.
    pub fn namespace(&self) -> &str {
        &self.socket_ref.namespace
    }

    /// The user that the client authenticated as.
    pub fn user(&self) -> Option<&str> {
        self.identity()?.user.as_deref()
    }

    /// The public metadata that other clients see next to the user name.
    pub fn info(&self) -> Option<&RawValue> {
        self.identity()?.info.as_deref()
    }

    /// The application data stored with the socket.
    pub fn data(&self) -> Option<&RawValue> {
        self.identity()?.data.as_deref()
    }

    /// Stores application data for the lifetime of the socket. Recovery does not restore it: a recovered socket has the
    /// data that [`Handler::admit`](super::Handler::admit) returned on reconnect.
    pub fn set_data(&mut self, data: Option<Box<RawValue>>) {
        self.gateway.set_data(&self.socket_ref, data);
    }

    /// Changes the client's identity, and moves the socket from the old user's room to the new user's. Messages already
    /// published and existing presence entries keep the old name. If the name is unchanged, the token's grants and
    /// expiry are kept.
    pub fn set_identity(&mut self, identity: Identity) {
        let before = self.identity().filter(|before| before.name() == identity.name());
        let grant = identity.grant.clone().or_else(|| before?.grant.clone());
        let until = identity.until.or_else(|| before?.until);
        self.gateway.set_identity(&self.socket_ref, Identity { grant, until, ..identity }, self.now);
    }

    /// When the client's token or session expires and its connection is closed, in Unix seconds. `None` if neither
    /// expires.
    pub fn expires_at(&self) -> Option<u64> {
        self.identity()?.expires_at()
    }

    /// Replaces the client's token with a newer one of the same user. The socket's rooms do not change.
    pub(crate) fn refresh(&mut self, token: &str) -> Result<(), Refused> {
        let identity = self.authenticator().verify(token, clock::wall_ms())?;
        if identity.name() != self.user() {
            return Err(Refused::forbidden("token: belongs to another user; reconnect to change the user"));
        }
        self.set_identity(identity);
        Ok(())
    }

    /// Records for the metrics that the client, and not the application, has chosen the name of an event.
    pub(crate) fn note_chosen_name(&mut self, event: &str) {
        self.gateway.note_chosen_name(&self.socket_ref, event);
    }

    /// The authenticator that checks clients' tokens.
    pub(crate) fn authenticator(&self) -> &Authenticator {
        &self.gateway.state().authenticator
    }

    /// Whether token authentication is configured.
    pub(crate) fn takes_tokens(&self) -> bool {
        self.authenticator().accepts_tokens()
    }

    /// The claims of the client's token.
    pub(crate) fn grant(&self) -> Option<&Arc<Grant>> {
        self.identity()?.grant.as_ref()
    }

    /// A handle to the socket's node, for reaching the socket later from any thread.
    pub fn node(&self) -> Node {
        self.gateway.node()
    }

    /// Whether the client recovered its session: its rooms were restored, and it was sent the events it missed.
    pub fn was_recovered(&self) -> bool {
        self.gateway.was_recovered(&self.socket_ref)
    }

    /// Whether the socket is still connected. It may not be when an outcome arrives, and is not in
    /// [`Handler::on_disconnect`](super::Handler::on_disconnect).
    pub fn is_connected(&self) -> bool {
        !self.disconnecting && self.gateway.has_socket(&self.socket_ref)
    }

    /// The rooms that the socket is in, excluding the room of its own id.
    pub fn rooms(&self) -> Vec<&str> {
        self.gateway.room_names(&self.socket_ref)
    }

    /// Whether the socket is in a room.
    pub fn is_in(&self, room: &str) -> bool {
        self.gateway.is_in(&self.socket_ref, room)
    }

    /// Sends an event to the client. `args` are the arguments after the event name.
    ///
    /// # Errors
    /// The event is invalid or the socket has disconnected; see [`EmitError`]. Nothing was sent.
    pub fn emit(&mut self, event: &str, args: &Args) -> Result<(), EmitError> {
        let packet = self.packet(event, None, args)?;
        self.gateway.send(&self.socket_ref, &packet);
        Ok(())
    }

    /// As `emit`, but drops the event if the connection already has queued output. Returns whether it was sent.
    ///
    /// # Errors
    /// As [`Socket::emit`].
    pub fn emit_volatile(&mut self, event: &str, args: &Args) -> Result<bool, EmitError> {
        let packet = self.packet(event, None, args)?;
        Ok(self.gateway.send_volatile(&self.socket_ref, &packet))
    }

    /// Sends an event that expects an ack. `then` is called once, with the client's reply or the reason why there is
    /// none. A connection may have at most 256 pending acks.
    ///
    /// # Errors
    /// As [`Socket::emit`], or too many acks are pending. Nothing was sent, and `then` is not called.
    pub fn ask(
        &mut self,
        event: &str,
        args: &Args,
        timeout: Duration,
        then: impl FnOnce(&mut Socket<'_>, Result<Args, AskError>) + 'static,
    ) -> Result<(), EmitError> {
        let id = self.gateway.next_ack_id();
        let packet = self.packet(event, Some(id), args)?;
        self.gateway.expect_ack(&self.socket_ref, id, self.now + timeout, Box::new(then))?;
        self.gateway.send(&self.socket_ref, &packet);
        Ok(())
    }

    /// Acknowledges an event of this socket or another. If that socket has disconnected, the reply is discarded.
    ///
    /// # Errors
    /// The arguments are invalid; see [`EmitError`]. Nothing was sent, and the event stays unacknowledged.
    pub fn ack(&mut self, ack: Ack, args: &Args) -> Result<(), EmitError> {
        check(args)?;
        self.gateway.ack(ack, args.clone());
        Ok(())
    }

    /// Counts a refusal, and replies with `{ok: false, code, message}` if the client expects an ack.
    pub fn refuse(&mut self, ack: impl Into<Option<Ack>>, why: &Refused) {
        self.gateway.refuse(ack.into(), why);
    }

    /// Joins the socket to a room, without a permission check. The socket receives every event published after the join
    /// completes. Requested history is returned in the outcome, or is replayed to the client before any new event.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was changed.
    pub fn join<'j>(&mut self, join: impl Into<Join<'j>>) -> Result<Pending<'_, History>, EmitError> {
        let Join { room, want, replay, options } = join.into();
        self.names().room(room).map_err(|_| EmitError::Name)?;
        if !self.is_connected() {
            return Err(EmitError::Gone);
        }
        if self.is_socket_id(room) {
            return Err(EmitError::RoomOfASocket);
        }
        let room = RoomKey::new(&self.socket_ref.namespace, room);
        let token = self.gateway.join(&self.socket_ref, &room, JoinParams { want, replay, options }, self.now);
        Ok(Pending::new(self.gateway, token))
    }

    /// Removes the socket from a room. A pending join of that room still gets its outcome, but has no effect.
    pub fn leave(&mut self, room: &str) {
        self.gateway.leave(&self.socket_ref, room, self.now);
    }

    /// As `emit`, for an event whose name may be a number.
    pub(crate) fn emit_named(&mut self, event: &envelope::Name, args: &Args) -> Result<(), EmitError> {
        let mut packet = self.packet(event, None, args)?;
        if let (Packet::Event { args: named, .. }, true) = (&mut packet, event.is_numeric()) {
            *named = envelope::named(envelope::EventName::new(event, true), args);
        }
        self.gateway.send(&self.socket_ref, &packet);
        Ok(())
    }

    /// Delivers the messages that are pending in the socket's rooms, so that the next `emit` or `ack` cannot overtake
    /// them.
    pub(crate) fn flush_rooms(&mut self) {
        self.gateway.flush_rooms(&self.socket_ref);
    }

    /// Queues the client's events until `later` has completed.
    pub(crate) fn hold_events(&mut self, later: super::Deferred<super::Handled>) {
        self.gateway.hold_events(self.socket_ref.clone(), later);
    }

    /// Completes when the socket's recovery record, if it has one, lists its current rooms.
    pub(crate) fn await_record(&mut self) -> Pending<'_, Published> {
        let token = self.gateway.await_record(&self.socket_ref);
        Pending::new(self.gateway, token)
    }

    /// Disconnects the socket from its namespace when the handler returns. The client library reports `io server
    /// disconnect` and does not reconnect by itself. The connection stays open.
    ///
    /// Messages that other nodes have acknowledged may not have arrived by then; [`Broadcast::disconnect_sockets`]
    /// waits for them.
    pub fn disconnect(&mut self) {
        self.gateway.disconnect_after_call(self.socket_ref.clone(), DisconnectScope::Namespace);
    }

    /// Closes the whole connection when the handler returns. The client library reconnects by itself.
    pub fn close(&mut self) {
        self.gateway.disconnect_after_call(self.socket_ref.clone(), DisconnectScope::Connection);
    }

    /// Whether a name is a socket id of this cluster, connected or not, including the form that Engine.IO 3 clients
    /// use.
    pub fn is_socket_id(&self, name: &str) -> bool {
        self.gateway.state().is_socket_id(name)
    }

    /// Fails with `overloaded` if the current event has waited too long behind the client's earlier input.
    pub(crate) fn check_in_time(&self) -> Result<(), Refused> {
        self.gateway.check_in_time()
    }

    /// Normalizes a room name: an Engine.IO 3 client's name for its socket becomes the socket id.
    pub(super) fn room_named(&self, room: &str) -> ByteString {
        self.gateway.state().resolve_legacy_name(room).unwrap_or_else(|| owned(room))
    }

    /// The rules for room and event names.
    pub(crate) fn names(&self) -> &Names {
        &self.gateway.state().names
    }

    pub(crate) fn socket_ref(&self) -> &SocketRef {
        &self.socket_ref
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.gateway.identity(&self.socket_ref)
    }

    fn packet(&self, event: &str, id: Option<u64>, args: &Args) -> Result<Packet, EmitError> {
        check_event(event, self.names())?;
        check(args)?;
        if !self.is_connected() {
            return Err(EmitError::Gone);
        }
        Ok(Packet::Event { nsp: self.socket_ref.namespace.clone(), id, args: envelope::named(event, args) })
    }
}

/// Checks that the stock client can parse these arguments.
pub(super) fn check(args: &Args) -> Result<(), EmitError> {
    if args.attachments.len() > envelope::ATTACHMENTS_MAX {
        return Err(EmitError::TooManyAttachments);
    }
    args.elements()?;
    Ok(())
}

/// Applies the limits on a client's messages to arguments from any other source.
pub(super) fn check_size(args: &Args, settings: &Settings) -> Result<(), EmitError> {
    if args.weight() > settings.session.max_payload {
        return Err(EmitError::TooLarge);
    }
    args.check_depth(settings.decoder.json_depth).map_err(|_| EmitError::TooDeep)
}

/// Checks that a handler may use this event name.
pub(super) fn check_event(event: &str, names: &Names) -> Result<(), EmitError> {
    if RESERVED_EVENTS.contains(&event) {
        return Err(EmitError::ReservedName);
    }
    names.check("event", event).map_err(|_| EmitError::Name)
}

/// Copies a name into a string that is cheap to clone.
pub(super) fn owned(name: &str) -> ByteString {
    ByteString::from(name)
}
