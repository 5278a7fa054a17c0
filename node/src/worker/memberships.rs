//! Counts the sockets in each of the application's rooms. A deploy compares the counts from before and after, to detect
//! rooms that clients have not rejoined.
//!
//! Invariant: the node's internal rooms are not counted, so turning `recover` on or off changes no count.

use std::collections::HashMap;

use mesh::room::RoomKey;

use super::link::LinkId;

/// The number of sockets in one room or namespace, and whether they belong to several workers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Occupancy {
    members: u64,
    /// The worker of any one member, kept to detect a member on a different worker.
    link: Option<LinkId>,
    is_spread: bool,
}

impl Occupancy {
    pub(crate) fn members(self) -> u64 {
        self.members
    }

    /// Whether the members belong to more than one worker.
    pub(crate) fn is_spread(self) -> bool {
        self.is_spread
    }

    fn add(&mut self, other: Occupancy) {
        self.members += other.members;
        self.is_spread |= other.is_spread || self.link.zip(other.link).is_some_and(|(own, other)| own != other);
        self.link = self.link.or(other.link);
    }
}

/// A snapshot of how many sockets a shard or a node has, and which rooms they are in.
#[derive(Debug, Default)]
pub(crate) struct Memberships {
    sockets: u64,
    total: u64,
    /// The sum over all sockets of the squared number of rooms that the socket is in. Used to compute the variance.
    squares: u64,
    /// The member count of each room and namespace. A socket is not counted in a room whose name contains its own id.
    rooms: HashMap<RoomKey, Occupancy>,
}

impl Memberships {
    /// Counts a socket and its memberships. `rooms` must include the room with the empty name, which stands for the
    /// namespace.
    pub(crate) fn add_socket<'a>(&mut self, id: &str, link: Option<LinkId>, rooms: impl Iterator<Item = &'a RoomKey>) {
        let mut count = 0;
        for key in rooms.filter(|key| key.room() != id && !super::rooms::is_hidden(key.room())) {
            count += u64::from(!key.room().is_empty());
            if !key.room().contains(id) {
                self.rooms.entry(key.clone()).or_default().add(Occupancy { members: 1, link, is_spread: false });
            }
        }
        self.sockets += 1;
        self.total += count;
        self.squares += count * count;
    }

    pub(crate) fn merge(&mut self, other: Memberships) {
        self.sockets += other.sockets;
        self.total += other.total;
        self.squares += other.squares;
        other.rooms.into_iter().for_each(|(key, occupancy)| self.rooms.entry(key).or_default().add(occupancy));
    }

    pub(crate) fn sockets(&self) -> u64 {
        self.sockets
    }

    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The variance of the sockets' numbers of rooms.
    pub(crate) fn variance(&self) -> f64 {
        let mean = |sum: u64| sum as f64 / self.sockets.max(1) as f64;
        (mean(self.squares) - mean(self.total).powi(2)).max(0.0)
    }

    pub(crate) fn members(&self, room: &RoomKey) -> u64 {
        self.rooms.get(room).map_or(0, |occupancy| occupancy.members)
    }

    pub(crate) fn rooms(&self) -> impl Iterator<Item = (&RoomKey, Occupancy)> {
        self.rooms.iter().filter(|(key, _)| !key.room().is_empty()).map(|(key, occupancy)| (key, *occupancy))
    }

    pub(crate) fn namespaces(&self) -> impl Iterator<Item = Occupancy> {
        self.rooms.iter().filter(|(key, _)| key.room().is_empty()).map(|(_, occupancy)| *occupancy)
    }
}

#[cfg(test)]
impl Memberships {
    /// Builds a snapshot for tests. Each item is one socket: the number of its worker, and its room names separated by
    /// spaces.
    pub(crate) fn of<'a>(sockets: impl IntoIterator<Item = (u64, &'a str)>) -> Memberships {
        let mut all = Memberships::default();
        for (link, names) in sockets {
            let rooms = Vec::from_iter(names.split_whitespace().chain([""]).map(|name| RoomKey::new("/", name)));
            let mut part = Memberships::default();
            part.add_socket("ID", Some(LinkId(link)), rooms.iter());
            all.merge(part);
        }
        all
    }
}
