//! Handles a worker's `IDENTIFY`.
//!
//! Invariant: an identified socket is in the room of its user, and in that of no other user.

use std::time::Instant;

use mesh::room::RoomKey;

use super::{membership::Membership, tracker::Tracker};
use crate::{
    auth::identity::Identity,
    runtime::clock,
    shard::{socket_ref::SocketRef, workers::host::Host},
    worker::user::{self, User},
};

/// Names the user of a socket, or clears the name.
pub(crate) fn identify(gateway: &mut impl Host, socket: &SocketRef, user: Option<User>, now: Instant) {
    let own = user.as_ref().map(|user| user::room_of(&user.name));
    // A recovered socket has the rooms of its session, but no identity yet.
    let names = gateway.members().room_names(socket).into_iter();
    let others = names.filter(|name| user::is_room(name) && Some(*name) != own.as_deref());
    for room in others.map(|name| RoomKey::new(&socket.namespace, name)).collect::<Vec<_>>() {
        Membership::new(gateway, now).leave(socket, &room);
    }
    if let Some(room) = own.filter(|room| !gateway.members().is_in(socket, room)) {
        Membership::new(gateway, now).join(socket, &RoomKey::new(&socket.namespace, &room));
    }
    let identity =
        user.map(|User { name, info }| Identity { info, named_us: clock::wall_us(), ..Identity::user(name) });
    // A worker repeats the identity after a move, which must not make its info the user's newest.
    if gateway.clients().identity(socket).map(shown) != identity.as_ref().map(shown) {
        gateway.replace_identity(socket, identity, now);
        gateway.tracer().identified(socket);
    }
    Tracker::new(gateway, now).mark_changed(socket);
}

fn shown(identity: &Identity) -> (Option<&str>, Option<&str>) {
    (identity.name(), identity.public_info().map(serde_json::value::RawValue::get))
}
