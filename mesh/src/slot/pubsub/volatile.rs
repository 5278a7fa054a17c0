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

use super::open_slots::Slot;
use crate::{
    NodeId,
    room::RoomKey,
    slot::{
        Answer, Ask, Stamp,
        context::Context,
        election::Terms,
        log::{Book, Nodes},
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
struct Lease {
    nodes: Nodes,
    until: Instant,
    renew_at: Instant,
}

/// The leases that an origin holds in one slot.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    rooms: BTreeMap<RoomKey, Lease>,
    /// `oseq` of the last volatile message that went by the owner.
    by_owner: u64,
}

/// The way of one message.
enum Way {
    /// To these; the lease is to be renewed or not.
    Direct(Nodes, bool),
    /// By the owner.
    Owner,
}

impl Lease {
    fn new(nodes: Nodes, now: Instant) -> Lease {
        Lease { nodes, until: now + LEASE, renew_at: now + RENEW }
    }
}

impl Leases {
    /// How a message of this node gets to the others.
    fn way(&mut self, frame: &Frame, now: Instant) -> Way {
        match self.rooms.get_mut(&frame.room) {
            Some(lease) if now < lease.until => {
                let renew = lease.renew_at <= now;
                if renew {
                    lease.renew_at = now + RENEW_AGAIN;
                }
                Way::Direct(lease.nodes.clone(), renew)
            }
            Some(_) | None => {
                self.rooms.remove(&frame.room);
                self.by_owner = frame.origin.oseq;
                Way::Owner
            }
        }
    }

    /// The owner says who wants a room, as big-endian ordinals.
    pub(crate) fn update(&mut self, room: &RoomKey, upto: u64, nodes: Option<&[u8]>, now: Instant) {
        let Some(nodes) = nodes else {
            self.rooms.remove(room);
            return;
        };
        let nodes: Nodes = nodes.chunks_exact(2).map(|pair| NodeId(u16::from_be_bytes([pair[0], pair[1]]))).collect();
        let full = self.rooms.len() >= LEASES_MAX;
        match self.rooms.get_mut(room) {
            Some(lease) if upto == UNASKED => lease.nodes = nodes,
            Some(lease) => *lease = Lease::new(nodes, now),
            None if upto >= self.by_owner && !full => {
                self.rooms.insert(room.clone(), Lease::new(nodes, now));
            }
            // Something is on its way to the owner: its answer comes, too.
            None => {}
        }
    }

    /// Drops the leases that have ended.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.rooms.retain(|_, lease| now < lease.until);
    }

    pub(crate) fn clear(&mut self) {
        self.rooms.clear();
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.rooms.len()
    }
}

impl Slot {
    /// Publishes for a socket of this node; the answer says nothing of others.
    pub(super) fn publish_volatile(&mut self, frame: Frame, ask: Ask, now: Instant, cx: &mut Context) {
        let number = frame.slot;
        let shown = Arc::new(Frame { term: NO_TERM, ..frame });
        match self {
            Slot::Owner(book) => spread(book, &shown, None, cx),
            Slot::Follower(follower) => {
                let (way, owner) = (follower.leases_mut().way(&shown, now), follower.owner());
                let shards = follower.rooms().get(&shown.room).map(|room| room.shards).unwrap_or_default();
                cx.outputs.deliver(shards, &shown);
                match way {
                    Way::Direct(nodes, renew) => {
                        cx.toss_to(&nodes, &shown);
                        if let (Some(owner), true) = (owner, renew) {
                            cx.send(owner, number, Control::LeaseAsk { room: shown.room.as_bytes() }.encode());
                        }
                    }
                    Way::Owner => {
                        let frame = Frame { term: 0, ..(*shown).clone() };
                        cx.toss(owner, number, &frame.encode());
                    }
                }
            }
        }
        cx.outputs.answer(ask, Answer::Published(Ok(Stamp { lineage: 0, n: 0 })));
    }

    /// A message of another node, which takes this one for the owner.
    pub(crate) fn relay_volatile(&mut self, from: NodeId, frame: Frame, terms: &Terms, now: Instant, cx: &mut Context) {
        let (number, oseq) = (frame.slot, frame.origin.oseq);
        let Slot::Owner(book) = self else {
            cx.stats.unreached += 1;
            return terms.send_term(number, from, cx);
        };
        cx.stats.released_for_peers += 1;
        let shown = Arc::new(Frame { term: NO_TERM, ..frame });
        spread(book, &shown, Some(from), cx);
        grant(book, from, &shown.room, oseq, now, cx);
    }

    /// A message for the members here, from its origin or from the owner.
    pub(crate) fn deliver_volatile(&self, from: NodeId, frame: &Arc<Frame>, cx: &mut Context) {
        let origin = frame.origin.node;
        let shards = match self {
            Slot::Owner(book) if origin == from => book.rooms.get(&frame.room).map(|room| room.shards),
            Slot::Follower(follower) if origin == from || follower.owner() == Some(from) => {
                follower.rooms().get(&frame.room).map(|room| room.shards)
            }
            Slot::Owner(_) | Slot::Follower(_) => return,
        };
        // Its own members have it.
        if origin != cx.config.node {
            cx.outputs.deliver(shards.unwrap_or_default(), frame);
        }
    }
}

/// As owner: gives a message to everybody who wants it, but not back to where it came from.
fn spread(book: &Book, frame: &Arc<Frame>, without: Option<NodeId>, cx: &mut Context) {
    let Some(room) = book.rooms.get(&frame.room) else { return };
    let shards = room.shards;
    let nodes: Nodes = room.nodes.iter().copied().filter(|node| Some(*node) != without).collect();
    cx.toss_to(&nodes, frame);
    cx.outputs.deliver(shards, frame);
}

/// A lessee wants its lease longer.
pub(crate) fn renew_lease(book: Option<&mut Book>, from: NodeId, room: &RoomKey, now: Instant, cx: &mut Context) {
    if !book.is_some_and(|book| grant(book, from, room, ALL, now, cx)) {
        say_lease(from, room, ALL, &[], cx);
    }
}

/// As owner: tells an origin who wants the room, and that it will hear of changes; `false` if nobody does.
fn grant(book: &mut Book, to: NodeId, room: &RoomKey, upto: u64, now: Instant, cx: &mut Context) -> bool {
    let Some(wanted) = book.grant_lease(room, to, now + KEEP, cx.config.node) else { return false };
    say_lease(to, room, upto, &wanted, cx);
    true
}

/// Says who wants a room; nobody = there is no lease.
fn say_lease(to: NodeId, room: &RoomKey, upto: u64, wanted: &[NodeId], cx: &mut Context) {
    let others = wanted.iter().filter(|node| **node != to);
    let nodes: Vec<u8> = others.flat_map(|node| node.0.to_be_bytes()).collect();
    let nodes = (!wanted.is_empty()).then_some(nodes.as_slice());
    cx.send(to, room.slot(), Control::Lease { room: room.as_bytes(), upto, nodes }.encode());
}

/// Tells lessees what has changed in this turn.
pub(crate) fn say_leases(book: &mut Book, cx: &mut Context) {
    for (room, wanted, lessees) in book.changed_leases(cx.config.node) {
        for (lessee, _) in lessees {
            say_lease(lessee, &room, UNASKED, &wanted, cx);
        }
    }
}
