//! One socket by its id, wherever it is: events for it alone, answers to it, and calls that other threads make about it.
//!
//! Invariants: the id says which node and which shard, so nothing is looked up elsewhere and no room is made; what is meant
//! for a socket that is gone goes nowhere.

use std::time::Instant;

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    LANES, MemberState, NodeId,
    slot::Publish,
    wire::{direct::Direct, message::FLAG_VOLATILE},
};
use protocol::{
    socket_id::{self, Place},
    socketio::{Args, Packet, Parser},
};

use super::{Asker, Gateway, Leaving, Question, Speaker, orders::nobody};
use crate::{
    config::Recovery,
    metrics::Sent,
    shard::{
        connection::Connection,
        handler::{Ack, Node, Socket},
        message::Message,
    },
    util::{clock, conn_key::ConnKey},
};

/// Something to do with a socket on its own thread.
pub(crate) type Errand = Box<dyn FnOnce(&mut Socket<'_>) + Send>;

impl Sent {
    fn of(packet: &Packet) -> Sent {
        match packet {
            Packet::Connect { .. } => Sent::Connect,
            Packet::ConnectError { .. } => Sent::ConnectError,
            Packet::Disconnect { .. } => Sent::Disconnect,
            Packet::Event { .. } => Sent::Event,
            Packet::Ack { .. } => Sent::Ack,
        }
    }
}

impl Gateway {
    /// Where the socket is whose id this is; `None` if no socket was ever called this.
    pub(crate) fn place_of(&self, name: &str) -> Option<Place> {
        self.context.sid_keys.find(|key| socket_id::place(name, key))
    }

    /// As `Context::by_own_name`.
    pub(crate) fn by_own_name(&self, name: &str) -> Option<ByteString> {
        self.context.by_own_name(name)
    }

    /// Gives a payload to a socket, here or elsewhere.
    pub(super) fn reach(&mut self, place: Place, direct: Direct) {
        if place.node != self.context.node.0 && self.is_gone(place.node) {
            self.seek(direct);
        } else if place.node != self.context.node.0 {
            self.sends.push((NodeId(place.node), place.shard % LANES, direct.encode()));
        } else if place.shard == self.shard {
            self.handle_direct(&direct);
        } else {
            self.tell_shard(place.shard, Message::Direct(direct));
        }
    }

    /// Whether no node of this number is in the cluster.
    fn is_gone(&self, node: u16) -> bool {
        let Some(mesh) = &self.context.mesh else { return true };
        let view = mesh.view();
        !view
            .members
            .iter()
            .chain(&view.outside)
            .any(|member| member.node.0 == node && member.state != MemberState::Down)
    }

    /// Looks for a socket that is not where its id says: where clients can come back it may be anywhere, and then it is in a
    /// room that is called like it.
    fn seek(&mut self, direct: Direct) {
        let Direct { room, except, payload, .. } = direct;
        if self.settings.policy.recovery(room.namespace()) == Recovery::Off {
            return;
        }
        let ask = self.file(&nobody(), Question::Decided);
        let none = ByteString::new();
        let publish = Publish { flags: FLAG_VOLATILE, id: none.clone(), from: none, except, payload, room };
        self.put(publish, ask, clock::now());
    }

    /// Whether a socket is not where its id says.
    pub(super) fn is_astray(&self, id: &str) -> bool {
        self.place_of(id).is_none_or(|place| place.node != self.context.node.0 || place.shard != self.shard)
    }

    /// A payload for a socket of this shard.
    pub(super) fn handle_direct(&mut self, direct: &Direct) {
        let Some(asker) = self.asker_of(direct.room.room()) else { return self.seek(direct.clone()) };
        if self.is_excluded(&asker, &direct.except) || asker.namespace != direct.room.namespace() {
            return;
        }
        self.give(&asker, &direct.payload);
    }

    /// Gives a packet to a client, for which it need not be about a socket that it knows.
    pub(super) fn tell_client(&mut self, key: ConnKey, packet: &Packet) {
        if let Some(connection) = self.connections.get_mut(key) {
            connection.send_packet(packet);
            self.tally.note_sent(Sent::of(packet));
            self.touch(key);
        }
    }

    /// Gives a packet to a socket, if it is still there.
    pub(crate) fn say(&mut self, asker: &Asker, packet: &Packet) {
        if self.socket_of(asker).is_some()
            && let Some(connection) = self.connections.get_mut(asker.key)
        {
            if connection.say(packet) {
                self.tally.note_sent(Sent::of(packet));
            }
            self.touch(asker.key);
        }
    }

    /// Delivers what is pending in a socket's rooms to it now, so that a packet sent to it next cannot overtake that.
    pub(crate) fn flush_rooms(&mut self, asker: &Asker) {
        self.rooms_until(asker, Leaving::Namespace).into_iter().for_each(|room| self.deliver_member(room, asker.key));
    }

    /// Gives a socket the payload of an event.
    pub(super) fn give(&mut self, asker: &Asker, payload: &Bytes) {
        if let Some(connection) = self.connections.get_mut(asker.key) {
            match connection.give(&asker.namespace, payload) {
                Ok(()) => self.tally.deliveries += 1,
                Err(error) => tracing::warn!(%error, "left out a message for one socket that it could not have read"),
            }
            self.touch(asker.key);
        }
    }

    /// Gives a packet to a socket unless something waits for it already; whether it was given.
    pub(crate) fn say_volatile(&mut self, asker: &Asker, packet: &Packet) -> bool {
        let busy = self.connections.get_mut(asker.key).is_none_or(|connection| connection.is_busy());
        if busy {
            self.tally.missed += 1;
        } else {
            self.say(asker, packet);
        }
        !busy
    }

    /// How the client reads that waits for an answer.
    pub(super) fn parser_of(&self, ack: &Ack) -> Parser {
        let key = self.sockets.get(&ack.of);
        key.and_then(|key| self.connections.get(*key)).map(Connection::parser).unwrap_or_default()
    }

    /// Answers an event of any socket of this node.
    pub(crate) fn answer(&mut self, ack: Ack, args: Args) {
        match self.asker_of(&ack.of) {
            Some(asker) => {
                self.say(&asker, &Packet::Ack { nsp: asker.namespace.clone(), id: ack.id, args });
            }
            None => {
                if let Some(place) = self.place_of(&ack.of).filter(|place| self.is_elsewhere(*place)) {
                    self.tell_shard(place.shard, Message::Answered { ack, args });
                }
            }
        }
    }

    /// What other threads reach this node by.
    pub(crate) fn to_node(&self) -> Node {
        Node::new(self.context.clone())
    }

    /// Does an errand about a socket; it is dropped if the socket is gone.
    pub(super) fn handle_errand(&mut self, socket: &str, errand: Errand, now: Instant) {
        if let Some(asker) = self.asker_of(socket) {
            self.call(asker, now, |_, socket| errand(socket));
        }
    }

    /// Does what a program says without a socket.
    pub(super) fn handle_speech(&mut self, speaker: Speaker, errand: Errand, now: Instant) {
        self.call(speaker.asker(), now, |_, socket| errand(socket));
    }

    /// The socket of this shard whose id this is.
    pub(super) fn asker_of(&self, id: &str) -> Option<Asker> {
        let (socket, key) = self.sockets.get_key_value(id)?;
        let socket = self.connections.get(*key)?.sockets.iter().find(|own| own.id == *socket)?;
        Some(Asker { key: *key, namespace: socket.namespace.clone(), socket: socket.id.clone() })
    }

    /// Another shard of this node.
    fn is_elsewhere(&self, place: Place) -> bool {
        place.node == self.context.node.0 && place.shard != self.shard
    }
}
