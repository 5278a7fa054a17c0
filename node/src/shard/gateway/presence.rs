//! Presence on this shard: the `room:joined` and `room:left` notices for members that joined with presence.
//!
//! Those members are also in a companion room. Its notices are delivered like any other message, encoded once and
//! written once per member and turn, but are not part of any history.
//!
//! Invariants:
//! - A member is in the list in the reply to its own join, and that list holds exactly the changes before its first
//!   notice.
//! - The notices and messages of a room are delivered in arrival order.
//! - The slot is notified however a presence ends: by a leave, a disconnect, or a cancelled or refused join.

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Change, Member},
};
use serde_json::value::RawValue;

use super::{
    clients::{Clients, SocketRef},
    fanout::Fanout,
    slots::SlotDriver,
};
use crate::{
    shard::{
        connection::Connection,
        handler::Identity,
        room::{DeliveryOptions, RoomId},
    },
    util::{conn_key::ConnKey, envelope},
};

/// The public description of a socket in a presence list.
#[derive(serde::Serialize)]
struct Description<'a> {
    id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    info: Option<&'a RawValue>,
}

/// Builds a socket's entry for a presence list.
pub(super) fn describe(clients: &Clients, socket_ref: &SocketRef) -> Member {
    let identity = clients.identity(socket_ref);
    let user = identity.and_then(|identity| identity.user.as_deref());
    let info = identity.and_then(Identity::public_info);
    // Serializing strings and validated JSON cannot fail.
    let body = serde_json::to_string(&Description { id: &socket_ref.socket, user, info }).unwrap_or_default();
    Member { id: socket_ref.socket.clone(), body: body.into() }
}

/// Borrows the parts of the gateway that update presence lists and send their notices.
pub(super) struct Presence<'a> {
    pub(super) fanout: Fanout<'a>,
    pub(super) slots: &'a mut SlotDriver,
}

impl Presence<'_> {
    /// Makes a member receive the room's presence notices from now on.
    pub(super) fn subscribe(&mut self, socket_ref: &SocketRef, id: RoomId) {
        let Some(recoverable) = self.fanout.clients.socket(socket_ref).map(|socket| socket.recovery.is_some()) else {
            return;
        };
        let Some(parser) = self.fanout.clients.get(socket_ref.key).map(Connection::parser) else { return };
        let Some(notices) = self.fanout.rooms.notices_or_create(id) else { return };
        // Deliver the queued notices first, because the new member must not receive them.
        self.fanout.deliver_room(notices);
        if let Some(notices) = self.fanout.rooms.get_mut(notices) {
            if recoverable {
                notices.insert_recoverable(socket_ref.key, false)
            } else {
                notices.insert(socket_ref.key, parser.into())
            };
        }
    }

    /// Ends the presence of a member that leaves the room, if it joined with presence.
    pub(super) fn unsubscribe(&mut self, socket_ref: &SocketRef, id: RoomId) {
        if !self.is_subscribed(id, socket_ref.key) {
            return;
        }
        if let Some(notices) = self.fanout.rooms.notices_of(id) {
            self.fanout.deliver_room(notices);
            if let Some(notices) = self.fanout.rooms.get_mut(notices) {
                notices.remove(&socket_ref.key);
            }
            self.fanout.rooms.remove_if_unused(notices);
        }
        self.withdraw(id, socket_ref.socket.clone());
    }

    pub(super) fn is_subscribed(&self, id: RoomId, key: ConnKey) -> bool {
        let rooms = &self.fanout.rooms;
        rooms.notices_of(id).and_then(|notices| rooms.get(notices)).is_some_and(|notices| notices.contains(&key))
    }

    /// Has the slot remove a socket from the room's presence list.
    pub(super) fn withdraw(&mut self, id: RoomId, socket: ByteString) {
        if let Some(room) = self.fanout.rooms.get(id) {
            self.slots.withdraw_presence(&room.key, socket, self.fanout.outgoing);
        }
    }

    /// Queues the notice of a change in the presence list, behind the room's earlier messages.
    pub(super) fn notify(&mut self, room: &RoomKey, change: &Change) {
        let Some(id) = self.fanout.rooms.find(room) else { return };
        let Some(notices) = self.fanout.rooms.notices_of(id) else { return };
        self.fanout.deliver_room(id);
        let event = self.fanout.env.context.names.notice(if change.joined { "joined" } else { "left" });
        let notice = envelope::member_notice(room, &event, &change.member.body);
        self.fanout.append(notices, &notice, DeliveryOptions::default());
    }
}
