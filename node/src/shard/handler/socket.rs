//! The socket that a handler is called with, through which it uses the whole gateway.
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

use super::{
    Ack, Asked, Audience, Broadcast, History, Identity, Join, Node, Page, Present, Published, Refused, SayError,
};
use crate::{
    shard::{
        commands::Leaving,
        gateway::{AskError, Asker, Entry, Gateway, Waiter},
    },
    state::auth::{Gate, identity::Grant},
    util::{clock, envelope, names::Names},
};

/// A client's socket during a handler call. Use it to emit, acknowledge, join rooms and broadcast.
pub struct Socket<'a> {
    pub(super) gateway: &'a mut Gateway,
    pub(super) who: Asker,
    pub(super) now: Instant,
    /// Whether the socket is disconnecting: it still has its rooms, but receives nothing.
    going: bool,
}

impl<'a> Socket<'a> {
    pub(crate) fn new(gateway: &'a mut Gateway, who: Asker, now: Instant) -> Socket<'a> {
        Socket { gateway, who, now, going: false }
    }

    pub(crate) fn going(gateway: &'a mut Gateway, who: Asker, now: Instant) -> Socket<'a> {
        Socket { gateway, who, now, going: true }
    }

    /// The socket id, as the client sees it.
    pub fn id(&self) -> &str {
        &self.who.socket
    }

    /// The socket's namespace, `/` or `/name`.
    pub fn namespace(&self) -> &str {
        &self.who.namespace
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
        self.gateway.clients_mut().set_data(&self.who, data);
    }

    /// Changes the client's identity, and moves the socket from the old user's room to the new user's. Messages already
    /// published and existing presence entries keep the old name. If the name is unchanged, the token's grants and
    /// expiry are kept.
    pub fn set_identity(&mut self, identity: Identity) {
        let before = self.identity().filter(|before| before.name() == identity.name());
        let grant = identity.grant.clone().or_else(|| before?.grant.clone());
        let until = identity.until.or_else(|| before?.until);
        self.gateway.set_identity(&self.who, Identity { grant, until, ..identity }, self.now);
    }

    /// When the client's token or session expires and its connection is closed, in Unix seconds. `None` if neither
    /// expires.
    pub fn expires_at(&self) -> Option<u64> {
        self.identity()?.expires_at()
    }

    /// Replaces the client's token with a newer one of the same user. The socket's rooms do not change.
    pub(crate) fn refresh(&mut self, token: &str) -> Result<(), Refused> {
        let identity = self.gate().verify(token, clock::wall_ms())?;
        if identity.name() != self.user() {
            return Err(Refused::forbidden("token: belongs to another user; reconnect to change the user"));
        }
        self.set_identity(identity);
        Ok(())
    }

    /// The authenticator that checks clients' tokens.
    pub(crate) fn gate(&self) -> &Gate {
        &self.gateway.env().context.gate
    }

    /// Whether token authentication is configured.
    pub(crate) fn takes_tokens(&self) -> bool {
        self.gate().takes_tokens()
    }

    /// The claims of the client's token.
    pub(crate) fn grant(&self) -> Option<&Arc<Grant>> {
        self.identity()?.grant.as_ref()
    }

    /// A handle to the socket's node, for reaching the socket later from any thread.
    pub fn node(&self) -> Node {
        Node::new(self.gateway.env().context.clone())
    }

    /// Whether the client recovered its session: its rooms were restored, and it was sent the events it missed.
    pub fn was_recovered(&self) -> bool {
        self.gateway.clients().was_recovered(&self.who)
    }

    /// Whether the socket is still connected. It may not be when an outcome arrives, and is not in
    /// [`Handler::on_disconnect`](super::Handler::on_disconnect).
    pub fn is_connected(&self) -> bool {
        !self.going && self.gateway.clients().socket(&self.who).is_some()
    }

    /// The rooms that the socket is in, excluding the room of its own id.
    pub fn rooms(&self) -> Vec<&str> {
        self.gateway.members().room_names(&self.who)
    }

    /// Whether the socket is in a room.
    pub fn is_in(&self, room: &str) -> bool {
        self.gateway.members().is_in(&self.who, room)
    }

    /// Sends an event to the client. `args` are the arguments after the event name.
    ///
    /// # Errors
    /// The event is invalid or the socket has disconnected; see [`EmitError`]. Nothing was sent.
    pub fn emit(&mut self, event: &str, args: &Args) -> Result<(), SayError> {
        let packet = self.packet(event, None, args)?;
        self.gateway.unicast().send(&self.who, &packet);
        Ok(())
    }

    /// As `emit`, but drops the event if the connection already has queued output. Returns whether it was sent.
    ///
    /// # Errors
    /// As [`Socket::emit`].
    pub fn emit_volatile(&mut self, event: &str, args: &Args) -> Result<bool, SayError> {
        let packet = self.packet(event, None, args)?;
        Ok(self.gateway.unicast().send_volatile(&self.who, &packet))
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
    ) -> Result<(), SayError> {
        let id = self.gateway.acks_mut().next_id();
        let packet = self.packet(event, Some(id), args)?;
        self.gateway.acks_mut().expect(&self.who, id, self.now + timeout, Waiter::Call(Box::new(then)))?;
        self.gateway.unicast().send(&self.who, &packet);
        Ok(())
    }

    /// Acknowledges an event of this socket or another. If that socket has disconnected, the reply is discarded.
    ///
    /// # Errors
    /// The arguments are invalid; see [`EmitError`]. Nothing was sent, and the event stays unacknowledged.
    pub fn ack(&mut self, ack: Ack, args: &Args) -> Result<(), SayError> {
        check(args)?;
        self.gateway.unicast().ack(ack, args.clone());
        Ok(())
    }

    /// Counts a refusal, and replies with `{ok: false, code, message}` if the client expects an ack.
    pub fn refuse(&mut self, ack: impl Into<Option<Ack>>, why: &Refused) {
        self.gateway.unicast().refuse(ack.into(), why);
    }

    /// Joins the socket to a room, without a permission check. It receives everything published from the outcome on.
    /// Requested history is returned in the outcome, or is replayed to the client before any new event.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was changed.
    pub fn join<'j>(&mut self, join: impl Into<Join<'j>>) -> Result<Asked<'_, History>, SayError> {
        let Join { room, want, replay, manner } = join.into();
        self.names().room(room).map_err(|_| SayError::Name)?;
        if !self.is_connected() {
            return Err(SayError::Gone);
        }
        if self.is_socket_id(room) {
            return Err(SayError::RoomOfASocket);
        }
        let room = RoomKey::new(&self.who.namespace, room);
        let question = self.gateway.join(&self.who, &room, Entry { want, replay, manner }, self.now);
        Ok(Asked::new(self.gateway, question))
    }

