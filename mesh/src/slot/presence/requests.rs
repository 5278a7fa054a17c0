//! Where presence meets the slots: joins that show a member, questions about who is there, and what nodes say.
//!
//! Invariants: every input of `Presence` is followed by `perform_presence`, so that its effects stand in the one order of
//! the slots' outputs; a member's join goes on (and waits, reads, answers) exactly as any other once it is listed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::{Effect, Member, Presence, roll::Stream};
use crate::{
    NodeId, SLOTS, Table,
    room::RoomKey,
    slot::{Answer, Ask, Output, Slots, Want, context::Context, read::PendingJoin},
    wire::{
        message::{Control, DecodeError},
        presence::Said,
        request::Request,
    },
};

/// Who is present in a room.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// What others see of each, in the order of their ids.
    pub members: Vec<ByteString>,
    /// Some node could not be heard: there may be others, and some of these may be gone.
    pub partial: bool,
}

impl Roster {
    /// Layout: `1 u8 | partial u8 | (len u32, body)*`, big-endian; a node that cannot say answers 0.
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_slice(&[1, u8::from(self.partial)]);
        for body in &self.members {
            out.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
            out.put_slice(body.as_bytes());
        }
        out.freeze()
    }

    /// Reads `encode`'s bytes; `None` if they are not that.
    fn decode(mut bytes: Bytes) -> Option<Roster> {
        if bytes.try_get_u8().ok()? != 1 {
            return None;
        }
        let mut roster = Roster { members: Vec::new(), partial: bytes.try_get_u8().ok()? != 0 };
        while bytes.has_remaining() {
            let len = bytes.try_get_u32().ok()? as usize;
            if bytes.len() < len {
                return None;
            }
            roster.members.push(ByteString::try_from(bytes.split_to(len)).ok()?);
        }
        Some(roster)
    }
}

impl Presence {
    /// Who is listed here.
    pub(crate) fn roster(&self, room: &RoomKey) -> Roster {
        let members = self.rolls.get(room).map(|roll| roll.bodies()).unwrap_or_default();
        Roster { members, partial: !self.is_whole(room) }
    }

    /// Whether the list of a room that is followed or owned here is all there is.
    fn is_whole(&self, room: &RoomKey) -> bool {
        match self.rolls.get(room) {
            Some(roll) if roll.shows_any(&self.ghosts) => false,
            Some(roll) if roll.owner != Some(self.me) => roll.stream == Stream::Following,
            Some(_) | None => self.settle_at.is_none(),
        }
    }

    /// Replies with the local list if this node owns the room or its list is complete, and otherwise requests it from the owner.
    fn request_roster(&mut self, room: &RoomKey, owner: Option<NodeId>, ask: Ask, cx: &mut Context) {
        let roster = self.roster(room);
        let followed = self.rolls.contains_key(room) && !roster.partial;
        let elsewhere = owner.filter(|owner| *owner != cx.config.node);
        match elsewhere {
            Some(from) if !followed && cx.liveness.is_linked(from) => {
                let read = cx.outputs.fetch(from, Request::Presence { room: room.as_bytes() }.encode());
                self.asked.insert(read, (room.clone(), ask));
            }
            Some(_) if !followed => cx.outputs.answer(ask, Answer::Presence(Roster { partial: true, ..roster })),
            Some(_) | None => cx.outputs.answer(ask, Answer::Presence(roster)),
        }
    }

    /// The owner's answer to `handle_presence`; without one, what is known here has to do.
    pub(crate) fn handle_fetched(&mut self, read: u64, body: Option<Bytes>, cx: &mut Context) {
        let Some((room, ask)) = self.asked.remove(&read) else { return };
        let known = || Roster { partial: true, ..self.roster(&room) };
        let roster = body.and_then(Roster::decode).unwrap_or_else(known);
        cx.outputs.answer(ask, Answer::Presence(roster));
    }

    /// Some roll has another owner than its slot.
    pub(crate) fn is_misled(&self, owner_of: impl Fn(u16) -> Option<NodeId>) -> bool {
        let mut owners: BTreeMap<u16, Option<NodeId>> = BTreeMap::new();
        self.rolls.iter().any(|(room, roll)| {
            let owner = owners.entry(room.slot()).or_insert_with(|| owner_of(room.slot()));
            roll.owner != *owner
        })
    }

    /// There is another table, and so perhaps there are other nodes.
    pub(crate) fn handle_table(&mut self, table: &Table, now: Instant) {
        self.handle_members((0..SLOTS).filter_map(|slot| table.owner(slot)).collect(), now);
    }

