//! Counts the memberships of the workers' sockets on this shard.

use super::host::Host;
use crate::worker::memberships::Memberships;

pub(super) fn count(gateway: &impl Host) -> Memberships {
    let (rooms, connections, mut all) = (gateway.rooms(), &gateway.workers().connections, Memberships::default());
    for key in connections.keys() {
        let link = connections.get(key).map(|owned| owned.link.id());
        for socket in gateway.clients().get(key).into_iter().flat_map(|connection| &connection.sockets) {
            all.add_socket(&socket.id, link, socket.rooms.iter().filter_map(|id| Some(&rooms.get(*id)?.key)));
        }
    }
    all
}
