//! Presence: the list of a room's members, held by the slot's owner and replicated to the nodes that have members in
//! the room.
//!
//! Each node has a [`MemberList`] for each of its rooms with presence. A node is the only writer of its own
//! members and reports them to the owner. The owner gives every change a sequence number, and the other nodes apply the
//! owner's changes. So all members see the changes in the same order, and a socket is listed before its join continues.
//!
//! Invariants:
//! - A list changes together with the notification of local members (`Effect::Notify`), so a snapshot and the later
//!   events are always consistent.
//! - After any loss between two nodes, the subscriber resends all its members (`PresenceMessage::Mine`), and the
//!   differences are reported as changes.
//! - After a view change or a possible loss, owners withhold their lists for `SETTLE` while the nodes resend their
//!   members. Members that no node has confirmed by then enter their grace period.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;

use super::{
    api::{Change, Member},
    log::{RequestId, Shards, UNREACHABLE},
    pending::PendingJoin,
};
use crate::{
    NodeId,
    room::RoomKey,
    wire::{
        message::{Control, DecodeError, Refusal},
        presence::PresenceMessage,
    },
};

mod grace;
mod member_list;
mod owner;
mod parts;
mod requests;
mod subscriber;
mod users;

use member_list::{ListFull, MemberList, Stream};
use parts::DecodedPart;
#[cfg(fuzzing)]
pub(crate) use parts::assert_one_form;

/// How long owners wait after a view change for the other nodes to resend their members.
const SETTLE: Duration = Duration::from_secs(1);
/// The interval between retries for rooms with waiting joins or subscriptions.
const RETRY: Duration = Duration::from_millis(250);
/// How long a node waits for the owner's reply before it resends its members, even if no loss is known.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// An action that results from a presence input. Actions are performed in order.
#[derive(Debug)]
enum Effect {
    /// Send the bytes to a node, in the room's lane.
    Send { to: NodeId, room: RoomKey, bytes: Bytes },
    /// Notify the members on these shards of a change.
    Notify { room: RoomKey, shards: Shards, change: Change },
    /// Continue a join whose member is now listed.
    Proceed { room: RoomKey, join: PendingJoin },
    /// Refuse a join.
    Refuse { request_id: RequestId, why: Refusal },
}

/// The presence lists of all rooms in one shard's slots.
#[derive(Debug)]
pub(crate) struct Presence {
    me: NodeId,
    /// The grace period for which the members of an unreachable node stay listed.
    grace_period: Duration,
    /// Unreachable nodes, each with the end of its members' grace period.
    grace_deadlines: BTreeMap<NodeId, Instant>,
    /// The nodes in the current view.
    view_nodes: BTreeSet<NodeId>,
    /// The generation of each peer when it last established a link.
    generations: BTreeMap<NodeId, u64>,
    lists: HashMap<RoomKey, MemberList>,
    /// Slots recently taken over from another owner, each with the time until which other nodes may know members that
    /// this node does not.
    taken_over: BTreeMap<u16, Instant>,
    /// Until this time, the presence lists that this node owns may be incomplete and are withheld, while other nodes
    /// resend their members.
    settle_at: Option<Instant>,
    /// Rooms in which a join or the subscription is waiting for the owner.
    waiting: BTreeSet<RoomKey>,
    wake_at: Option<Instant>,
    /// Presence queries sent to owners, by request id.
    queries: HashMap<u64, (RoomKey, RequestId)>,
    effects: VecDeque<Effect>,
    /// The ids that have entered or left the lists of users, until the driver takes them.
    changed_users: Vec<ByteString>,
}

impl Presence {
    pub(super) fn new(me: NodeId, grace_period: Duration) -> Presence {
        Presence {
            me,
            grace_period,
            grace_deadlines: BTreeMap::new(),
            view_nodes: BTreeSet::new(),
            generations: BTreeMap::new(),
            lists: HashMap::new(),
            taken_over: BTreeMap::new(),
            settle_at: None,
            waiting: BTreeSet::new(),
            wake_at: None,
            queries: HashMap::new(),
            effects: VecDeque::new(),
            changed_users: Vec::new(),
        }
    }

    /// Returns the room's list, and creates it if needed. A new list in a slot that was just taken over is withheld
    /// until the other nodes have resent their members.
    fn list_mut(&mut self, room: &RoomKey, owner: Option<NodeId>, now: Instant) -> &mut MemberList {
        let taken = owner == Some(self.me) && self.taken_over.get(&room.slot()).is_some_and(|until| now < *until);
        if taken && !self.lists.contains_key(room) {
            self.settle_at.get_or_insert(now + SETTLE);
        }
        self.lists.entry(room.clone()).or_insert_with(|| MemberList::new(owner))
    }