    /// The link to `node` is up: it hears again who is present.
    pub(crate) fn handle_link_up(&mut self, node: NodeId, now: Instant) {
        self.ask_ghosts(node);
        self.say_again(node, |_| true, now);
    }

    /// Words between `node` and us about these slots were lost.
    pub(crate) fn resync(&mut self, node: NodeId, meant: impl Fn(u16) -> bool, now: Instant) {
        self.say_again(node, &meant, now);
        self.doubt(node, meant, now);
    }
}

impl Slots {
    /// A socket on `ask.shard` joins `room` and shows itself as `member`. Answered by `Answer::Joined`, with members; until
    /// then, and until `handle_depart`, it counts as present. Once it was refused, `handle_depart` is due as well.
    pub fn handle_join_present(
        &mut self,
        room: &RoomKey,
        want: Want,
        member: Member,
        ask: Ask,
        now: Instant,
        now_ms: u64,
    ) {
        let deadline = now + self.cx.config.limits.patience;
        let join = PendingJoin::new(ask, want, deadline, true);
        let owner = self.owner_of(room.slot());
        self.presence.enter(room, owner, member, join, now);
        self.perform_presence(now, now_ms);
    }

    /// The member `id` on that shard of this node is not present in `room` any more. Unknown ones are no error.
    pub fn handle_depart(&mut self, room: &RoomKey, id: &ByteString, shard: u8, now: Instant, now_ms: u64) {
        self.presence.depart(room, id, shard);
        self.perform_presence(now, now_ms);
    }

    /// Somebody on `ask.shard` asks who is present in `room`. Answered by `Answer::Presence`.
    pub fn handle_presence(&mut self, room: &RoomKey, ask: Ask) {
        let owner = self.owner_of(room.slot());
        self.presence.request_roster(room, owner, ask, &mut self.cx);
    }

    /// Another node asks who is present; `request` is the driver's name for it. Answered by `Output::Respond`.
    pub(crate) fn handle_presence_request(&mut self, request: u64, room: &[u8]) {
        let room = RoomKey::from_bytes(Bytes::copy_from_slice(room));
        let room = room.filter(|room| self.owner_of(room.slot()) == Some(self.cx.config.node));
        let body = room.map_or(Bytes::from_static(&[0]), |room| self.presence.roster(&room).encode());
        self.cx.outputs.respond(request, body);
    }

    /// What another node says.
    pub(crate) fn handle_said(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        said: Said<'_>,
        now: Instant,
        now_ms: u64,
    ) -> Result<(), DecodeError> {
        let owner = self.owner_of(room.slot());
        let taken = self.presence.handle_said(from, room, owner, said, now)?;
        if !taken {
            let slot = room.slot();
            self.cx.send(from, slot, Control::NotOwner { slot }.encode());
        }
        self.perform_presence(now, now_ms);
        Ok(())
    }

    /// Which process of `node` the link leads to that is about to come up: call this before `handle_link_up`. Members of an
    /// earlier one have left.
    pub fn handle_generation(&mut self, node: NodeId, generation: u64, now: Instant, now_ms: u64) {
        self.presence.handle_generation(node, generation);
        self.perform_presence(now, now_ms);
    }

    /// Slots may have changed hands.
    pub(crate) fn reassign_presence(&mut self, now: Instant, now_ms: u64) {
        let alone = self.cx.liveness.linked().next().is_none();
        let slots: BTreeSet<u16> = self.presence.rolls.keys().map(RoomKey::slot).collect();
        let owners: BTreeMap<u16, Option<NodeId>> = slots.into_iter().map(|slot| (slot, self.owner_of(slot))).collect();
        self.presence.handle_owners(|slot| owners.get(&slot).copied().flatten(), alone, now);
        self.perform_presence(now, now_ms);
    }

    /// Turns the effects of `Presence` into outputs, and lets the joins of listed members proceed.
    pub(crate) fn perform_presence(&mut self, now: Instant, now_ms: u64) {
        while let Some(effect) = self.presence.effects.pop_front() {
            match effect {
                Effect::Send { to, room, bytes } => self.cx.send(to, room.slot(), bytes),
                Effect::Tell { room, shards, change } => {
                    let tell = |shard| Output::Presence { shard, room: room.clone(), change: change.clone() };
                    self.cx.outputs.extend(shards.iter().map(tell));
                }
                Effect::Proceed { room, join } => self.join(&room, join, now, now_ms),
                Effect::Refuse { ask, why } => self.cx.outputs.answer(ask, Answer::Joined(Err(why))),
            }
        }
    }
}
