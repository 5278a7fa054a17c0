//! Delivers the stored messages that have arrived from a history room's owner, when their order allows it.

use std::{sync::Arc, time::Instant};

use mesh::room::RoomKey;

use super::{
    delivery::{Message, unordered_source},
    host::Host,
    ordering::sequencer::Release,
    sockets::{late_removals, replayer::Replayer, tracker::Tracker},
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::WorkerWait,
    shard::{
        recovery::{missed::publisher_of, room_hash},
        socket_ref::SocketRef,
    },
};

/// Delivers a room's oldest stored messages. Stops at the first that must wait for its copy on the sending worker's
/// link (its marker), which keeps that worker's order.
pub(super) fn release_frames(gateway: &mut impl Host, room: &RoomKey, now: Instant) {
    while !late_removals::holds_message(gateway, room, now)
        && let Some(Release { mut frame, only, timed_out }) =
            gateway.workers_mut().order.sequencer_mut().release(room, now)
    {
        if timed_out {
            gateway.env().context.metrics.worker_order_skipped.of(WorkerWait::Marker).inc();
            warn_limited!("delivering a message of a history room before its worker's link has brought the marker");
        }
        let Some(mut keys) = only else {
            let stored = (frame.n > 0).then(|| (room_hash(room, frame.lineage), frame.n));
            for at in publisher_of(&frame).into_iter().chain(stored) {
                Arc::make_mut(&mut frame).except.extend(gateway.selector().recovered_past(room, at));
            }
            gateway.workers_mut().newcomers.withhold(&mut frame);
            Replayer::new(gateway, room, now).withhold_frame(&mut frame);
            gateway.fanout().append_frame(&frame, unordered_source(&frame));
            continue;
        };
        gateway.fanout().notify_listeners(&frame);
        let Some(id) = gateway.rooms().find(room) else { continue };
        let members = gateway.members();
        let is_selected = |it: SocketRef| members.is_in(&it, room.room()) && !members.is_excluded(&it, &frame.except);
        keys.retain(|key| gateway.clients().socket_in(*key, room.namespace()).is_some_and(is_selected));
        keys.retain(|key| !gateway.workers_mut().waits.note_late(*key, &frame, now));
        gateway.delivery().multicast(keys.iter().copied(), room.namespace(), Message::of_frame(&frame));
        for key in keys {
            if let Some(socket) = gateway.clients().socket_in(key, room.namespace()) {
                Tracker::new(gateway, now).note_history(&socket, id, 1, false);
            }
        }
    }
}