    /// The selected rooms among those whose list `owner` owns.
    fn rooms_of(&self, owner: NodeId, selects: impl Fn(&RoomKey, &MemberList) -> bool) -> Vec<RoomKey> {
        let selected = self.lists.iter().filter(|(room, list)| list.owner == Some(owner) && selects(room, list));
        selected.map(|(room, _)| room.clone()).collect()
    }

    /// Records that this node took the slot over from another owner.
    pub(super) fn note_takeover(&mut self, slot: u16, now: Instant) {
        self.taken_over.insert(slot, now + self.grace_period);
    }

    /// Adds a member on a local shard. Its join, if it has one, continues once the owner has listed it.
    fn enter(
        &mut self,
        room: &RoomKey,
        owner: Option<NodeId>,
        (member, shard): (Member, u8),
        join: Option<PendingJoin>,
        now: Instant,
    ) {
        let me = self.me;
        let list = self.list_mut(room, owner, now);
        let is_new = list.add_own(member.clone(), shard);
        if list.owner == Some(me) {
            if self.add_member(room, me, member.clone()) == Err(ListFull) {
                let refuse =
                    |join: PendingJoin| Effect::Refuse { request_id: join.request_id, why: Refusal::LimitReached };
                return self.effects.extend(join.map(refuse));
            }
        } else if is_new {
            match (list.owner, list.stream) {
                // The members already sent to the owner do not include this one, so send it separately.
                (Some(owner), Stream::Live | Stream::Subscribing { requested_at: Some(_) }) => {
                    let (id, body) = (member.id.as_bytes(), member.body.as_bytes());
                    let bytes = PresenceMessage::Enter { id, body }.encode(room);
                    self.effects.push_back(Effect::Send { to: owner, room: room.clone(), bytes });
                }
                (Some(_), Stream::Subscribing { requested_at: None }) => self.send_members(room, now),
                (None, _) => {}
            }
        }
        if let Some(list) = self.lists.get_mut(room) {
            list.waiting.extend(join.map(|join| (member.id, join)));
        }
        self.wait(room, now);
        self.advance(room);
    }

    /// Removes a local member, or cancels its pending join. A member whose client has already reconnected on another
    /// shard or node stays listed.
    fn depart(&mut self, room: &RoomKey, id: &ByteString, shard: u8) {
        let me = self.me;
        let Some(list) = self.lists.get_mut(room).filter(|list| !list.has_moved(id, shard)) else { return };
        list.remove_own(id);
        for join in list.take_waiting(id) {
            let join = PendingJoin { present: false, ..join };
            self.effects.push_back(Effect::Proceed { room: room.clone(), join });
        }
        match list.owner {
            Some(owner) if owner == me && list.is_listed_by(me, id) => self.remove_member(room, id),
            Some(owner) if owner == me => {}
            Some(owner) => {
                let bytes = PresenceMessage::Depart { id: id.as_bytes() }.encode(room);
                self.effects.push_back(Effect::Send { to: owner, room: room.clone(), bytes });
            }
            None => {}
        }
        self.forget_if_unused(room);
    }

    /// Handles a peer's presence message for a room that `owner` owns. Returns `false` if this node cannot accept it,
    /// so the peer must resend all its members to the current owner. On an error, nothing changes.
    fn handle_presence_message(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        owner: Option<NodeId>,
        message: PresenceMessage<'_>,
        now: Instant,
    ) -> Result<bool, DecodeError> {
        match message {
            PresenceMessage::Enter { id, body } => Ok(self.handle_enter(from, room, member(id, body)?)),
            PresenceMessage::Depart { id } => Ok(self.handle_depart(from, room, &name(id)?)),
            PresenceMessage::Change { seq, node, id, body } => {
                let body = body.map(name).transpose()?;
                self.handle_change(from, room, seq, (NodeId(node), name(id)?, body), now);
                Ok(true)
            }
            PresenceMessage::Crowded { id } => {
                self.handle_list_full(from, room, &name(id)?);
                Ok(true)
            }
            PresenceMessage::Mine { part } => {
                if owner == Some(self.me) {
                    self.list_mut(room, owner, now);
                }
                Ok(self.handle_node_members(from, room, DecodedPart::decode(part)?, now))
            }
            PresenceMessage::Elsewhere => {
                self.handle_elsewhere(from, room, now);
                Ok(true)
            }
            PresenceMessage::List { seq, part } => {
                self.handle_list(from, room, seq, DecodedPart::decode(part)?, now);
                Ok(true)
            }
        }
    }

