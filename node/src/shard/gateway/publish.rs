//! A publish, from request to reply.
//!
//! 1. [`Gateway::publish`] admits the request and sends it to the room's slot.
//! 2. The slot's owner assigns an offset and replicates the message. Every shard with members then receives the frame,
//!    which [`Fanout`](crate::shard::delivery::fanout::Fanout) delivers.
//! 3. [`Gateway::complete_publish`] turns the slot's reply into the outcome for the publisher, and notifies the Redis
//!    bridge and the webhooks.
//!
//! A message to a socket id bypasses the slots: the id names the socket's node and shard, so no room is needed. A
//! worker's recoverable socket is in the room of its id, though, and receives a stored copy from there instead.
//!
//! Invariants: only the shard that accepted a publish exports it, and only after it succeeded, so it is exported once;
//! a message that came from the bridge is not sent back to it.

use std::time::Instant;

use bytestring::ByteString;
use mesh::{
    LANES, NodeId,
    slot::{Position, Publish},
    wire::{
        direct::Direct,
        message::{FLAG_VOLATILE, Refusal},
    },
};
use protocol::socket_id::Place;

use super::{
    Gateway,
    pending::{NO_POSITION, PendingPublish, Request},
};
use crate::{
    runtime::{clock, pressure::Level},
    shard::{
        delivery::epochs,
        env::Env,
        export::Outbound,
        handler::{Outcome, Refused},
        message::{HandlerMessage, Message},
        room::overlap::is_digest,
        socket_ref::{Requester, SocketRef},
        workers::{ordering::storage::value_log_of, value_writer},
    },
    worker::{
        PUBLISH_ID_PREFIX,
        values::{Content, Stamp, Write},
    },
};

/// Among the exceptions of a message to a socket id, marks that the room of that id receives a stored copy.
const STORED_COPY: &str = "\u{1}stored";

impl Gateway {
    /// Starts a publish and returns the token of the request.
    pub(super) fn publish(&mut self, socket_ref: &SocketRef, publish: Publish, now: Instant) -> u64 {
        if let Err(why) = self.pending.admit(socket_ref.key, 1).and_then(|()| check_capacity(&self.env, &publish)) {
            return self.pending.insert_ready(socket_ref, Err(why));
        }
        if self.workers.is_enabled() {
            note_external(&self.env, &publish, now);
        }
        if let Some(place) = self.env.context.locate_socket(publish.room.room()) {
            return self.publish_to_socket(socket_ref, place, publish, now);
        }
        let mut request = PendingPublish::new(&publish.room, now);
        match write_of_value(&self.env, &publish) {
            Ok(write) => request.value = write,
            Err(why) => return self.pending.insert_ready(socket_ref, Err(why)),
        }
        self.start_waiting_joins(socket_ref, &publish.room, now);
        request.outbound = copy_for_bridge(&self.env, socket_ref, &publish);
        request.webhook = self.webhooks.copy_message(&publish);
        let ask = self.pending.insert(socket_ref, Request::Publish(request));
        self.slots.publish(publish, ask, &mut self.outgoing, now);
        ask.token
    }

    fn publish_to_socket(&mut self, socket_ref: &SocketRef, place: Place, publish: Publish, now: Instant) -> u64 {
        let is_stored = publish.flags & FLAG_VOLATILE == 0 && self.env.context.workers.journal().is_enabled();
        let Publish { room, mut except, payload, .. } = publish.clone();
        except.extend(is_stored.then(|| ByteString::from_static(STORED_COPY)));
        let must_arrive = self.workers.is_enabled() && is_external(&self.env, &publish);
        self.route_direct(place, Direct { shard: place.shard, room, except, payload }, must_arrive);
        if !is_stored {
            return self.pending.insert_ready(socket_ref, Ok(NO_POSITION));
        }
        let request = PendingPublish::new(&publish.room, now);
        let ask = self.pending.insert(socket_ref, Request::Publish(request));
        self.slots.publish(publish, ask, &mut self.outgoing, now);
        ask.token
    }

    /// Handles the slot's reply and returns the outcome for the publisher.
    pub(super) fn complete_publish(
        &mut self,
        socket_ref: &SocketRef,
        request: PendingPublish,
        result: Result<Position, Refusal>,
    ) -> Result<Outcome, Refused> {
        self.tally.note_published(Requester::source(socket_ref), u64::from(result.is_ok()));
        self.tally.note_publish_reply(request.started);
        // After these two errors, the members may or may not have received the event. So the room's retained event is
        // deleted instead of replaced.
        let is_unknown = matches!(result, Err(Refusal::Timeout | Refusal::Internal));
        if let Some(mut write) = request.value.filter(|_| result.is_ok() || is_unknown) {
            if is_unknown {
                write.make_removal();
            }
            value_writer::push(self, *write, None, clock::now());
        }
        let position = epochs::public_position(&self.env, &request.room, result?);
        if let Some(outward) = request.outbound {
            self.outgoing.send_to_bridge(*outward);
        }
        if let Some(message) = request.webhook {
            self.webhooks.published(&request.room, &message, position);
        }
        Ok(Outcome::Published(position))
    }

