//! The presence lists of the users that are online. They use the protocol of any other list, but only their owner
//! reads them.
//!
//! Invariants:
//! - The owner sends no member of such a list to another node, so a change costs one message at any cluster size.
//! - Such a list has no size limit on its owner. A user who did not fit would count as offline.

use std::time::Instant;

use bytestring::ByteString;

use crate::{
    room::RoomKey,
    slot::{Slots, api::Member},
};

/// Starts the name of a room whose list holds users. No client or worker can name such a room.
const PREFIX: &str = "\u{2}online:";

impl RoomKey {
    /// The internal room whose presence list holds the users of one hash bucket.
    pub fn of_users(bucket: u8) -> RoomKey {
        RoomKey::new("/", &format!("{PREFIX}{bucket}"))
    }

    /// Whether this is a room from [`RoomKey::of_users`].
    pub fn holds_users(&self) -> bool {
        self.room().starts_with(PREFIX)
    }
}

impl Slots {
    /// Lists `id` in a room from [`RoomKey::of_users`] until [`Slots::handle_depart`]. There is no reply.
    pub fn handle_enter(&mut self, room: &RoomKey, id: ByteString, shard: u8, now: Instant, now_ms: u64) {
        let owner = self.owner_of(room.slot());
        self.presence.enter(room, owner, (Member { id, body: ByteString::new() }, shard), None, now);
        self.perform_presence(now, now_ms);
    }

    /// Whether this node owns the room's presence list.
    pub fn owns_list(&self, room: &RoomKey) -> bool {
        self.owner_of(room.slot()) == Some(self.cx.config.node)
    }

    /// The ids in the room's presence list that start with `prefix`.
    pub fn listed<'a>(&'a self, room: &RoomKey, prefix: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
        let ids = self.presence.lists.get(room).into_iter().flat_map(move |list| list.ids_from(prefix));
        ids.take_while(move |id| id.starts_with(prefix))
    }

    /// Takes the ids that have entered or left the lists of users since the last call. The driver must call this in
    /// every turn.
    pub fn take_changed_users(&mut self) -> Vec<ByteString> {
        std::mem::take(&mut self.presence.changed_users)
    }
}
