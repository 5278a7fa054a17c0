//! Connects presence to the slots: joins with presence, presence queries, and presence messages from peers.
//!
//! Invariants:
//! - Every input to `Presence` is followed by `perform_presence`, so its effects are ordered with the other outputs of
//!   the slots.
//! - Once its member is listed, a join with presence continues like any other join.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::{Effect, Presence, member_list::Stream};
use crate::{
    NodeId, SLOTS, Table,
    room::RoomKey,
    slot::{
        Slots,
        api::{Answer, Member, Output, Roster},
        context::Context,
        log::{RequestId, Want},
        pending::PendingJoin,
    },
    wire::{
        fields::take_text,
        message::{Control, DecodeError},
        presence::PresenceMessage,
        request::Request,
    },
};

impl Roster {
    /// Layout: `1 u8 | partial u8 | (len u32, body)*`, big-endian. A node that does not own the room replies with a
    /// single 0.
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_slice(&[1, u8::from(self.partial)]);
        for body in &self.members {
            out.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
            out.put_slice(body.as_bytes());
        }
        out.freeze()
    }

    /// Decodes the output of `encode`. Returns `None` for other bytes.
    fn decode(mut bytes: Bytes) -> Option<Roster> {
        if bytes.try_get_u8().ok()? != 1 {
            return None;
        }
        let mut roster = Roster { members: Vec::new(), partial: bytes.try_get_u8().ok()? != 0 };
        while bytes.has_remaining() {
            let len = bytes.try_get_u32().ok()? as usize;
            roster.members.push(take_text(&mut bytes, len).ok()?);
        }
        Some(roster)
    }
}

impl Presence {
    /// The room's members as this node lists them.
    pub(crate) fn roster(&self, room: &RoomKey) -> Roster {
        let members = self.lists.get(room).map(|list| list.bodies()).unwrap_or_default();
        Roster { members, partial: !self.is_complete(room) }
    }

    /// Whether this node's list of the room is complete and current.
    fn is_complete(&self, room: &RoomKey) -> bool {
        match self.lists.get(room) {
            Some(list) if list.has_unconfirmed_from(&self.grace_deadlines) => false,
            Some(list) if list.owner != Some(self.me) => list.stream == Stream::Live,
            Some(_) | None => self.settle_at.is_none(),
        }
    }

    /// Replies with the local list if this node owns the room or its list is complete, and otherwise requests it from
    /// the owner.
    fn request_roster(&mut self, room: &RoomKey, owner: Option<NodeId>, request_id: RequestId, cx: &mut Context) {
        let roster = self.roster(room);
        let has_current_list = self.lists.contains_key(room) && !roster.partial;
        let elsewhere = owner.filter(|owner| *owner != cx.config.node);
        match elsewhere {
            Some(from) if !has_current_list && cx.liveness.is_linked(from) => {
                let read = cx.outputs.fetch(from, Request::Presence { room: room.as_bytes() }.encode());
                self.queries.insert(read, (room.clone(), request_id));
            }
            Some(_) if !has_current_list => {
                cx.outputs.send_reply(request_id, Answer::Presence(Roster { partial: true, ..roster }));
            }
            Some(_) | None => cx.outputs.send_reply(request_id, Answer::Presence(roster)),
        }
    }

    /// Handles the owner's reply to a presence query. If the query failed, replies with the local list, marked as
    /// partial.
    pub(crate) fn handle_fetched(&mut self, read: u64, body: Option<Bytes>, cx: &mut Context) {
        let Some((room, request_id)) = self.queries.remove(&read) else { return };
        let known = || Roster { partial: true, ..self.roster(&room) };
        let roster = body.and_then(Roster::decode).unwrap_or_else(known);
        cx.outputs.send_reply(request_id, Answer::Presence(roster));
    }

    /// Whether any presence list has a different owner than its slot.
    pub(crate) fn has_stale_owner(&self, owner_of: impl Fn(u16) -> Option<NodeId>) -> bool {
        let mut owners: BTreeMap<u16, Option<NodeId>> = BTreeMap::new();
        self.lists.iter().any(|(room, list)| {
            let owner = owners.entry(room.slot()).or_insert_with(|| owner_of(room.slot()));
            list.owner != *owner
        })
    }

    /// Updates the set of nodes that presence considers alive from the slot table.
    pub(crate) fn handle_table(&mut self, table: &Table, now: Instant) {
        self.handle_members((0..SLOTS).filter_map(|slot| table.owner(slot)).collect(), now);
    }

    /// Resynchronizes presence with `node` after its link has come up.
    pub(crate) fn handle_link_up(&mut self, node: NodeId, now: Instant) {
        self.query_unconfirmed(node);
        self.resend_members(node, |_| true, now);
    }

