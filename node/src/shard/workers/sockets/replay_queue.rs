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
        delivery::{Message, selection::audience},
        host::Host,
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
    let (mut recipients, mut waiting) = (None, Vec::new());
    for room in audience(target) {
        let mut keys = Vec::from_iter(gateway.workers().waits.held_back(&room));
        keys.retain(|key| {
            recipients.get_or_insert_with(|| gateway.selector().select(target, sender)).contains(key)
                && !skip.contains(key)
        });
        waiting.extend((!keys.is_empty()).then_some((room, keys)));
    }
    let is_queued = queue(gateway, &waiting, message, now);
    repeat_retained(gateway, (target, sender), message, skip, now);
    if is_queued {
        skip.extend(waiting.into_iter().flat_map(|(_, keys)| keys));
    }
}

/// Queues a copy of a broadcast whose name is in `replay.retain` for each recipient from which another room withholds
/// an older event of that name. The client would otherwise end with that older event.
fn repeat_retained(
    gateway: &mut impl Host,
    (target, sender): (&Target, LinkId),
    message: Message<'_>,
    skip: &[ConnKey],
    now: Instant,
) {
    let Some(name) = retained::index_of(&gateway.env().settings.config.replay, message.frames) else { return };
    let (waits, own_rooms, mut waiting) = (&gateway.workers().waits, audience(target), Vec::new());
    for key in gateway.selector().select(target, sender).iter().copied() {
        let rooms = || waits.withholding(key, name).filter(|room| room.namespace() == &*target.namespace);
        if rooms().any(|room| !own_rooms.contains(room)) && !skip.contains(&key) {
            waiting.extend(rooms().map(|room| (room.clone(), vec![key])));
        }
    }
    queue(gateway, &waiting, Message::of(message.frames), now);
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
    queue(gateway, &waiting, Message::of(packet.frames()), now)
}

/// Queues a broadcast behind the pending replays of the connections in `waiting`, and returns whether it did. If there
/// is no memory for the broadcast, cancels those replays instead.
fn queue(gateway: &mut impl Host, waiting: &[(RoomKey, Vec<ConnKey>)], message: Message<'_>, now: Instant) -> bool {
    let is_queued = !waiting.is_empty() && !gateway.workers().waits.is_full();
    if is_queued {
        let name = retained::index_of(&gateway.env().settings.config.replay, message.frames);
        gateway.workers_mut().waits.hold_back(waiting, message, name, now);
    } else {
        waiting.iter().for_each(|(room, keys)| Replayer::new(gateway, room, now).overflow(keys));
    }
    is_queued
}
