//! The builder for operations on many sockets: publishing, collecting acks, reading a room, and bulk commands.
//!
//! Invariants:
//! - A published event is encoded once, regardless of the number of rooms and members.
//! - A socket in several of the rooms receives the event once, because each room's copy excludes the members of the
//!   rooms before it.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{self, Want},
    wire::message::FLAG_VOLATILE,
};
use protocol::socketio::Args;
use smallvec::SmallVec;

use super::{
    Answers, BulkResult, Code, EmitError, History, Listener, Listing, Page, Pending, Present, Published, Refused,
    RoomList, Socket, Sockets,
    host::AckSink,
    outcome::FromOutcome,
    socket::{check, check_event, check_size, owned},
};
use crate::{
    config::Class,
    formats::envelope,
    shard::{
        audience::{Audience, EVERYONE},
        commands::{CommandAction, PAGE_MAX},
        disconnect::DisconnectScope,
        room::{JoinParams, listeners::listener_channel, overlap::Overlap},
        socket_ref::Requester,
    },
    worker::PUBLISH_ID_PREFIX,
};

/// Maximum length of an idempotency key in bytes.
pub(crate) const ID_BYTES_MAX: usize = 64;

/// A builder that selects sockets. Nothing happens until a final method such as [`Broadcast::publish`] is called.
///
/// Without a room it selects the whole namespace. A room may be a socket id, or the id that an Engine.IO 3 client uses
/// for its socket; it then selects only that socket.
#[must_use]
pub struct Broadcast<'s, 'g> {
    socket: &'s mut Socket<'g>,
    audience: Audience,
    /// The sender's socket id, which is excluded unless `echo` was called.
    own: Option<ByteString>,
    volatile: bool,
    id: ByteString,
    /// The event name is sent as a JSON number.
    numeric_event: bool,
}

impl<'a> Socket<'a> {
    /// Reads the history of a room in the socket's namespace. The socket need not be a member.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn history(&mut self, room: &str, page: Page<'_>) -> Result<Pending<'_, History>, EmitError> {
        self.to(room).history(page)
    }

    /// Lists the present members of a room in the socket's namespace. The socket need not be a member.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn presence(&mut self, room: &str) -> Result<Pending<'_, Present>, EmitError> {
        self.to(room).presence()
    }

    /// Selects the other members of a room, or the socket with this id.
    pub fn to(&mut self, room: &str) -> Broadcast<'_, 'a> {
        self.broadcast().to(room)
    }

    /// Selects all other sockets in this socket's namespace.
    pub fn broadcast(&mut self) -> Broadcast<'_, 'a> {
        let (audience, own) = (Audience::new(self.socket_ref.namespace.clone()), self.socket_ref.socket.clone());
        Broadcast::new(self, audience, Some(own))
    }

    /// Selects all sockets in a namespace, without excluding this socket.
    pub fn of(&mut self, namespace: &str) -> Broadcast<'_, 'a> {
        Broadcast::new(self, Audience::new(namespace.into()), None)
    }
}

impl<'s, 'g> Broadcast<'s, 'g> {
    pub(super) fn new(socket: &'s mut Socket<'g>, mut audience: Audience, own: Option<ByteString>) -> Self {
        for room in audience.rooms.iter_mut().chain(&mut audience.except) {
            *room = socket.room_named(room);
        }
        Broadcast { socket, audience, own, volatile: false, id: ByteString::new(), numeric_event: false }
    }

    /// Sets the volatile flag and the idempotency key together.
    pub(super) fn with(self, volatile: bool, id: ByteString) -> Self {
        Broadcast { volatile, id, ..self }
    }

    /// Sends the event name as a JSON number instead of a string.
    pub(crate) fn numeric_event(self, numeric_event: bool) -> Self {
        Broadcast { numeric_event, ..self }
    }

    /// Adds a room. A socket in several of the rooms is reached once, unless it moves between them at that moment,
    /// because each room is ordered separately.
    pub fn to(mut self, room: &str) -> Self {
        self.audience.rooms.push(self.socket.room_named(room));
        self
    }

    /// Excludes the members of this room, or the socket with this id.
    pub fn except(mut self, room: &str) -> Self {
        self.audience.except.push(self.socket.room_named(room));
        self
    }

    /// Includes the sending socket among the recipients.
    pub fn echo(mut self) -> Self {
        self.own = None;
        self
    }

    /// Makes the event volatile: it is not stored in history, and is not ordered relative to other events.
    pub fn volatile(mut self) -> Self {
        self.volatile = true;
        self
    }

