//! Presence on a subscriber: reports the local members to the owner, and applies the owner's changes.
//!
//! Invariants:
//! - Only messages from the slot's owner are accepted.
//! - Changes are applied in sequence order. After a missing one, the subscriber resends its members and receives the
//!   full list again.

use std::time::Instant;

use bytestring::ByteString;

use super::{
    Effect, Presence, RETRY,
    member_list::Stream,
    parts::{self, DecodedPart},
};
use crate::{
    NodeId,
    room::RoomKey,
    slot::api::{Change, Member},
    wire::{message::Refusal, presence::PresenceMessage},
};

impl Presence {
    /// Applies a numbered change from the owner: a join, or a leave if there is no body.
    pub(super) fn handle_change(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        seq: u64,
        (node, id, body): (NodeId, ByteString, Option<ByteString>),
        now: Instant,
    ) {
        let Some(list) = self.lists.get_mut(room) else { return self.send_no_members(from, room) };
        if list.owner != Some(from) || list.stream != Stream::Live {
            return;
        }
        if seq != list.seq + 1 {
            return self.send_members(room, now);
        }
        list.seq = seq;
        let change = match body {
            Some(body) => Some(Change { member: Member { id, body }, joined: true }),
            None => list.listed(&id).map(|(_, member)| Change { member, joined: false }),
        };
        if let Some(change) = change
            && list.apply(node, &change)
        {
            let shards = list.shards();
            self.effects.push_back(Effect::Notify { room: room.clone(), shards, change });
        }
        self.advance(room);
    }

    /// Refuses the joins of a local member that the owner rejected because the list is full.
    pub(super) fn handle_list_full(&mut self, from: NodeId, room: &RoomKey, id: &ByteString) {
        let Some(list) = self.lists.get_mut(room).filter(|list| list.owner == Some(from)) else { return };
        for join in list.take_waiting(id) {
            self.effects.push_back(Effect::Refuse { request_id: join.request_id, why: Refusal::LimitReached });
        }
    }

    /// Handles one part of the owner's full list, and replaces the local list when the last part arrives.
    pub(super) fn handle_list(&mut self, from: NodeId, room: &RoomKey, seq: u64, part: DecodedPart, now: Instant) {
        let Some(list) = self.lists.get_mut(room) else { return self.send_no_members(from, room) };
        if list.owner != Some(from) {
            return;
        }
        let Some(members) = list.incoming.add(from, part) else { return };
        list.seq = seq;
        list.stream = Stream::Live;
        let changes = list.replace(members);
        let shards = list.shards();
        let notify = |change| Effect::Notify { room: room.clone(), shards, change };
        self.effects.extend(changes.into_iter().map(notify));
        self.advance(room);
        self.wait(room, now);
    }

    /// Reports to an owner that this node has no members in the room. The owner's record is stale, because an old
    /// message arrived late or newer ones were lost.
    fn send_no_members(&mut self, to: NodeId, room: &RoomKey) {
        let bytes = parts::in_parts(std::iter::empty(), |part| PresenceMessage::Mine { part }.encode(room));
        self.effects.extend(bytes.into_iter().map(|bytes| Effect::Send { to, room: room.clone(), bytes }));
    }

    /// Resends the local members of all rooms in the selected slots that `owner` owns.
    pub(super) fn resend_members(&mut self, owner: NodeId, selects: impl Fn(u16) -> bool, now: Instant) {
        for room in self.rooms_of(owner, |room, _| selects(room.slot())) {
            self.send_members(&room, now);
        }
    }

    /// Marks the lists of the selected slots as stale after a message to `owner` was lost or rejected. The members are
    /// resent at the next retry.
    pub(crate) fn mark_stale(&mut self, owner: NodeId, selects: impl Fn(u16) -> bool, now: Instant) {
        let of_owner = self.lists.iter_mut().filter(|(room, list)| list.owner == Some(owner) && selects(room.slot()));
        for (room, list) in of_owner {
            list.stream = Stream::Subscribing { requested_at: None };
            self.waiting.insert(room.clone());
            self.wake_at.get_or_insert(now + RETRY);
        }
    }

    /// Sends all local members to the room's owner, which replies with the full list.
    pub(super) fn send_members(&mut self, room: &RoomKey, now: Instant) {
        let Some(list) = self.lists.get_mut(room) else { return };
        let Some(owner) = list.owner.filter(|owner| *owner != self.me) else { return };
        list.stream = Stream::Subscribing { requested_at: Some(now) };
        let me = self.me;
        let own = list.own_members();
        // Include members in their grace period, because their unreachable node cannot report them to a new owner.
        let in_grace = list.all().filter(|(node, _)| *node != me && self.grace_deadlines.contains_key(node));
        let all = own.into_iter().map(|member| (me, member)).chain(in_grace);
        let parts = parts::in_parts(all, |part| PresenceMessage::Mine { part }.encode(room));
        let sends = parts.into_iter().map(|bytes| Effect::Send { to: owner, room: room.clone(), bytes });
        self.effects.extend(sends);
        self.wait(room, now);
    }
}
