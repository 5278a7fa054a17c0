//! Repairs the damaged records of this node's store with copies from other nodes.
//!
//! A read or a scan that meets damage waits for one repair of its slot, and then runs again. Damage that the store found
//! by itself is repaired in the background.
//!
//! Invariant: a repair changes no role, epoch or marker. Two nodes can therefore repair each other's copy of one slot.

mod survey;
mod transfer;

use std::{collections::BTreeMap, time::Duration};

use mesh::{Responder, wire::message::Frame};
use persistence::{Damage, Record, Store};
use tokio::time::timeout;

use super::NodeState;
use crate::runtime::clock;
pub(crate) use survey::damaged_rooms;
pub(crate) use transfer::KIND;

/// The pause between two background repairs of all damaged slots.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs repairs for the lifetime of the node.
pub(crate) async fn run(node: &NodeState) {
    let Some(mesh) = &node.mesh else { return std::future::pending().await };
    let (mut background, mut due) = (BTreeMap::new(), clock::now() + INTERVAL);
    loop {
        for (slot, waiters) in node.repairs.take() {
            let is_whole = transfer::repair_slot(node, mesh, slot).await;
            waiters.into_iter().for_each(|waiter| waiter(is_whole));
        }
        if let Some((slot, _)) = background.pop_first() {
            transfer::repair_slot(node, mesh, slot).await;
            due = clock::now() + INTERVAL;
            tokio::task::yield_now().await;
        } else if clock::now() >= due {
            (background, due) = (node.store.damaged_slots(), clock::now() + INTERVAL);
        } else {
            // The next round finds out whether a request or the deadline ended the wait.
            let _ = timeout(due.saturating_duration_since(clock::now()), node.repairs.added()).await;
        }
    }
}

/// Replies to a peer's request of [`KIND`]: for the list of damaged rooms if it is empty, and otherwise for records.
pub(crate) fn serve(store: &Store, request: &[u8], responder: Responder) {
    if request.is_empty() { survey::serve(store, responder) } else { transfer::serve(store, request, responder) }
}

/// Flags those `records` of one slot that are next to a damaged one, so that a copy of them reports the loss too.
pub(crate) fn note_losses(records: &mut [Record], damaged: &[Damage]) {
    for damage in damaged {
        let from = records.partition_point(|record| Some(record.n) < damage.neighbor);
        let mut at_offset = records[from..].iter_mut().take_while(|record| Some(record.n) == damage.neighbor);
        if let Some(record) = at_offset.find(|record| record.room == damage.room)
            && let Ok(mut frame) = Frame::decode(record.body.clone())
        {
            frame.note_loss();
            record.body = frame.encode();
        }
    }
}
