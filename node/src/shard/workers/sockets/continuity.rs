//! Closes the connections whose clients may have missed events. A stock client has no other sign of that.
//!
//! Invariant: each such close is counted, logged, and reported to the worker with its cause.

use std::time::Instant;

use mesh::slot::Position;
use protocol::engine::session::CloseReason;

use super::{closing, tracker::Tracker};
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{CauseClass, WorkerGap},
    runtime::clock,
    shard::{room::RoomId, socket_ref::SocketRef, workers::host::Host},
    trace::Cause,
    worker::{external::Addressees, losses::RoomRecord, rooms::unescape},
};

/// Handles a gap in the stored messages of a room. Those of workers have arrived on their links all the same.
pub(crate) fn handle_room_gap(gateway: &mut impl Host, id: RoomId, position: Position, now: Instant) {
    Tracker::new(gateway, now).note_gap(id, position);
    let Some(room) = gateway.rooms().get(id) else { return };
    let (slot, members): (u16, Vec<ConnKey>) = (room.key.slot(), room.members().copied().collect());
    close_if_external(gateway, slot, members, now);
}

/// Closes connections that may have missed stored messages of a slot, if those can have been external events.
pub(super) fn close_if_external(gateway: &mut impl Host, slot: u16, members: Vec<ConnKey>, now: Instant) {
    let external = gateway.env().context.workers.external();
    if external.has_slot(slot) {
        members.into_iter().for_each(|key| close(gateway, key, WorkerGap::Room, now));
    } else {
        external.exchange_wanted().notify_one();
        gateway.workers_mut().doubts.insert(slot, members, now);
    }
}

/// Must be called before a stored message of this slot is delivered. If that is the slot's first external event, the
/// members of an earlier gap must not receive it: they could recover in the previous epoch, and get it again.
pub(crate) fn handle_message(gateway: &mut impl Host, slot: u16) {
    if !gateway.workers().doubts.is_empty() && gateway.env().context.workers.external().has_slot(slot) {
        let now = clock::now();
        gateway.workers_mut().doubts.take(slot, now).for_each(|key| close(gateway, key, WorkerGap::Room, now));
    }
}

/// Closes the members of earlier gaps whose rooms have turned out to have external events.
pub(crate) fn handle_tick(gateway: &mut impl Host, now: Instant) {
    let context = gateway.env().context.clone();
    for key in gateway.workers_mut().doubts.poll(|slot| context.workers.external().has_slot(slot), now) {
        close(gateway, key, WorkerGap::Room, now);
    }
}

/// Handles events for socket ids that may be lost. A socket with a session receives a stored copy of them.
pub(crate) fn handle_undelivered(gateway: &mut impl Host, sockets: &Addressees, now: Instant) {
    let concerned = gateway.clients().iter().filter(|(_, connection)| {
        connection.sockets.iter().any(|socket| socket.recovery.is_none() && sockets.contains(&socket.id))
    });
    for key in concerned.map(|(key, _)| key).collect::<Vec<_>>() {
        close(gateway, key, WorkerGap::NodeLink, now);
    }
}

/// Closes the members of the rooms in which this node has missed a worker's operations, or all if those are unknown.
pub(crate) fn handle_link_gap(gateway: &mut impl Host, worker: &str, rooms: Option<&RoomRecord>, now: Instant) {
    let is_member = |socket: &SocketRef, rooms: &RoomRecord| {
        let names = gateway.members().room_names(socket).into_iter().map(unescape).chain([&*socket.socket]);
        names.map(Some).chain([None]).any(|room| rooms.contains(&socket.namespace, room))
    };
    let is_concerned = |key: &ConnKey| {
        rooms.is_none_or(|rooms| gateway.clients().sockets_of(*key).iter().any(|socket| is_member(socket, rooms)))
    };
    let concerned: Vec<ConnKey> = gateway.workers().connections.keys().filter(is_concerned).collect();
    for key in concerned {
        warn_limited!(worker, "closing the connections that missed broadcasts while a worker had no link");
        close(gateway, key, WorkerGap::Link, now);
    }
    // No later recovery of the other sessions may depend on the missing operations.
    Tracker::new(gateway, now).renew_all();
}

/// Closes a worker's connection, so that its client recovers or begins a new session.
pub(crate) fn close(gateway: &mut impl Host, key: ConnKey, cause: WorkerGap, now: Instant) {
    let Some(is_open) = gateway.workers().connections.get(key).map(|owned| owned.ending.is_none()) else { return };
    if is_open {
        gateway.env().context.metrics.worker_gap_closes.of(cause).inc();
        warn_limited!(cause = cause.description(), "closing a connection whose client may have missed events");
        gateway.workers().connections.notify_cause(key, cause.description());
        gateway.clients_mut().explain(key, Cause::new(CauseClass::Continuity, "missed_events", cause.description()));
    }
    match cause {
        // Another node's journal may have the events. A socket that stayed would record a position beyond them.
        WorkerGap::Link => closing::close(gateway, key, CloseReason::Rebalanced, now),
        WorkerGap::Room | WorkerGap::NodeLink if is_open => {
            closing::close_gracefully(gateway, key, CloseReason::Rebalanced, now);
        }
        WorkerGap::Room | WorkerGap::NodeLink => {}
    }
}
