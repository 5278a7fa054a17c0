//! Sends a recovered socket the messages that it has missed, each once and in its room's order.

use serde_json::json;

use crate::{
    formats::envelope,
    shard::{
        delivery::{epochs, members::Members},
        gateway::unicast::Unicast,
        recovery::{self, Backlog},
        room::{QueuedMessage, RoomId},
        socket_ref::SocketRef,
    },
};

/// Sends the messages, then a notice for each room that the client may no longer join.
pub(super) fn replay(unicast: &mut Unicast<'_>, socket_ref: &SocketRef, Backlog { messages, removed }: Backlog) {
    for (id, message) in messages {
        send_once(unicast, socket_ref, id, &message);
    }
    for (room, why) in removed {
        let body = json!({"room": room, "code": why.code.as_str()});
        let notice = envelope::notice(&socket_ref.namespace, &unicast.env.context.names.notice("removed"), &body);
        unicast.send_payload(socket_ref, &notice);
    }
}

/// Sends an event unless the client already has it, and advances the client's position.
fn send_once(unicast: &mut Unicast<'_>, socket_ref: &SocketRef, id: RoomId, message: &QueuedMessage) {
    let Some(room) = unicast.rooms.get(id).map(|room| &room.key) else { return };
    let is_excluded = Members::new(unicast.clients, unicast.rooms).is_excluded(socket_ref, &message.except);
    let Some(session) = unicast.clients.recovery_mut(socket_ref) else { return };
    let positions = session.room_mut(id).is_some_and(|entered| entered.options.positions);
    let at = message.at.map(|at| (recovery::room_hash(room, at.lineage), at.n));
    if at.is_some_and(|(place, n)| session.positions.at(place).is_some_and(|had| had >= n)) {
        return;
    }
    if positions && message.has_position() && !is_excluded {
        // The notice carries the recovery token from before the event, because the event itself may not arrive.
        unicast.send_payload(socket_ref, &epochs::position_notice(unicast.env, room, message.at));
    }
    if let (Some((place, n)), Some(session)) = (at, unicast.clients.recovery_mut(socket_ref)) {
        session.positions.advance(place, n);
    }
    if !is_excluded {
        unicast.send_payload(socket_ref, &message.payload);
    }
}