    /// Sets an idempotency key. A repeat with the same key within two minutes has no effect, and gets the first
    /// outcome.
    pub fn id(mut self, id: &str) -> Self {
        self.id = owned(id);
        self
    }

    /// Publishes an event. With several rooms, the outcome is success if all accepted it, and otherwise the first
    /// refusal.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was published.
    pub fn publish(self, event: &str, args: &Args) -> Result<Pending<'s, Published>, EmitError> {
        self.check_args(args)?;
        self.publish_validated(event, args)
    }

    /// As `publish`, for arguments from a client's packet, which are already validated.
    pub(crate) fn publish_validated(mut self, event: &str, args: &Args) -> Result<Pending<'s, Published>, EmitError> {
        self.check(event)?;
        let parts = self.publish_parts(event, args)?;
        let token = match parts.as_slice() {
            [part] => *part,
            parts => self.socket.gateway.await_all(&self.socket.socket_ref, parts),
        };
        Ok(Pending::new(self.socket.gateway, token))
    }

    /// As `publish`, but calls `then` with one outcome per room, in the order in which the rooms were added.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was published, and `then` is not called.
    pub fn publish_each(
        mut self,
        event: &str,
        args: &Args,
        then: impl FnOnce(&mut Socket<'_>, Vec<Result<Published, Refused>>) + 'static,
    ) -> Result<(), EmitError> {
        self.check_args(args)?;
        self.check(event)?;
        let parts = self.publish_parts(event, args)?;
        let missing = Refused::new(Code::Internal, "internal error; the operation may or may not have taken effect");
        let shared = Rc::new(RefCell::new((vec![Err(missing); parts.len()], Some(then))));
        for (at, part) in parts.into_iter().enumerate() {
            let shared = shared.clone();
            Pending::<Published>::new(self.socket.gateway, part).then(move |socket, outcome| {
                shared.borrow_mut().0[at] = outcome;
                // Only the callback of the last part to complete gets the sole reference.
                let all = Rc::into_inner(shared).map(RefCell::into_inner);
                if let Some((outcomes, Some(then))) = all {
                    then(socket, outcomes);
                }
            });
        }
        Ok(())
    }

    /// Sends an event to the selected clients on all nodes, and collects their acks. The event is not ordered relative
    /// to published ones.
    ///
    /// `then` is called once, when all clients have replied or timed out, at most 250 ms after `timeout`. It gets the
    /// acks, the number of clients that did not reply, and the nodes whose reports are incomplete.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was sent, and `then` is not called.
    pub fn ask(
        self,
        event: &str,
        args: &Args,
        timeout: Duration,
        then: impl FnOnce(&mut Socket<'_>, Answers) + 'static,
    ) -> Result<(), EmitError> {
        let sink = AckSink::Collect(self.socket.socket_ref.clone(), Box::new(then));
        self.send_with_ack(event, args, timeout, sink)
    }

    pub(super) fn send_with_ack(
        self,
        event: &str,
        args: &Args,
        timeout: Duration,
        sink: AckSink,
    ) -> Result<(), EmitError> {
        self.check_args(args)?;
        self.check(event)?;
        let event = envelope::EventName::new(event, self.numeric_event);
        let Broadcast { socket, mut audience, own, .. } = self;
        audience.except.extend(own);
        let namespace = audience.namespace.clone();
        let encode = |id| envelope::payload(&namespace, event, Some(id), args);
        socket.gateway.ask_all(audience, &encode, sink, timeout, socket.now);
        Ok(())
    }

    /// Reads a page of the selected room's history. Exactly one room must be selected.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn history(self, page: Page<'_>) -> Result<Pending<'s, History>, EmitError> {
        let room = self.one_room()?;
        let since = page.since.map(|(offset, epoch)| (offset, envelope::lineage(epoch)));
        let want = Want::Page { limit: page.limit, since, reverse: page.reverse };
        let token = self.socket.gateway.read_history(&self.socket.socket_ref, &room, want);
        Ok(Pending::new(self.socket.gateway, token))
    }

    /// Lists the present members of the selected room. Exactly one room must be selected.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn presence(self) -> Result<Pending<'s, Present>, EmitError> {
        let room = self.one_room()?;
        let token = self.socket.gateway.read_presence(&self.socket.socket_ref, &room);
        Ok(Pending::new(self.socket.gateway, token))
    }

    /// Creates a listener for the selected room, or for the whole namespace if there is none, and passes it to `then`.
    pub(super) fn listen(self, then: impl FnOnce(Result<Listener, Refused>) + 'static) -> Result<(), EmitError> {
        let everyone = self.audience.rooms.is_empty();
        let room = if everyone { RoomKey::new(&self.audience.namespace, EVERYONE) } else { self.one_room()? };
        let Broadcast { socket, .. } = self;
        let node = socket.node();
        // A join without a socket subscribes the shard to the room, and adds no member.
        let token = socket.gateway.join(&Requester::Program.socket_ref(), &room, JoinParams::PLAIN, socket.now);
        Pending::<History>::new(socket.gateway, token).then(move |socket, outcome| {
            then(outcome.map(|_| {
                let (tx, rx) = listener_channel();
                socket.gateway.add_listener(&room, tx);
                Listener::new(node, room, rx)
            }));
        });
        Ok(())
    }

    fn one_room(&self) -> Result<RoomKey, EmitError> {
        self.audience.check(self.socket.names())?;
        match self.audience.rooms.as_slice() {
            [room] => Ok(RoomKey::new(&self.audience.namespace, room)),
            [] | [_, _, ..] => Err(EmitError::OneRoom),
        }
    }

    /// Lists the sockets on all nodes that [`Broadcast::publish`] would reach now. As with the other bulk operations, a
    /// node that has not replied within `timeout` is named in the outcome.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn fetch_sockets(self, page: Listing<'_>, timeout: Duration) -> Result<Pending<'s, Sockets>, EmitError> {
        let action = CommandAction::List { after: owned(page.after), limit: page.limit.clamp(1, PAGE_MAX) };
        self.command(action, timeout)
    }

    /// Counts the selected sockets on all nodes.
    ///
    /// # Errors
    /// See [`EmitError`]. No request was made.
    pub fn count_sockets(self, timeout: Duration) -> Result<Pending<'s, BulkResult>, EmitError> {
        self.command(CommandAction::List { after: ByteString::new(), limit: 0 }, timeout)
    }

    /// Lists the rooms of the selected sockets, with their member counts.
    pub(super) fn fetch_rooms(self, page: Listing<'_>, timeout: Duration) -> Result<Pending<'s, RoomList>, EmitError> {
        let action = CommandAction::Rooms { after: owned(page.after), limit: page.limit.clamp(1, PAGE_MAX) };
        self.command(action, timeout)
    }

    /// Joins the selected sockets to these rooms. The outcome arrives when they have joined.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was changed.
    pub fn sockets_join(self, rooms: &[&str], timeout: Duration) -> Result<Pending<'s, BulkResult>, EmitError> {
        let rooms = self.rooms_to_move(rooms)?;
        self.command(CommandAction::Join(rooms), timeout)
    }

    /// Removes the selected sockets from these rooms, after they have received all previously acknowledged messages.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was changed.
    pub fn sockets_leave(self, rooms: &[&str], timeout: Duration) -> Result<Pending<'s, BulkResult>, EmitError> {
        let rooms = self.rooms_to_move(rooms)?;
        self.command(CommandAction::Leave(rooms), timeout)
    }

    /// Disconnects the selected sockets like [`Socket::disconnect`], or with `close` closes their connections like
    /// [`Socket::close`]. They first receive all previously acknowledged messages.
    ///
    /// # Errors
    /// See [`EmitError`]. Nothing was changed.
    pub fn disconnect_sockets(self, close: bool, timeout: Duration) -> Result<Pending<'s, BulkResult>, EmitError> {
        // The clients of workers expect what a stock server does for this command from Redis.
        let is_stock =
            Requester::Bridge.is(&self.socket.socket_ref) && self.socket.gateway.settings().config.workers.enabled;
        let closing = if is_stock { DisconnectScope::Client } else { DisconnectScope::Connection };
        self.command(CommandAction::Disconnect(if close { closing } else { DisconnectScope::Namespace }), timeout)
    }

    /// Completes when these sockets have received what was acknowledged so far in `rooms`, or was sent to them by id.
    pub(crate) fn flush(self, rooms: &[ByteString], timeout: Duration) -> Result<Pending<'s, BulkResult>, EmitError> {
        self.command(CommandAction::Flush(rooms.to_vec()), timeout)
    }

    fn command<T: FromOutcome>(self, action: CommandAction, timeout: Duration) -> Result<Pending<'s, T>, EmitError> {
        self.audience.check(self.socket.names())?;
        let Broadcast { socket, mut audience, own, .. } = self;
        audience.except.extend(own);
        let token = socket.gateway.submit_command(&socket.socket_ref, audience, action, timeout);
        Ok(Pending::new(socket.gateway, token))
    }

    fn rooms_to_move(&self, rooms: &[&str]) -> Result<Vec<ByteString>, EmitError> {
        if rooms.iter().any(|room| self.socket.is_socket_id(room)) {
            return Err(EmitError::RoomOfASocket);
        }
        let namespace = self.audience.namespace.clone();
        let moved = Audience { rooms: rooms.iter().map(|room| owned(room)).collect(), ..Audience::new(namespace) };
        moved.check(self.socket.names())?;
        Ok(moved.rooms.into_vec())
    }

    /// Publishes to each room, or to the whole namespace. Returns the request tokens in room order.
    fn publish_parts(&mut self, event: &str, args: &Args) -> Result<SmallVec<u64, 1>, EmitError> {
        if self.audience.rooms.len() > Audience::rooms_max(args.weight()) {
            return Err(EmitError::TooManyRooms);
        }
        let event = envelope::EventName::new(event, self.numeric_event);
        let payload = envelope::payload(&self.audience.namespace, event, None, args);
        Ok(match std::mem::take(&mut self.audience.rooms).as_slice() {
            [] => SmallVec::from([self.publish_to(EVERYONE, &[], payload)]),
            [room] => SmallVec::from([self.publish_to(room, &[], payload)]),
            rooms => self.publish_to_many(rooms, &payload),
        })
    }

    /// Publishes one copy per room, each excluding the rooms before it. A socket id gets its own copy only if that
    /// socket is in none of the rooms.
    fn publish_to_many(&mut self, all: &[ByteString], payload: &Bytes) -> SmallVec<u64, 1> {
        let is_socket: Vec<bool> = all.iter().map(|room| self.socket.is_socket_id(room)).collect();
        let rooms = all.iter().zip(&is_socket).filter(|(_, is_socket)| !**is_socket);
        let rooms: Vec<ByteString> = rooms.map(|(room, _)| room.clone()).collect();
        let overlap = Overlap::new(&rooms, self.audience.except.len());
        let mut earlier = 0;
        let publish = |(room, is_socket): (&ByteString, bool)| {
            let without = overlap.excluding(if is_socket { rooms.len() } else { earlier });
            earlier += usize::from(!is_socket);
            self.publish_to(room, &without, payload.clone())
        };
        let parts: SmallVec<u64, 1> = all.iter().zip(is_socket).map(publish).collect();
        if overlap.is_packed() {
            self.socket.gateway.merge_outbound(&parts, &rooms);
        }
        parts
    }

    fn publish_to(&mut self, room: &str, without: &[ByteString], payload: Bytes) -> u64 {
        let own = self.own.iter();
        let publish = slot::Publish {
            room: RoomKey::new(&self.audience.namespace, room),
            flags: if self.is_volatile(room) { FLAG_VOLATILE } else { 0 },
            id: self.id.clone(),
            from: owned(self.socket.user().unwrap_or_default()),
            except: own.chain(&self.audience.except).chain(without).cloned().collect(),
            payload,
        };
        self.socket.gateway.publish(&self.socket.socket_ref, publish, self.socket.now)
    }

    fn is_volatile(&self, room: &str) -> bool {
        self.volatile
            // A worker's client must miss nothing, and only a stored message can be fetched again.
            || (room == EVERYONE && !self.socket.gateway.settings().config.workers.enabled)
            || self.socket.gateway.settings().policy.class(&self.audience.namespace) == Class::Ephemeral
    }

    /// Checks that the stock client can parse these arguments, and that they are within the size limits.
    fn check_args(&self, args: &Args) -> Result<(), EmitError> {
        check(args)?;
        check_size(args, self.socket.gateway.settings())
    }

    fn check(&self, event: &str) -> Result<(), EmitError> {
        let names = self.socket.names();
        check_event(event, names)?;
        self.audience.check(names)?;
        if self.id.is_empty() {
            return Ok(());
        }
        let rooms = &self.audience.rooms;
        let kept = !self.volatile && !rooms.is_empty() && !rooms.iter().any(|room| self.socket.is_socket_id(room));
        let is_reserved =
            self.socket.gateway.settings().config.workers.enabled && self.id.starts_with(PUBLISH_ID_PREFIX);
        if kept && !is_reserved && self.id.len() <= ID_BYTES_MAX { Ok(()) } else { Err(EmitError::Id) }
    }
}
