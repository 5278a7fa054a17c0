//! Volatile messages: no order, no history, no second copy. Whoever is here gets them at once, the rest straight from the
//! origin, and what meets a full queue is gone.
//!
//! Only a slot's owner knows which nodes want a room (`interest`). The first messages therefore go by way of the owner, who
//! hands them on and answers with a lease: the nodes that want the room. With it the origin sends to them itself, one hop
//! instead of two, also while the owner is stopped or dead. The owner tells its lessees of every change of that set at the end
//! of the turn that brought it; the origin renews a lease that it uses, and an old one ends by itself. A lease ends earlier when
//! the link to the owner, or to the next owner, comes up, or when either side finds that messages between them were lost: then
//! the way is by the owner again. A room that nobody wants has no lease.
//!
//! Invariants:
//! - a message of a node is handed out by itself or by the owner, never by both, so nobody gets it twice;
//! - a lease begins only when the owner has handed out all that the origin sent it in this slot before: what one node publishes
//!   overtakes itself only where links differ by more than a hop;
//! - nothing volatile waits: not for an owner, an ack, a hand-over or a lane; it takes no `n`, and no `prev` names it;
//! - an owner keeps a lease longer than its holder believes in it; leases are bounded by `LEASES_MAX` per slot and origin.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use smallvec::SmallVec;

use super::{open_slots::Slot, subscriber::Follower};
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        Answer, Ask, Slots, Stamp,
        context::Due,
        log::{Granted, Nodes},
    },
    wire::message::{Control, Frame, NO_TERM},
};

/// How long an origin believes in a lease that nobody renews or changes.
const LEASE: Duration = Duration::from_secs(10);
/// When it asks for a longer one, if it publishes.
const RENEW: Duration = Duration::from_secs(5);
/// How soon it asks again without an answer.
const RENEW_AGAIN: Duration = Duration::from_secs(1);
/// How long the owner tells of changes.
const KEEP: Duration = Duration::from_secs(20);
/// Rooms of a slot that one origin has leases of; what it publishes to others goes by the owner.
const LEASES_MAX: usize = 256;
/// `upto` of a lease that was not asked for: it is no longer than before.
const UNASKED: u64 = 0;
/// `upto` of a lease that was asked for by itself: everything that was sent before the question has been handed out.
const ALL: u64 = u64::MAX;

/// What an origin knows of a room that it publishes to.
#[derive(Debug)]
pub(crate) struct Lease {
    nodes: Nodes,
    until: Instant,
    renew_at: Instant,
}

/// The way of one message.
enum Way {
    /// To these; the lease is to be renewed or not.
    Direct(Nodes, bool),
    /// By the owner.
    Owner,
}

impl Slots {
    /// Publishes for a socket of this node; the answer says nothing of others.
    pub(crate) fn publish_volatile(&mut self, frame: Frame, ask: Ask, now: Instant) {
        let number = frame.slot;
        let shown = Arc::new(Frame { term: NO_TERM, ..frame });
        match self.slot(number) {
            Slot::Owner(_) => self.spread(&shown, None),
            Slot::Follower(follower) => {
                let (way, owner) = (follower.way(&shown, now), follower.owner);
                let shards = follower.rooms.get(&shown.room).map(|room| room.shards).unwrap_or_default();
                self.cx.outputs.deliver(shards, &shown);
                match way {
                    Way::Direct(nodes, renew) => {
                        self.cx.toss_to(&nodes, &shown);
                        if let (Some(owner), true) = (owner, renew) {
                            self.cx.send(owner, number, Control::LeaseAsk { room: shown.room.as_bytes() }.encode());
                        }
                    }
                    Way::Owner => {
                        let frame = Frame { term: 0, ..(*shown).clone() };
                        self.cx.toss(owner, number, &frame.encode());
                    }
                }
            }
        }
        self.cx.outputs.answer(ask, Answer::Published(Ok(Stamp { lineage: 0, n: 0 })));
    }

    /// A message of another node, which takes this one for the owner.
    pub(crate) fn handle_volatile_publish(&mut self, from: NodeId, frame: Frame, now: Instant) {
        let (number, oseq) = (frame.slot, frame.origin.oseq);
        if let Slot::Follower(_) = self.slot(number) {
            self.cx.stats.unreached += 1;
            self.terms.send_term(number, from, &mut self.cx);
            return;
        }
        self.cx.stats.released_for_peers += 1;
        let shown = Arc::new(Frame { term: NO_TERM, ..frame });
        self.spread(&shown, Some(from));
        self.grant(from, &shown.room, oseq, now);
    }

    /// A message for the members here, from its origin or from the owner.
    pub(crate) fn handle_volatile(&mut self, from: NodeId, frame: &Arc<Frame>) {
        let origin = frame.origin.node;
        let shards = match self.slots.get(frame.slot) {
            Some(Slot::Owner(book)) if origin == from => book.rooms.get(&frame.room).map(|room| room.shards),
            Some(Slot::Follower(follower)) if origin == from || follower.owner == Some(from) => {
                follower.rooms.get(&frame.room).map(|room| room.shards)
            }
            Some(_) | None => return,
        };
        // Its own members have it.
        if origin != self.cx.config.node {
            self.cx.outputs.deliver(shards.unwrap_or_default(), frame);
        }
    }