    /// Points each list at its slot's current owner, and resends the local members where the owner has changed.
    fn handle_owners(&mut self, owner_of: impl Fn(u16) -> Option<NodeId>, alone: bool, now: Instant) {
        self.settle_at = if alone { Some(now) } else { Some(now + SETTLE) };
        let rooms: Vec<RoomKey> = self.lists.keys().cloned().collect();
        for room in rooms {
            let owner = owner_of(room.slot());
            let Some(list) = self.lists.get_mut(&room).filter(|list| list.owner != owner) else { continue };
            let before = std::mem::replace(&mut list.owner, owner);
            // A subscriber may miss both this change of owner and the change back, and must then resend its members.
            for to in list.nodes.iter().copied() {
                let bytes = Control::NotOwner { slot: room.slot() }.encode();
                self.effects.push_back(Effect::Send { to, room: room.clone(), bytes });
            }
            list.reset_replication();
            if let Some(to) = before.filter(|before| *before != self.me) {
                // The previous owner may not know yet that it lost the slot, or may soon own it again.
                let bytes = PresenceMessage::Elsewhere.encode(&room);
                self.effects.push_back(Effect::Send { to, room: room.clone(), bytes });
            }
            if owner == Some(self.me) {
                self.list_own_members(&room);
            } else {
                self.send_members(&room, now);
            }
            self.forget_if_unused(&room);
        }
    }

    /// Handles a lost link. The node's members enter their grace period in the lists owned here, and the lists that it
    /// owns wait for a resync.
    pub(super) fn handle_link_down(&mut self, node: NodeId, now: Instant) {
        for room in self.rooms_of(self.me, |_, _| true) {
            let Some(list) = self.lists.get_mut(&room) else { continue };
            list.unsubscribe(node);
            list.incoming.forget(node);
            self.forget_if_unused(&room);
        }
        self.start_grace(node, now);
        self.mark_stale(node, |_| true, now);
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        // No grace period ends before `settle_at`, because nodes may still be resending their members until then.
        let leave_at =
            self.grace_deadlines.values().min().map(|at| self.settle_at.map_or(*at, |settle_at| settle_at.max(*at)));
        [self.wake_at, self.settle_at, leave_at].into_iter().flatten().min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.taken_over.retain(|_, until| now < *until);
        let settles = self.settle_at.is_some_and(|at| at <= now);
        self.settle_at = self.settle_at.filter(|_| !settles);
        // Remove expired members before joins continue. A join reads the list when it continues, and that list must not
        // be ahead of the notifications.
        self.expire_grace(now);
        if settles {
            self.settle(now);
        }
        if self.wake_at.is_none_or(|at| at > now) {
            return;
        }
        self.wake_at = None;
        for room in std::mem::take(&mut self.waiting) {
            let Some(list) = self.lists.get_mut(&room) else { continue };
            let overdue = list
                .take_overdue(now)
                .into_iter()
                .map(|join| Effect::Refuse { request_id: join.request_id, why: UNREACHABLE });
            self.effects.extend(overdue);
            if list.is_due(now, RESEND_AFTER) {
                self.send_members(&room, now);
            }
            self.wait(&room, now);
        }
    }

    /// Continues the joins whose member is listed, if the list is complete.
    fn advance(&mut self, room: &RoomKey) {
        let settled = self.settle_at.is_none();
        let Some(list) = self.lists.get_mut(room) else { return };
        let complete = if list.owner == Some(self.me) { settled } else { list.stream == Stream::Live };
        if complete {
            let ready = list.take_ready().into_iter();
            self.effects.extend(ready.map(|join| Effect::Proceed { room: room.clone(), join }));
        }
    }

    /// Schedules a retry if a join or the subscription of the room is waiting.
    fn wait(&mut self, room: &RoomKey, now: Instant) {
        if self.lists.get(room).is_some_and(|list| list.is_waiting(self.me)) {
            self.waiting.insert(room.clone());
            self.wake_at.get_or_insert(now + RETRY);
        }
    }

    fn forget_if_unused(&mut self, room: &RoomKey) {
        if let Some(list) = self.lists.get(room).filter(|list| list.is_unused(self.me)) {
            if room.holds_users() {
                self.changed_users.extend(list.all().map(|(_, member)| member.id));
            }
            self.lists.remove(room);
            self.waiting.remove(room);
        }
    }
}

fn name(bytes: &[u8]) -> Result<ByteString, DecodeError> {
    ByteString::try_from(Bytes::copy_from_slice(bytes)).map_err(|_| DecodeError::MalformedName)
}

fn member(id: &[u8], body: &[u8]) -> Result<Member, DecodeError> {
    Ok(Member { id: name(id)?, body: name(body)? })
}
