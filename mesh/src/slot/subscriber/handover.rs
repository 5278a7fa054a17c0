//! Converts a slot between its two forms when this node gains or loses ownership.
//!
//! Invariant: the clients of this node stay in their rooms, and receive no frame twice.

use std::sync::Arc;

use super::{Subscriber, room::Subscription};
use crate::{
    room::RoomKey,
    slot::{
        log::{Shards, SlotLog},
        pending::{PendingJoin, PublishQueue},
    },
    wire::message::Frame,
};

/// The pending work that a node still has to finish when it changes from subscriber to owner of a slot.
#[derive(Debug, Default)]
pub(crate) struct Leftovers {
    /// Committed frames that members on these shards have not received yet.
    pub(crate) missed: Vec<(Shards, Arc<Frame>)>,
    /// Rooms whose members have to be notified of a gap.
    pub(crate) lost: Vec<RoomKey>,
    pub(crate) pending: PublishQueue,
    pub(crate) joins: Vec<(RoomKey, PendingJoin)>,
}

impl Subscriber {
    /// Moves this node's members out of the log of a slot that it no longer owns, and drops the other subscribers.
    pub(crate) fn from_owner(slot: u16, slot_log: &mut SlotLog) -> Subscriber {
        let mut subscriber = Subscriber::new(slot, None);
        for (key, room) in slot_log.rooms.iter_mut().filter(|(_, room)| !room.shards.is_empty()) {
            let mut subscription = Subscription::new();
            subscription.shards = std::mem::take(&mut room.shards);
            subscription.epoch = Some(slot_log.term.lineage);
            subscription.last = room.last.max(room.delivered);
            subscriber.rooms.insert(key.clone(), Box::new(subscription));
        }
        slot_log.rooms.values_mut().for_each(|room| room.nodes.clear());
        slot_log.leases.clear();
        slot_log.reveal_jump();
        subscriber
    }

    /// Moves this node's members into the log of a slot that it now owns. `forks` means that a new epoch begins.
    pub(crate) fn into_owner(self, slot_log: &mut SlotLog, forks: bool) -> Leftovers {
        let (mut missed, mut lost, mut joins) = (Vec::new(), Vec::new(), Vec::new());
        let epoch = slot_log.term.lineage;
        for (key, subscription) in self.rooms {
            let room = slot_log.room(&key);
            room.shards = subscription.shards;
            joins.extend(subscription.joins.into_iter().map(|join| (key.clone(), join)));
            let Some(known) = subscription.epoch else { continue };
            // The tail may have frames that the members have received, or that a backfill has put into the room's log.
            let continues = !forks && known == epoch;
            room.delivered = if continues { room.last.max(subscription.last) } else { room.last };
            if continues && (subscription.last >= room.last || room.log.covers(subscription.last)) {
                let frames = room.log.range(subscription.last, u64::MAX);
                missed.extend(frames.cloned().map(|frame| (subscription.shards, frame)));
            } else {
                lost.push(key);
            }
        }
        Leftovers { missed, lost, pending: self.pending, joins }
    }
}
