//! Presence on the owner: lists the members that nodes report, gives each change a sequence number, and sends it to the
//! subscribers.
//!
//! Invariants:
//! - Every change of a list goes through `Presence::publish_change`.
//! - A node that is waiting for the full list receives no changes before it.
//! - No list is sent while the owner waits for nodes to resend their members (`settle_at`).

use std::time::Instant;

use bytestring::ByteString;

use super::{
    Effect, Presence, SETTLE,
    member_list::ListFull,
    parts::{self, DecodedPart},
};
use crate::{
    NodeId,
    room::RoomKey,
    slot::api::{Change, Member},
    wire::{message::Control, presence::PresenceMessage},
};

impl Presence {
    /// Lists a subscriber's new member. Returns `false` if that node must first send all its members.
    pub(super) fn handle_enter(&mut self, from: NodeId, room: &RoomKey, member: Member) -> bool {
        if !self.is_synced_with(from, room) {
            return false;
        }
        self.add_or_refuse(room, from, member);
        true
    }

    /// Removes a subscriber's member. Returns `false` if that node must first send all its members.
    pub(super) fn handle_depart(&mut self, from: NodeId, room: &RoomKey, id: &ByteString) -> bool {
        if !self.is_synced_with(from, room) {
            return false;
        }
        if self.lists.get(room).is_some_and(|list| list.is_listed_by(from, id)) {
            self.remove_member(room, id);
        }
        self.unsubscribe_if_empty(from, room);
        true
    }

    /// Stops sending changes to a node that has no members left in the room.
    fn unsubscribe_if_empty(&mut self, node: NodeId, room: &RoomKey) {
        if let Some(list) = self.lists.get_mut(room)
            && !list.has_members_of(node)
        {
            list.unsubscribe(node);
        }
        self.forget_if_unused(room);
    }

    /// Handles one part of a subscriber's members, and replaces its listed members when the last part arrives.
    pub(super) fn handle_node_members(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        part: DecodedPart,
        now: Instant,
    ) -> bool {
        let Some(list) = self.lists.get_mut(room).filter(|list| list.owner == Some(self.me)) else { return false };
        let Some(members) = list.incoming.add(from, part) else { return true };
        let (members, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|(node, _)| *node == from);
        let members: Vec<Member> = members.into_iter().map(|(_, member)| member).collect();
        list.nodes.insert(from);
        list.awaiting_list.insert(from);
        for id in list.stale_ids(from, &members) {
            self.remove_member(room, &id);
        }
        if members.is_empty() {
            self.unsubscribe_if_empty(from, room);
            return true;
        }
        for member in members {
            self.add_or_refuse(room, from, member);
        }
        self.adopt_unreachable_members(room, others);
        self.send_full_list(room);
        self.wait(room, now);
        true
    }

    /// On a new owner: makes the list's entries for this node match its actual members.
    pub(super) fn list_own_members(&mut self, room: &RoomKey) {
        let me = self.me;
        let Some(list) = self.lists.get(room) else { return };
        let own = list.own_members();
        for id in list.stale_ids(me, &own) {
            self.remove_member(room, &id);
        }
        for member in own {
            // If the list is full, the socket stays in the room but is not listed.
            let _ = self.add_member(room, me, member);
        }
    }

    /// Requests that `node` resend its members in the selected slots, because its messages may have been lost. Members
    /// that it has not confirmed after `SETTLE` enter their grace period.
    pub(super) fn request_resend(&mut self, node: NodeId, selects: impl Fn(u16) -> bool, now: Instant) {
        let me = self.me;
        let owned = self.lists.iter_mut().filter(|(room, list)| list.owner == Some(me) && selects(room.slot()));
        for (room, list) in owned {
            if list.nodes.remove(&node) {
                list.awaiting_list.remove(&node);
                let bytes = Control::NotOwner { slot: room.slot() }.encode();
                self.effects.push_back(Effect::Send { to: node, room: room.clone(), bytes });
                self.settle_at = Some(now + SETTLE);
            }
        }
    }

