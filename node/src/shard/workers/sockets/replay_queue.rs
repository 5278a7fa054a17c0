//! Queues the broadcasts that are not stored behind the live events that wait for a socket's replay.
//!
//! Invariant: a broadcast to a room does not overtake that room's withheld events, unless it expects acks.

use std::time::Instant;

use bytestring::ByteString;
use mesh::room::RoomKey;

use super::replayer::Replayer;
use crate::{
    formats::conn_key::ConnKey,
    shard::workers::{
        delivery::{
            Message,
            selection::{Keys, audience},
        },
        host::Host,
        ordering::join_waits::JoinWaits,
    },
    worker::{command::Target, link::LinkId, packet::Packet, retained, rooms::room_or_namespace},
};

/// Keeps a broadcast that is not stored from overtaking the live events that are withheld until a socket's replay.
/// Queues it behind those events, and adds the sockets' connections to `skip`.
///
/// A socket that awaits the replays of several target rooms receives the broadcast after the last of them.
pub(crate) fn hold_back(
    gateway: &mut impl Host,
    (target, sender): (&Target, LinkId),
    message: Message<'_>,
    skip: &mut Vec<ConnKey>,
    now: Instant,
) {
    if gateway.workers().waits.is_empty() {
        return;
    }
    let name = retained::index_of(&gateway.env().settings.config.replay, message.frames);
    let (mut recipients, mut waiting) = (None, Vec::new());
    for room in audience(target) {
        let mut keys = Vec::from_iter(gateway.workers().waits.held_back(&room));
        keys.retain(|key| {
            recipients.get_or_insert_with(|| gateway.selector().select(target, sender)).contains(key)
                && !skip.contains(key)
        });
        waiting.extend((!keys.is_empty()).then_some((room, keys)));
    }
    let is_queued = queue(gateway, &waiting, message, name, now);
    if let Some(index) = name {
        let recipients = recipients.unwrap_or_else(|| gateway.selector().select(target, sender));
        // Repeat this event after an older one of its name, because the client would otherwise end with the older.
        let repeats = withheld_elsewhere(&gateway.workers().waits, target, index, &recipients, skip);
        queue(gateway, &repeats, Message::of(message.frames), name, now);
    }
    if is_queued {
        skip.extend(waiting.into_iter().flat_map(|(_, keys)| keys));
    }
}

/// Finds the recipients from which a room outside `target` withholds an event that has the index `name` in
/// `replay.retain`. Lists each of them under every room that withholds such an event from it.
fn withheld_elsewhere(
    waits: &JoinWaits,
    target: &Target,
    name: usize,
    recipients: &Keys,
    skip: &[ConnKey],
) -> Vec<(RoomKey, Vec<ConnKey>)> {
    let (own_rooms, mut waiting) = (audience(target), Vec::new());
    for &key in recipients {
        let rooms = || waits.withholding(key, name).filter(|room| room.namespace() == &*target.namespace);
        if rooms().any(|room| !own_rooms.contains(room)) && !skip.contains(&key) {
            waiting.extend(rooms().map(|room| (room.clone(), vec![key])));
        }
    }
    waiting
}

/// Queues one connection's copy of a broadcast to the rooms `names`, if earlier events of those rooms are being
/// withheld from it until a replay. Returns whether it was queued.
pub(crate) fn hold_back_for(
    gateway: &mut impl Host,
    key: ConnKey,
    names: &[ByteString],
    packet: &Packet,
    now: Instant,
) -> bool {
    let waits = &gateway.workers().waits;
    let rooms =
        names.iter().map(|name| room_or_namespace(packet.namespace(), Some(&**name).filter(|it| !it.is_empty())));
    let rooms = rooms.filter(|room| waits.joined(room, key).is_some_and(|(_, wait)| !wait.withheld().is_empty()));
    let waiting = Vec::from_iter(rooms.map(|room| (room, vec![key])));
    if waiting.is_empty() {
        return false;
    }
    let name = retained::index_of(&gateway.env().settings.config.replay, packet.frames());
    queue(gateway, &waiting, Message::of(packet.frames()), name, now)
}

/// Queues a broadcast behind the pending replays of the connections in `waiting`, and returns whether it did. If there
/// is no memory for the broadcast, cancels those replays instead. `name` is its index in `replay.retain`.
fn queue(
    gateway: &mut impl Host,
    waiting: &[(RoomKey, Vec<ConnKey>)],
    message: Message<'_>,
    name: Option<usize>,
    now: Instant,
) -> bool {
    let is_queued = !waiting.is_empty() && !gateway.workers().waits.is_full();
    if is_queued {
        gateway.workers_mut().waits.hold_back(waiting, message, name, now);
    } else {
        waiting.iter().for_each(|(room, keys)| Replayer::new(gateway, room, now).overflow(keys));
    }
    is_queued
}