    /// Resynchronizes presence in the selected slots after messages from `node` were lost.
    pub(crate) fn resync(&mut self, node: NodeId, selects: impl Fn(u16) -> bool, now: Instant) {
        self.resend_members(node, &selects, now);
        self.request_resend(node, selects, now);
    }
}

impl Slots {
    /// Joins a socket on `request_id.shard` to `room` with presence, as `member`. The reply is `Answer::Joined` with
    /// the member list. The member counts as present until `handle_depart`, which must be called even if the join is
    /// refused.
    pub fn handle_join_present(
        &mut self,
        room: &RoomKey,
        want: Want,
        member: Member,
        request_id: RequestId,
        now: Instant,
        now_ms: u64,
    ) {
        let deadline = now + self.cx.config.limits.patience;
        let join = PendingJoin::new(request_id, want, deadline, true);
        let owner = self.owner_of(room.slot());
        self.presence.enter(room, owner, (member, request_id.shard), Some(join), now);
        self.perform_presence(now, now_ms);
    }

    /// Removes the member `id` on that shard from the presence list of `room`. Unknown members are ignored.
    pub fn handle_depart(&mut self, room: &RoomKey, id: &ByteString, shard: u8, now: Instant, now_ms: u64) {
        self.presence.depart(room, id, shard);
        self.perform_presence(now, now_ms);
    }

    /// Queries the presence list of `room` for a client on `request_id.shard`. The reply is `Answer::Presence`.
    pub fn handle_presence(&mut self, room: &RoomKey, request_id: RequestId) {
        let owner = self.owner_of(room.slot());
        self.presence.request_roster(room, owner, request_id, &mut self.cx);
    }

    /// Handles a peer's presence query. `request` is the driver's id for it. The reply is `Output::Respond`.
    pub(crate) fn handle_presence_request(&mut self, request: u64, room: &[u8]) {
        let room = RoomKey::from_bytes(Bytes::copy_from_slice(room));
        let room = room.filter(|room| self.owner_of(room.slot()) == Some(self.cx.config.node));
        let body = room.map_or(Bytes::from_static(&[0]), |room| self.presence.roster(&room).encode());
        self.cx.outputs.respond(request, body);
    }

    /// Handles a presence message from a peer.
    pub(crate) fn handle_presence_message(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        message: PresenceMessage<'_>,
        now: Instant,
        now_ms: u64,
    ) -> Result<(), DecodeError> {
        let owner = self.owner_of(room.slot());
        let taken = self.presence.handle_presence_message(from, room, owner, message, now)?;
        if !taken {
            let slot = room.slot();
            self.cx.send(from, slot, Control::NotOwner { slot }.encode());
        }
        self.perform_presence(now, now_ms);
        Ok(())
    }

    /// Records the generation of `node` for a link that is about to come up. Call this before `handle_link_up`. Members
    /// of an earlier incarnation are removed.
    pub fn handle_generation(&mut self, node: NodeId, generation: u64, now: Instant, now_ms: u64) {
        self.presence.handle_generation(node, generation);
        self.perform_presence(now, now_ms);
    }

    /// Points each presence list at its slot's current owner.
    pub(crate) fn reassign_presence(&mut self, now: Instant, now_ms: u64) {
        let alone = self.cx.liveness.linked().next().is_none();
        let slots: BTreeSet<u16> = self.presence.lists.keys().map(RoomKey::slot).collect();
        let owners: BTreeMap<u16, Option<NodeId>> = slots.into_iter().map(|slot| (slot, self.owner_of(slot))).collect();
        self.presence.handle_owners(|slot| owners.get(&slot).copied().flatten(), alone, now);
        self.perform_presence(now, now_ms);
    }

    /// Turns the effects of `Presence` into outputs, and lets the joins of listed members proceed.
    pub(crate) fn perform_presence(&mut self, now: Instant, now_ms: u64) {
        while let Some(effect) = self.presence.effects.pop_front() {
            match effect {
                Effect::Send { to, room, bytes } => self.cx.send(to, room.slot(), bytes),
                Effect::Notify { room, change, .. } if room.holds_users() => {
                    self.presence.changed_users.push(change.member.id);
                }
                Effect::Notify { room, shards, change } => {
                    let notify = |shard| Output::Presence { shard, room: room.clone(), change: change.clone() };
                    self.cx.outputs.extend(shards.iter().map(notify));
                }
                Effect::Proceed { room, join } => self.join(&room, join, now, now_ms),
                Effect::Refuse { request_id, why } => {
                    self.cx.outputs.send_reply(request_id, Answer::Joined(Err(why)));
                }
            }
        }
    }
}