    /// Removes the socket from a room. A pending join of that room still gets its outcome, but has no effect.
    pub fn leave(&mut self, room: &str) {
        self.gateway.leave(&self.who, room, self.now);
    }

    /// As `emit`, for an event whose name may be a number.
    pub(crate) fn emit_named(&mut self, event: &envelope::Name, args: &Args) -> Result<(), SayError> {
        let mut packet = self.packet(event, None, args)?;
        if let (Packet::Event { args: named, .. }, true) = (&mut packet, event.is_numeric()) {
            *named = envelope::named(envelope::EventName::new(event, true), args);
        }
        self.gateway.unicast().send(&self.who, &packet);
        Ok(())
    }

    /// Delivers the messages that are pending in the socket's rooms, so that the next `emit` or `ack` cannot overtake
    /// them.
    pub(crate) fn flush_rooms(&mut self) {
        self.gateway.fanout().deliver_socket(&self.who, Leaving::Namespace);
    }

    /// Queues the client's events until `later` has completed.
    pub(crate) fn hold_events(&mut self, later: super::Later<super::Handled>) {
        self.gateway.await_handled(self.who.clone(), String::new(), later);
    }

    /// Completes when the socket's recovery record, if it has one, lists its current rooms.
    pub(crate) fn settled(&mut self) -> Asked<'_, Published> {
        let question = self.gateway.records().when_written(&self.who);
        Asked::new(self.gateway, question)
    }

    /// Reads the history of a room in the socket's namespace. The socket need not be a member.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn history(&mut self, room: &str, page: Page<'_>) -> Result<Asked<'_, History>, SayError> {
        self.to(room).history(page)
    }

    /// Lists the present members of a room in the socket's namespace. The socket need not be a member.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn presence(&mut self, room: &str) -> Result<Asked<'_, Present>, SayError> {
        self.to(room).presence()
    }

    /// Selects the other members of a room, or the socket with this id.
    pub fn to(&mut self, room: &str) -> Broadcast<'_, 'a> {
        self.broadcast().to(room)
    }

    /// Selects all other sockets in this socket's namespace.
    pub fn broadcast(&mut self) -> Broadcast<'_, 'a> {
        let (audience, own) = (Audience::new(self.who.namespace.clone()), self.who.socket.clone());
        Broadcast::new(self, audience, Some(own))
    }

    /// Selects all sockets in a namespace, without excluding this socket.
    pub fn of(&mut self, namespace: &str) -> Broadcast<'_, 'a> {
        Broadcast::new(self, Audience::new(namespace.into()), None)
    }

    /// Disconnects the socket from its namespace when the handler returns. The client library reports `io server
    /// disconnect` and does not reconnect by itself. The connection stays open.
    ///
    /// Messages that other nodes have acknowledged may not have arrived by then; [`Broadcast::disconnect_sockets`]
    /// waits for them.
    pub fn disconnect(&mut self) {
        self.gateway.disconnect_after_call(self.who.clone(), Leaving::Namespace);
    }

    /// Closes the whole connection when the handler returns. The client library reconnects by itself.
    pub fn close(&mut self) {
        self.gateway.disconnect_after_call(self.who.clone(), Leaving::Connection);
    }

    /// Whether a name is a socket id of this cluster, connected or not, including the form that Engine.IO 3 clients
    /// use.
    pub fn is_socket_id(&self, name: &str) -> bool {
        self.gateway.env().locate_socket(name).is_some() || self.gateway.env().context.by_own_name(name).is_some()
    }

    /// Fails with `overloaded` if the current event has waited too long behind the client's earlier input.
    pub(crate) fn check_in_time(&self) -> Result<(), Refused> {
        self.gateway.pending().check_in_time()
    }

    /// Normalizes a room name: an Engine.IO 3 client's name for its socket becomes the socket id.
    pub(super) fn room_named(&self, room: &str) -> ByteString {
        self.gateway.env().context.by_own_name(room).unwrap_or_else(|| owned(room))
    }

    /// The rules for room and event names.
    pub(crate) fn names(&self) -> &Names {
        &self.gateway.env().context.names
    }

    pub(crate) fn who(&self) -> &Asker {
        &self.who
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.gateway.clients().identity(&self.who)
    }

    fn packet(&self, event: &str, id: Option<u64>, args: &Args) -> Result<Packet, SayError> {
        check_event(event, self.names())?;
        check(args)?;
        if !self.is_connected() {
            return Err(SayError::Gone);
        }
        Ok(Packet::Event { nsp: self.who.namespace.clone(), id, args: envelope::named(event, args) })
    }
}

/// Checks that the stock client can parse these arguments.
pub(super) fn check(args: &Args) -> Result<(), SayError> {
    if args.attachments.len() > envelope::ATTACHMENTS_MAX {
        return Err(SayError::TooManyAttachments);
    }
    args.elements()?;
    Ok(())
}

/// Checks that a handler may use this event name.
pub(super) fn check_event(event: &str, names: &Names) -> Result<(), SayError> {
    if RESERVED_EVENTS.contains(&event) {
        return Err(SayError::ReservedName);
    }
    names.check("event", event).map_err(|_| SayError::Name)
}

/// Copies a name into a string that is cheap to clone.
pub(super) fn owned(name: &str) -> ByteString {
    ByteString::from(name)
}