    /// As owner: gives a message to everybody who wants it, but not back to where it came from.
    fn spread(&mut self, frame: &Arc<Frame>, without: Option<NodeId>) {
        let Some(book) = self.slots.book(frame.slot) else { return };
        let Some(room) = book.rooms.get(&frame.room) else { return };
        let shards = room.shards;
        let nodes: Nodes = room.nodes.iter().copied().filter(|node| Some(*node) != without).collect();
        self.cx.toss_to(&nodes, frame);
        self.cx.outputs.deliver(shards, frame);
    }

    /// A lessee wants its lease longer.
    pub(crate) fn handle_lease_ask(&mut self, from: NodeId, room: &RoomKey, now: Instant) {
        if !self.grant(from, room, ALL, now) {
            self.say_lease(from, room, ALL, &[]);
        }
    }

    /// As owner: tells an origin who wants the room, and that it will hear of changes; `false` if nobody does.
    fn grant(&mut self, to: NodeId, room: &RoomKey, upto: u64, now: Instant) -> bool {
        let me = self.cx.config.node;
        let Some(book) = self.slots.book_mut(room.slot()) else { return false };
        let wanted = book.wanted_by(room, me);
        if wanted.is_empty() {
            return false;
        }
        let granted = book.leases.entry(room.clone());
        // Where others were told something else, they hear of it at the end of the turn.
        let granted = granted.or_insert_with(|| Granted { told: wanted.clone(), lessees: SmallVec::new() });
        granted.lessees.retain(|(node, _)| *node != to);
        granted.lessees.push((to, now + KEEP));
        self.say_lease(to, room, upto, &wanted);
        true
    }

    /// Says who wants a room; nobody = there is no lease.
    fn say_lease(&mut self, to: NodeId, room: &RoomKey, upto: u64, wanted: &[NodeId]) {
        let others = wanted.iter().filter(|node| **node != to);
        let nodes: Vec<u8> = others.flat_map(|node| node.0.to_be_bytes()).collect();
        let nodes = (!wanted.is_empty()).then_some(nodes.as_slice());
        self.cx.send(to, room.slot(), Control::Lease { room: room.as_bytes(), upto, nodes }.encode());
    }

    /// Tells lessees what has changed in this turn.
    pub(crate) fn say_leases(&mut self) {
        let me = self.cx.config.node;
        for number in self.cx.outputs.take_due(Due::Leases) {
            self.compare_occupied(number);
            let Some(book) = self.slots.book_mut(number) else { continue };
            for (room, wanted, lessees) in book.changed_leases(me) {
                for (lessee, _) in lessees {
                    self.say_lease(lessee, &room, UNASKED, &wanted);
                }
            }
        }
    }

    /// The owner says who wants a room, as big-endian ordinals.
    pub(crate) fn handle_lease(
        &mut self,
        from: NodeId,
        room: &RoomKey,
        (upto, nodes): (u64, Option<&[u8]>),
        now: Instant,
    ) {
        let Some(follower) = self.slots.follower_mut(room.slot()) else { return };
        if follower.owner != Some(from) {
            return;
        }
        let Some(nodes) = nodes else {
            follower.leases.remove(room);
            return;
        };
        let nodes: Nodes = nodes.chunks_exact(2).map(|pair| NodeId(u16::from_be_bytes([pair[0], pair[1]]))).collect();
        let full = follower.leases.len() >= LEASES_MAX;
        match follower.leases.get_mut(room) {
            Some(lease) if upto == UNASKED => lease.nodes = nodes,
            Some(lease) => *lease = Lease::new(nodes, now),
            None if upto >= follower.by_owner && !full => {
                follower.leases.insert(room.clone(), Lease::new(nodes, now));
            }
            // Something is on its way to the owner: its answer comes, too.
            None => {}
        }
    }
}

impl Lease {
    fn new(nodes: Nodes, now: Instant) -> Lease {
        Lease { nodes, until: now + LEASE, renew_at: now + RENEW }
    }
}

impl Follower {
    /// How a message of this node gets to the others.
    fn way(&mut self, frame: &Frame, now: Instant) -> Way {
        match self.leases.get_mut(&frame.room) {
            Some(lease) if now < lease.until => {
                let renew = lease.renew_at <= now;
                if renew {
                    lease.renew_at = now + RENEW_AGAIN;
                }
                Way::Direct(lease.nodes.clone(), renew)
            }
            Some(_) | None => {
                self.leases.remove(&frame.room);
                self.by_owner = frame.origin.oseq;
                Way::Owner
            }
        }
    }
}

/// The leases of a slot that are over.
pub(crate) fn expire_leases(leases: &mut BTreeMap<RoomKey, Lease>, now: Instant) {
    leases.retain(|_, lease| now < lease.until);
}