    /// Ends the wait for nodes to resend their members, and sends the lists. Unconfirmed members enter their grace
    /// period, because their node may only be slow to learn of the new owner.
    pub(super) fn settle(&mut self, now: Instant) {
        let me = self.me;
        for room in self.rooms_of(me, |_, _| true) {
            for (node, member) in self.lists.get(&room).map(|list| list.unconfirmed(me)).unwrap_or_default() {
                self.prompt_resend(node, &room, &member);
                self.ensure_grace(node, now);
            }
            self.send_full_list(&room);
            self.advance(&room);
            self.forget_if_unused(&room);
        }
    }

    /// Adds a member to the list and notifies the subscribers and the local members.
    pub(super) fn add_member(&mut self, room: &RoomKey, node: NodeId, member: Member) -> Result<(), ListFull> {
        let Some(list) = self.lists.get_mut(room) else { return Ok(()) };
        let change = Change { member, joined: true };
        if list.is_listed_by(node, &change.member.id) {
            return Ok(());
        }
        if !room.holds_users() {
            list.fits(&change.member)?;
        }
        self.publish_change(room, node, change);
        Ok(())
    }

    pub(super) fn remove_member(&mut self, room: &RoomKey, id: &ByteString) {
        let Some((node, member)) = self.lists.get(room).and_then(|list| list.listed(id)) else { return };
        self.publish_change(room, node, Change { member, joined: false });
    }

    /// Applies a change with the next sequence number, and notifies the subscribers and the local members.
    pub(super) fn publish_change(&mut self, room: &RoomKey, node: NodeId, change: Change) {
        let Some(list) = self.lists.get_mut(room) else { return };
        list.seq += 1;
        let is_visible = list.apply(node, &change);
        let Member { id, body } = &change.member;
        let body = change.joined.then(|| body.as_bytes().as_ref());
        let bytes = PresenceMessage::Change { seq: list.seq, node: node.0, id: id.as_bytes(), body }.encode(room);
        // Nodes that are waiting for the full list receive the change as part of it.
        for to in list.nodes.difference(&list.awaiting_list).filter(|_| !room.holds_users()) {
            self.effects.push_back(Effect::Send { to: *to, room: room.clone(), bytes: bytes.clone() });
        }
        if is_visible {
            let shards = list.shards();
            self.effects.push_back(Effect::Notify { room: room.clone(), shards, change });
        }
    }

    /// Sends the full list to the nodes that are waiting for it, unless this owner is still waiting for nodes to resend
    /// their members.
    fn send_full_list(&mut self, room: &RoomKey) {
        if self.settle_at.is_some() {
            return;
        }
        let Some(list) = self.lists.get_mut(room) else { return };
        let recipients = std::mem::take(&mut list.awaiting_list);
        if recipients.is_empty() {
            return;
        }
        let seq = list.seq;
        let members = list.all().take_while(|_| !room.holds_users());
        let parts = parts::in_parts(members, |part| PresenceMessage::List { seq, part }.encode(room));
        for to in recipients {
            let sends = parts.iter().map(|bytes| Effect::Send { to, room: room.clone(), bytes: bytes.clone() });
            self.effects.extend(sends);
        }
    }

    /// Lists a member of the node `from`, or notifies that node that the list is full.
    fn add_or_refuse(&mut self, room: &RoomKey, from: NodeId, member: Member) {
        let id = member.id.clone();
        if self.add_member(room, from, member) == Err(ListFull) {
            let bytes = PresenceMessage::Crowded { id: id.as_bytes() }.encode(room);
            self.effects.push_back(Effect::Send { to: from, room: room.clone(), bytes });
        }
    }

    /// Whether this node owns the room and `node` has sent all its members of it.
    pub(super) fn is_synced_with(&self, node: NodeId, room: &RoomKey) -> bool {
        self.lists.get(room).is_some_and(|list| list.owner == Some(self.me) && list.nodes.contains(&node))
    }
}
