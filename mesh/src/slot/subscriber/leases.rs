//! The leases that let this node send volatile messages directly to a room's subscribers (see `pubsub::volatile`).

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{NodeId, room::RoomKey, slot::log::Nodes, wire::message::Frame};

/// How long a publishing node may use a room's subscriber list (a lease) without renewing it.
const LEASE: Duration = Duration::from_secs(10);
/// The age at which an origin renews a lease that it is still using.
const RENEW: Duration = Duration::from_secs(5);
/// The interval between renewal requests that get no reply.
const RENEW_AGAIN: Duration = Duration::from_secs(1);
/// The most leases that one origin holds per slot. Messages to further rooms go through the owner.
const LEASES_MAX: usize = 256;
/// The `upto` field of a `Control::Lease` that the owner sends on its own, to change the subscriber list without
/// extending the lease.
pub(crate) const UNSOLICITED: u64 = 0;

/// On the origin: the nodes that subscribe to a room, and for how long that list may be used.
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
    /// The sequence number of the last volatile message that was routed through the owner.
    last_via_owner: u64,
}

/// The route of one volatile message.
pub(crate) enum Route {
    /// Directly to these nodes. The flag is set if the lease must be renewed.
    Direct(Nodes, bool),
    /// Through the owner.
    Owner,
}

impl Lease {
    fn new(nodes: Nodes, now: Instant) -> Lease {
        Lease { nodes, until: now + LEASE, renew_at: now + RENEW }
    }
}

impl Leases {
    /// Chooses the route of a local volatile message.
    pub(crate) fn route(&mut self, frame: &Frame, now: Instant) -> Route {
        match self.rooms.get_mut(&frame.room) {
            Some(lease) if now < lease.until => {
                let renew = lease.renew_at <= now;
                if renew {
                    lease.renew_at = now + RENEW_AGAIN;
                }
                Route::Direct(lease.nodes.clone(), renew)
            }
            Some(_) | None => {
                self.rooms.remove(&frame.room);
                self.last_via_owner = frame.origin.oseq;
                Route::Owner
            }
        }
    }

    /// Handles a lease from the owner. `nodes` lists the subscribers as big-endian node ids, and `None` revokes the
    /// lease.
    pub(crate) fn update(&mut self, room: &RoomKey, upto: u64, nodes: Option<&[u8]>, now: Instant) {
        let Some(nodes) = nodes else {
            self.rooms.remove(room);
            return;
        };
        let nodes: Nodes = nodes.as_chunks().0.iter().map(|pair| NodeId(u16::from_be_bytes(*pair))).collect();
        let full = self.rooms.len() >= LEASES_MAX;
        match self.rooms.get_mut(room) {
            Some(lease) if upto == UNSOLICITED => lease.nodes = nodes,
            Some(lease) => *lease = Lease::new(nodes, now),
            None if upto >= self.last_via_owner && !full => {
                self.rooms.insert(room.clone(), Lease::new(nodes, now));
            }
            // Do not start the lease: the lease limit is reached, or a later message is still in flight to the owner,
            // whose reply will carry another lease.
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
