//! Records the rooms that a page without a recoverable session has had, for the replays after its next connect.
//!
//! Invariant: the peers get a page's rooms only when its socket has ended. An earlier list could become incomplete, and
//! would then repeat a replay.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use mesh::room::RoomKey;

use crate::{
    formats::marked_pid::PidHash,
    shard::{audience::EVERYONE, context::Context, socket_ref::SocketRef, workers::host::Host},
    state::peer_call::json,
    worker::page_rooms::RoomSet,
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "page-rooms";
const TIMEOUT: Duration = Duration::from_millis(750);

/// Records that a socket has received a room's replay, or receives its events without one.
pub(super) fn note_room(gateway: &mut impl Host, socket: &SocketRef, room: &RoomKey, now: Instant) {
    if !gateway.env().settings.policy.has_replay(room.room()) {
        return;
    }
    let owned = gateway.workers_mut().connections.get_mut(socket.key);
    if room.room() != EVERYONE && owned.is_some_and(|owned| owned.reconnects.note_room(socket, room)) {
        record(gateway, socket, now);
    }
}

/// Updates the node's entry of a socket's page, and returns its pid. The entry exists before the socket's end, because
/// the page's next connection can arrive first.
pub(super) fn record(gateway: &mut impl Host, socket: &SocketRef, now: Instant) -> Option<PidHash> {
    let context = gateway.env().context.clone();
    let page = gateway.workers_mut().connections.get_mut(socket.key)?.reconnects.page_mut(socket)?;
    page.record(&mut context.workers.page_rooms(), now)
}

/// Sends the rooms of an ending socket's page to the peers, because the page may connect to any node.
pub(crate) fn note_end(gateway: &mut impl Host, socket: &SocketRef, now: Instant) {
    if !gateway.env().settings.config.replay.is_on() {
        return;
    }
    let pid = record(gateway, socket, now);
    if let Some(owned) = gateway.workers_mut().connections.get_mut(socket.key) {
        owned.reconnects.forget_page(socket);
    }
    let context = &gateway.env().context;
    if context.mesh.is_some() && pid.is_some_and(|pid| context.workers.page_rooms().queue(pid)) {
        context.workers.spawn(share(context.clone()));
    }
}

async fn share(context: Arc<Context>) {
    let next_batch = || context.workers.page_rooms().next_batch();
    while let Some(batch) = next_batch() {
        let call = context.peer_call(KIND, &json(&batch), TIMEOUT);
        // A peer that misses the request sends these pages no replay, and counts that.
        join_all(context.live_peers().into_iter().map(|peer| call.send(peer))).await;
    }
}

/// Handles a peer's request. Returns `None` to refuse it.
pub(crate) fn reply(context: &Context, body: &[u8]) -> Option<Vec<u8>> {
    let batch: Vec<(PidHash, RoomSet)> = serde_json::from_slice(body).ok()?;
    let mut pages = context.workers.page_rooms();
    for (pid, rooms) in batch {
        pages.insert(pid, rooms);
    }
    Some(Vec::new())
}
