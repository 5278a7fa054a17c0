//! Presence on this shard: the `room:joined` and `room:left` notices for members that joined with presence.
//!
//! Those members have streams of their own in the room, whose logs hold the notices between the messages. A notice is
//! encoded once per stream, and is not part of any history.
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

use super::{outgoing::Outgoing, slots::SlotDriver};
use crate::{
    formats::{conn_key::ConnKey, envelope},
    metrics::DropReason,
    runtime::clock,
    shard::{
        connection::clients::Clients,
        counters::Tally,
        env::Env,
        handler::Identity,
        room::{RoomId, Rooms},
        socket_ref::SocketRef,
    },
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
    pub(super) env: &'a Env,
    pub(super) rooms: &'a mut Rooms,
    pub(super) outgoing: &'a mut Outgoing,
    pub(super) tally: &'a mut Tally,
    pub(super) slots: &'a mut SlotDriver,
}

impl Presence<'_> {
    /// Whether a connection is a member that joined with presence.
    pub(super) fn is_subscribed(&self, id: RoomId, key: ConnKey) -> bool {
        self.rooms.get(id).and_then(|room| room.encoding_of(&key)).is_some_and(|encoding| encoding.presence)
    }

    /// Has the slot remove a socket from the room's presence list.
    pub(super) fn withdraw(&mut self, id: RoomId, socket: ByteString) {
        if let Some(room) = self.rooms.get(id) {
            self.slots.withdraw_presence(&room.key, socket, self.outgoing);
        }
    }

    /// Queues the notice of a change in the presence list, behind the room's earlier messages.
    pub(super) fn notify(&mut self, room: &RoomKey, change: &Change) {
        let Some(id) = self.rooms.find(room) else { return };
        let event = self.env.context.names.notice(if change.joined { "joined" } else { "left" });
        let notice = envelope::member_notice(room, &event, &change.member.body);
        if let Err(error) = self.rooms.append_notice(id, &notice, clock::now()) {
            tracing::warn!(%error, "skipped a presence notice that cannot be encoded for the members' parser");
            self.tally.dropped.push(DropReason::Mesh);
        }
    }
}