    /// Sends a message to the node and shard that issued its socket's id. With `must_arrive`, a loss is recorded.
    fn route_direct(&mut self, place: Place, direct: Direct, must_arrive: bool) {
        let node = NodeId(place.node);
        if node == self.env.context.node && place.shard == self.env.shard {
            self.deliver_direct(&direct);
        } else if node == self.env.context.node {
            self.outgoing.send_to_shard(place.shard, Message::Handler(HandlerMessage::Direct(direct)));
        } else if !self.env.is_alive(node) {
            if must_arrive {
                self.env.context.workers.external().note_unsent(node, direct.room.room());
            }
            self.publish_to_moved_socket(direct);
        } else if must_arrive {
            self.outgoing.send_to_socket(node, place.shard % LANES, direct.encode(), direct.room);
        } else {
            self.outgoing.send_to_peer(node, place.shard % LANES, direct.encode());
        }
    }

    /// Delivers a message to a socket whose id this shard issued.
    pub(super) fn deliver_direct(&mut self, direct: &Direct) {
        let Some(socket_ref) = self.clients.find_socket(direct.room.room()) else {
            return self.publish_to_moved_socket(direct.clone());
        };
        if has_stored_copy(direct) && self.members().is_in(&socket_ref, direct.room.room()) {
            return;
        }
        if !self.members().is_excluded(&socket_ref, &direct.except) && socket_ref.namespace == direct.room.namespace() {
            self.unicast().send_payload(&socket_ref, &direct.payload);
        }
    }

    /// Handles a message for a socket that is not on the shard that its id names. With recovery on, the socket may have
    /// moved and joined a room named after its id, so the message is published there. Otherwise it is dropped.
    fn publish_to_moved_socket(&mut self, direct: Direct) {
        if has_stored_copy(&direct) || !self.env.settings.sockets_may_move(direct.room.namespace()) {
            return;
        }
        let Direct { room, except, payload, .. } = direct;
        let ask = self.pending.insert(&Requester::Program.socket_ref(), Request::Decided);
        let none = ByteString::new();
        let publish = Publish { flags: FLAG_VOLATILE, id: none.clone(), from: none, except, payload, room };
        self.slots.publish(publish, ask, &mut self.outgoing, clock::now());
    }
}

fn has_stored_copy(direct: &Direct) -> bool {
    direct.except.last().is_some_and(|name| name == STORED_COPY)
}

/// Fails if the node is shutting down, the slot's shard is overloaded, or memory is short.
fn check_capacity(env: &Env, publish: &Publish) -> Result<(), Refused> {
    let context = &env.context;
    // A draining node accepts publishes until its last client has left: clients are served until they disconnect.
    // Workers serve the clients of other nodes too, and submit a message elsewhere only after this node's link has ended.
    if context.shutdown.last_call().is_cancelled() && !is_workers(env, publish) {
        return Err(Refusal::Draining.into());
    }
    let is_full = context.mailbox_of_slot(publish.room.slot()).is_full();
    let (level, volatile) = (context.pressure.level(), publish.flags & FLAG_VOLATILE != 0);
    if is_full || level >= Level::Publishes || (volatile && level >= Level::Volatile) {
        return Err(Refusal::BUSY.into());
    }
    Ok(())
}

/// Records the addressees of an event that a fault of the mesh can keep from the workers' clients.
fn note_external(env: &Env, publish: &Publish, now: Instant) {
    if !is_external(env, publish) {
        return;
    }
    let (context, name) = (&env.context, publish.room.room());
    let node = context.locate_socket(name).map(|place| NodeId(place.node));
    if node.is_none() || context.workers.journal().is_enabled() {
        context.workers.external().note_slot(publish.room.slot());
    }
    if let Some(node) = node.filter(|node| *node != context.node) {
        context.workers.external().note_direct(node, name, now);
    }
}

fn is_external(env: &Env, publish: &Publish) -> bool {
    publish.flags & FLAG_VOLATILE == 0 && !is_workers(env, publish)
}

fn is_workers(env: &Env, publish: &Publish) -> bool {
    env.settings.config.workers.enabled && publish.id.starts_with(PUBLISH_ID_PREFIX)
}

/// Builds the write that stores a publish from the HTTP API or the Redis bridge as its room's retained event. `None`
/// unless the event's name is in `replay.retain`. If the publish excludes any room, the write deletes the retained
/// event instead. Exclusions that only prevent duplicates for members of several rooms (digests) do not count.
fn write_of_value(env: &Env, publish: &Publish) -> Result<Option<Box<Write>>, Refused> {
    let log = value_log_of(env, || publish.room.clone(), &publish.payload).filter(|_| !is_workers(env, publish));
    let Some(log) = log else { return Ok(None) };
    let content = Content { id: ByteString::new(), except: Vec::new(), payload: publish.payload.clone() };
    let content = publish.except.iter().all(|name| is_digest(name)).then_some(content);
    let values = env.context.workers.values();
    let write = values.try_write(log, Stamp { time_us: values.now_us(), event: None }, content);
    Ok(Some(Box::new(write.ok_or(Refusal::BUSY)?.with_key(publish.id.clone()))))
}

fn copy_for_bridge(env: &Env, socket_ref: &SocketRef, publish: &Publish) -> Option<Box<Outbound>> {
    env.context.outbound.as_ref().filter(|_| !Requester::Bridge.is(socket_ref))?;
    let Publish { room, except, id, payload, .. } = publish.clone();
    let volatile = publish.flags & FLAG_VOLATILE != 0;
    Some(Box::new(Outbound { room, all_rooms: Vec::new(), except, id, volatile, payload }))
}
