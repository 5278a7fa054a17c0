//! One socket while a handler is called about it, and through it the whole gateway: everything a program can do.
//!
//! Invariants: what is done here is done at once or started at once, and nothing waits; whoever it is done for is only
//! named here, and may be gone before the answer comes; ending a socket happens when the call has returned.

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

/// See the module.
pub struct Socket<'a> {
    pub(super) gateway: &'a mut Gateway,
    pub(super) who: Asker,
    pub(super) now: Instant,
    /// It is being taken apart: it has its rooms, and hears nothing.
    going: bool,
}

impl<'a> Socket<'a> {
    pub(crate) fn new(gateway: &'a mut Gateway, who: Asker, now: Instant) -> Socket<'a> {
        Socket { gateway, who, now, going: false }
    }

    pub(crate) fn going(gateway: &'a mut Gateway, who: Asker, now: Instant) -> Socket<'a> {
        Socket { gateway, who, now, going: true }
    }

    /// The id its client sees.
    pub fn id(&self) -> &str {
        &self.who.socket
    }

    /// Its namespace, `/` or `/name`.
    pub fn namespace(&self) -> &str {
        &self.who.namespace
    }

    /// The user its client signed in as.
    pub fn user(&self) -> Option<&str> {
        self.identity()?.user.as_deref()
    }

    /// What others are shown next to the user.
    pub fn info(&self) -> Option<&RawValue> {
        self.identity()?.info.as_deref()
    }

    /// What the program keeps with it.
    pub fn data(&self) -> Option<&RawValue> {
        self.identity()?.data.as_deref()
    }

    /// Keeps something with it, for as long as it lives. A client that comes back is a new socket in this: what
    /// [`Handler::admit`](super::Handler::admit) said of it then counts.
    pub fn set_data(&mut self, data: Option<Box<RawValue>>) {
        self.gateway.clients_mut().set_data(&self.who, data);
    }

    /// Says who its client is from now on: it leaves the room of the user it was and enters that of the user it is. What it
    /// published before, and what others see of it in rooms it is in, keeps the name it had.
    /// A user who keeps the name keeps what the token said, and its end.
    pub fn set_identity(&mut self, identity: Identity) {
        let before = self.identity().filter(|before| before.name() == identity.name());
        let grant = identity.grant.clone().or_else(|| before?.grant.clone());
        let until = identity.until.or_else(|| before?.until);
        self.gateway.set_identity(&self.who, Identity { grant, until, ..identity }, self.now);
    }

    /// Unix seconds at which its client's token or session ends, and its connection is closed; `None` if neither does.
    pub fn expires_at(&self) -> Option<u64> {
        self.identity()?.expires_at()
    }

    /// Takes a newer token of the same user: from now on what that one says counts. Rooms stay as they are.
    pub(crate) fn refresh(&mut self, token: &str) -> Result<(), Refused> {
        let identity = self.gate().verify(token, clock::wall_ms())?;
        if identity.name() != self.user() {
            return Err(Refused::forbidden("token: another user's; connect anew to become somebody else"));
        }
        self.set_identity(identity);
        Ok(())
    }

    /// What checks tokens.
    pub(crate) fn gate(&self) -> &Gate {
        &self.gateway.env().context.gate
    }

    /// Whether the configuration says how tokens are checked.
    pub(crate) fn takes_tokens(&self) -> bool {
        self.gate().takes_tokens()
    }

    /// What its client's token grants.
    pub(crate) fn grant(&self) -> Option<&Arc<Grant>> {
        self.identity()?.grant.as_ref()
    }

    /// The node it is connected to: for whoever wants to come back to it later, from any thread.
    pub fn node(&self) -> Node {
        Node::new(self.gateway.env().context.clone())
    }

    /// Whether its client came back to it: it is in its rooms, and was given what it missed.
    pub fn was_recovered(&self) -> bool {
        self.gateway.clients().was_recovered(&self.who)
    }

    /// Whether it is still there. It may not be when an answer comes, and is not in
    /// [`Handler::on_disconnect`](super::Handler::on_disconnect).
    pub fn is_connected(&self) -> bool {
        !self.going && self.gateway.clients().socket(&self.who).is_some()
    }

    /// The rooms it is in; that of its own id is not among them.
    pub fn rooms(&self) -> Vec<&str> {
        self.gateway.members().room_names(&self.who)
    }

    /// Whether it is in a room.
    pub fn is_in(&self, room: &str) -> bool {
        self.gateway.members().is_in(&self.who, room)
    }

    /// Sends it an event. `args` are those behind the name.
    ///
    /// # Errors
    /// The client could not read it or is gone, see [`SayError`]. Nothing was sent.
    pub fn emit(&mut self, event: &str, args: &Args) -> Result<(), SayError> {
        let packet = self.packet(event, None, args)?;
        self.gateway.unicast().send(&self.who, &packet);
        Ok(())
    }

    /// As `emit`, but only if nothing waits for it already; whether it was sent.
    ///
    /// # Errors
    /// As [`Socket::emit`].
    pub fn emit_volatile(&mut self, event: &str, args: &Args) -> Result<bool, SayError> {
        let packet = self.packet(event, None, args)?;
        Ok(self.gateway.unicast().send_volatile(&self.who, &packet))
    }

    /// Sends it an event and waits for its client's answer. `then` is called once: with the answer, or with why there is
    /// none. At most 256 may be open per connection.
    ///
    /// # Errors
    /// As [`Socket::emit`], or too many are open. Nothing was sent, and `then` is not called.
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

    /// Answers an event: its own or another socket's. If that one is gone, the answer goes nowhere.
    ///
    /// # Errors
    /// The client could not read it, see [`SayError`]. Nothing was sent, and the event stays unanswered.
    pub fn ack(&mut self, ack: Ack, args: &Args) -> Result<(), SayError> {
        check(args)?;
        self.gateway.unicast().ack(ack, args.clone());
        Ok(())
    }

    /// Answers an event, if its client waits, with `{ok: false, code, message}`, and counts the refusal.
    pub fn refuse(&mut self, ack: impl Into<Option<Ack>>, why: &Refused) {
        self.gateway.unicast().refuse(ack.into(), why);
    }

    /// Takes it into a room; nobody is asked for permission. It receives what is published from the outcome on; the past
    /// that was asked for is the outcome, or reaches its client before that.
    ///
    /// # Errors
    /// See [`SayError`]. Nothing was changed.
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

    /// Takes it out of a room. A join that is not answered yet is answered, and has no effect.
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

    /// Delivers the messages that are pending in its rooms, so that the next `emit` or `ack` cannot overtake them.
    pub(crate) fn flush_rooms(&mut self) {
        self.gateway.fanout().deliver_socket(&self.who, Leaving::Namespace);
    }

    /// Queues its client's events until `later` has completed.
    pub(crate) fn hold_events(&mut self, later: super::Later<super::Handled>) {
        self.gateway.await_handled(self.who.clone(), String::new(), later);
    }

    /// Answered when whoever may have to give the socket back to its client knows which rooms it is in now.
    pub(crate) fn settled(&mut self) -> Asked<'_, Published> {
        let question = self.gateway.records().when_written(&self.who);
        Asked::new(self.gateway, question)
    }

    /// Reads what a room of its namespace holds of its past. It need not be a member.
    ///
    /// # Errors
    /// See [`SayError`]. Nothing was asked.
    pub fn history(&mut self, room: &str, page: Page<'_>) -> Result<Asked<'_, History>, SayError> {
        self.to(room).history(page)
    }

    /// Who is present in a room of its namespace. It need not be a member.
    ///
    /// # Errors
    /// See [`SayError`]. Nothing was asked.
    pub fn presence(&mut self, room: &str) -> Result<Asked<'_, Present>, SayError> {
        self.to(room).presence()
    }

    /// Reaches the others in a room, or the one socket whose id this is.
    pub fn to(&mut self, room: &str) -> Broadcast<'_, 'a> {
        self.broadcast().to(room)
    }

    /// Reaches everybody else in its namespace.
    pub fn broadcast(&mut self) -> Broadcast<'_, 'a> {
        let (audience, own) = (Audience::new(self.who.namespace.clone()), self.who.socket.clone());
        Broadcast::new(self, audience, Some(own))
    }

    /// Reaches everybody in a namespace. Nobody is left out: in another one this socket is not.
    pub fn of(&mut self, namespace: &str) -> Broadcast<'_, 'a> {
        Broadcast::new(self, Audience::new(namespace.into()), None)
    }

    /// Sends it out of its namespace: the client library says `io server disconnect` and does not come back by itself.
    /// The connection goes on. Happens when the handler has returned; what other nodes have acknowledged may not be here by then
    /// ([`Broadcast::disconnect_sockets`] waits for it).
    pub fn disconnect(&mut self) {
        self.gateway.disconnect_after_call(self.who.clone(), Leaving::Namespace);
    }

    /// Closes its connection, with all namespaces: the client library comes back by itself. Happens when the handler has
    /// returned.
    pub fn close(&mut self) {
        self.gateway.disconnect_after_call(self.who.clone(), Leaving::Connection);
    }

    /// Whether a name is the id of a socket, or what an old client calls its own, here or elsewhere, alive or gone.
    pub fn is_socket_id(&self, name: &str) -> bool {
        self.gateway.env().locate_socket(name).is_some() || self.gateway.env().context.by_own_name(name).is_some()
    }

    /// Refuses what has waited behind its client's own flood for too long.
    pub(crate) fn check_in_time(&self) -> Result<(), Refused> {
        self.gateway.pending().check_in_time()
    }

    /// A room as it was named, which may be by what an old client calls its socket.
    pub(super) fn room_named(&self, room: &str) -> ByteString {
        self.gateway.env().context.by_own_name(room).unwrap_or_else(|| owned(room))
    }

    /// What the names of rooms and events have to be like.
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

/// Whether the stock client can read these arguments.
pub(super) fn check(args: &Args) -> Result<(), SayError> {
    if args.attachments.len() > envelope::ATTACHMENTS_MAX {
        return Err(SayError::TooManyAttachments);
    }
    args.elements()?;
    Ok(())
}

/// Whether a program may give an event this name.
pub(super) fn check_event(event: &str, names: &Names) -> Result<(), SayError> {
    if RESERVED_EVENTS.contains(&event) {
        return Err(SayError::ReservedName);
    }
    names.check("event", event).map_err(|_| SayError::Name)
}

/// The name as it is shared from here on.
pub(super) fn owned(name: &str) -> ByteString {
    ByteString::from(name)
}
