//! Presence on the owner: lists the members that nodes report, gives each change a sequence number, and sends it to the
//! subscribers.
//!
//! Invariants:
//! - Every change of a list goes through `Presence::number`.
//! - A node that is waiting for the full list receives no changes before it.
//! - No list is sent while the owner waits for nodes to resend their members (`settle_at`).

use std::time::Instant;

use bytestring::ByteString;

use super::{
    Change, Effect, Member, Presence, SETTLE,
    parts::{self, Parted},
    roll::Crowded,
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{message::Control, presence::Said},
};

impl Presence {
    /// Lists a subscriber's new member. Returns `false` if that node must first send all its members.
    pub(super) fn handle_enter(&mut self, from: NodeId, room: &RoomKey, member: Member) -> bool {
        if !self.knows(from, room) {
            return false;
        }
        let id = member.id.clone();
        if self.list(room, from, member) == Err(Crowded) {
            self.refuse_member(from, room, &id);
        }
        true
    }

    /// Removes a subscriber's member. Returns `false` if that node must first send all its members.
    pub(super) fn handle_depart(&mut self, from: NodeId, room: &RoomKey, id: &ByteString) -> bool {
        if !self.knows(from, room) {
            return false;
        }
        if self.rolls.get(room).is_some_and(|roll| roll.is_listed_by(from, id)) {
            self.unlist(room, id);
        }
        self.dismiss(from, room);
        true
    }

    /// Stops sending changes to a node that has no members left in the room.
    fn dismiss(&mut self, node: NodeId, room: &RoomKey) {
        if let Some(roll) = self.rolls.get_mut(room)
            && roll.ids_of(node).is_empty()
        {
            roll.nodes.remove(&node);
            roll.owed.remove(&node);
        }
        self.forget_if_unused(room);
    }

    /// Handles one part of a subscriber's members, and replaces its listed members when the last part arrives.
    pub(super) fn handle_mine(&mut self, from: NodeId, room: &RoomKey, part: Parted, now: Instant) -> bool {
        let me = self.me;
        let Some(roll) = self.rolls.get_mut(room).filter(|roll| roll.owner == Some(me)) else { return false };
        let Some(members) = roll.incoming.add(from, part) else { return true };
        let (members, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|(node, _)| *node == from);
        let members: Vec<Member> = members.into_iter().map(|(_, member)| member).collect();
        roll.nodes.insert(from);
        roll.owed.insert(from);
        for id in roll.strangers(from, &members) {
            self.unlist(room, &id);
        }
        if members.is_empty() {
            self.dismiss(from, room);
            return true;
        }
        for member in members {
            let id = member.id.clone();
            if self.list(room, from, member) == Err(Crowded) {
                self.refuse_member(from, room, &id);
            }
        }
        self.adopt_ghosts(room, others);
        self.pay(room);
        self.wait(room, now);
        true
    }

    /// On a new owner: makes the list's entries for this node match its actual members.
    pub(super) fn vouch_for_own(&mut self, room: &RoomKey) {
        let me = self.me;
        let Some(roll) = self.rolls.get(room) else { return };
        let own = roll.own_members();
        for id in roll.strangers(me, &own) {
            self.unlist(room, &id);
        }
        for member in own {
            // If the list is full, the socket stays in the room but is not listed.
            let _ = self.list(room, me, member);
        }
    }

    /// Requests that `node` resend its members in the selected slots, because its messages may have been lost. Members
    /// that it has not confirmed after `SETTLE` enter their grace period.
    pub(super) fn doubt(&mut self, node: NodeId, meant: impl Fn(u16) -> bool, now: Instant) {
        let me = self.me;
        let owned = self.rolls.iter_mut().filter(|(room, roll)| roll.owner == Some(me) && meant(room.slot()));
        for (room, roll) in owned {
            if roll.nodes.remove(&node) {
                roll.owed.remove(&node);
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
        let owned = self.rolls.iter().filter(|(_, roll)| roll.owner == Some(me));
        let rooms: Vec<RoomKey> = owned.map(|(room, _)| room.clone()).collect();
        for room in rooms {
            for (node, member) in self.rolls.get(&room).map(|roll| roll.unheard(me)).unwrap_or_default() {
                self.ask_about(node, &room, &member);
                self.begin_haunting(node, now);
            }
            self.pay(&room);
            self.advance(&room);
            self.forget_if_unused(&room);
        }
    }

    /// Adds a member to the list and notifies the subscribers and the local members.
    pub(super) fn list(&mut self, room: &RoomKey, node: NodeId, member: Member) -> Result<(), Crowded> {
        let Some(roll) = self.rolls.get_mut(room) else { return Ok(()) };
        let change = Change { member, joined: true };
        if roll.is_listed_by(node, &change.member.id) {
            return Ok(());
        }
        roll.fits(&change.member)?;
        self.number(room, node, change);
        Ok(())
    }

    pub(super) fn unlist(&mut self, room: &RoomKey, id: &ByteString) {
        let Some((node, member)) = self.rolls.get(room).and_then(|roll| roll.listed(id)) else { return };
        self.number(room, node, Change { member, joined: false });
    }

    /// Applies a change with the next sequence number, and notifies the subscribers and the local members.
    pub(super) fn number(&mut self, room: &RoomKey, node: NodeId, change: Change) {
        let Some(roll) = self.rolls.get_mut(room) else { return };
        roll.seq += 1;
        let news = roll.apply(node, &change);
        let Member { id, body } = &change.member;
        let body = change.joined.then(|| body.as_bytes().as_ref());
        let bytes = Said::Change { seq: roll.seq, node: node.0, id: id.as_bytes(), body }.encode(room);
        // Nodes that are waiting for the full list receive the change as part of it.
        for to in roll.nodes.difference(&roll.owed) {
            self.effects.push_back(Effect::Send { to: *to, room: room.clone(), bytes: bytes.clone() });
        }
        if news {
            let shards = roll.shards();
            self.effects.push_back(Effect::Tell { room: room.clone(), shards, change });
        }
    }

    /// Sends the full list to the nodes that are waiting for it, unless the lists are still withheld.
    fn pay(&mut self, room: &RoomKey) {
        if self.settle_at.is_some() {
            return;
        }
        let Some(roll) = self.rolls.get_mut(room) else { return };
        let owed = std::mem::take(&mut roll.owed);
        if owed.is_empty() {
            return;
        }
        let seq = roll.seq;
        let parts = parts::in_parts(roll.all(), |part| Said::List { seq, part }.encode(room));
        for to in owed {
            let sends = parts.iter().map(|bytes| Effect::Send { to, room: room.clone(), bytes: bytes.clone() });
            self.effects.extend(sends);
        }
    }

    fn refuse_member(&mut self, to: NodeId, room: &RoomKey, id: &ByteString) {
        let bytes = Said::Crowded { id: id.as_bytes() }.encode(room);
        self.effects.push_back(Effect::Send { to, room: room.clone(), bytes });
    }

    fn is_owner(&self, room: &RoomKey) -> bool {
        self.rolls.get(room).is_some_and(|roll| roll.owner == Some(self.me))
    }

    /// Whether this node owns the room and `node` has sent all its members of it.
    pub(super) fn knows(&self, node: NodeId, room: &RoomKey) -> bool {
        self.is_owner(room) && self.rolls.get(room).is_some_and(|roll| roll.nodes.contains(&node))
    }
}
