//! A worker's command as the scheduler sees it: what it touches, and when it is ready.

use std::{
    sync::{Arc, Weak},
    time::Instant,
};

use bytestring::ByteString;
use mesh::room::RoomKey;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    join_waits::JoinWaits,
    scheduler::{Footprint, World},
    sequencer::Sequencer,
    storage,
};
use crate::{
    formats::conn_key::ConnKey,
    shard::{
        audience::EVERYONE,
        connection::clients::Clients,
        env::Env,
        room::Rooms,
        workers::{
            clients::{connections::Connections, sessions::Sessions},
            delivery::selection::{self, Selector, room_key, room_keys},
        },
    },
    worker::{
        batch::{JointReply, Lease, Share, Shared},
        command::{Action, Admit, BulkAction, Publish, Target},
        link::LinkId,
        room_types::parse_name,
    },
};

/// A worker's request to a shard, such as a join or a broadcast. Those for one room or socket keep their order.
pub(crate) struct Operation {
    pub(crate) step: Step,
    pub(crate) _lease: Option<Lease>,
}

impl Operation {
    pub(super) fn is_bulk(&self) -> bool {
        matches!(self.step, Step::Shared(Shared::Bulk(_)))
    }
}

pub(crate) enum Step {
    /// The share is present for a join with history, which holds it until the join is complete.
    Connection(ConnKey, Action, Option<Share>),
    /// Follows a join with history, and keeps later operations behind it until the join has dropped its share.
    AwaitJoin {
        key: ConnKey,
        room: RoomKey,
        join: Weak<OwnedSemaphorePermit>,
    },
    /// Precedes a packet with a new routing key, and keeps it back until the task that takes the key has dropped `taking`.
    AwaitKeys {
        held: Held,
        taking: Weak<()>,
    },
    /// Dropping it sends the reply.
    Sync {
        key: ConnKey,
        reply: Arc<JointReply>,
    },
    Shared(Shared),
}

/// The clients whose output waits for a routing key.
#[derive(Clone, Debug)]
pub(crate) enum Held {
    Connection(ConnKey),
    Recipients(Box<Target>),
}

/// The clients that an operation can reach: the members of rooms, and those that are recovering.
#[derive(Clone, Copy)]
pub(crate) struct Recipients<'a> {
    env: &'a Env,
    selector: Selector<'a>,
    sessions: &'a Sessions,
    waits: &'a JoinWaits,
}

impl<'a> Recipients<'a> {
    pub(crate) fn new(
        env: &'a Env,
        clients: &'a Clients,
        rooms: &'a Rooms,
        connections: &'a Connections,
        sessions: &'a Sessions,
        waits: &'a JoinWaits,
    ) -> Recipients<'a> {
        Recipients { env, selector: Selector { clients, rooms, connections }, sessions, waits }
    }

    fn of(self, room: &RoomKey) -> impl Iterator<Item = ConnKey> + use<'a> {
        self.selector.members(room).chain(self.sessions.attempts.watchers(room))
    }

    /// Whether a marker's frame can reach this shard: the message is stored, and the room has recipients here.
    pub(crate) fn awaits_frame(self, room: &RoomKey, publish: &Publish) -> bool {
        self.of(room).next().is_some() && storage::is_stored(self.env, publish)
    }
}

/// The state of a shard against which the operations of one link are examined.
pub(crate) struct Snapshot<'a> {
    pub(crate) recipients: Recipients<'a>,
    pub(crate) sequencer: &'a Sequencer,
    pub(crate) link: LinkId,
    /// A bulk operation of the link waits. Links pause until that is applied, and may have the replies about a routing
    /// key behind that point, so no output can wait for a key meanwhile.
    pub(crate) has_bulk: bool,
    pub(crate) now: Instant,
}

impl Snapshot<'_> {
    fn is_marker_ready(&self, publish: &Publish) -> bool {
        let room = publish.room_key();
        (self.sequencer.is_due(self.link, publish.number, &room) && !self.recipients.waits.is_probing(&room, self.now))
            || !self.recipients.awaits_frame(&room, publish)
            || self.sequencer.is_overdue(self.link, publish.number, self.now)
    }
}

impl World<Operation> for Snapshot<'_> {
    fn footprint(&self, operation: &Operation) -> Footprint {
        match &operation.step {
            Step::Connection(key, action, _) => {
                let changes = changed_rooms(*key, action, self.recipients.selector.connections);
                Footprint { connection: Some(*key), changes, ..Footprint::default() }
            }
            Step::Sync { key, .. } | Step::AwaitKeys { held: Held::Connection(key), .. } => {
                Footprint { connection: Some(*key), ..Footprint::default() }
            }
            Step::AwaitKeys { held: Held::Recipients(target), .. } => of_target(target),
            Step::AwaitJoin { key, room, .. } => {
                Footprint { connection: Some(*key), changes: vec![room.clone()], ..Footprint::default() }
            }
            Step::Shared(Shared::Broadcast(broadcast) | Shared::BroadcastAck { broadcast, .. }) => {
                of_target(&broadcast.target)
            }
            Step::Shared(Shared::Marker(publish)) => of_target(&publish.broadcast.target),
            Step::Shared(Shared::Bulk(bulk)) => match &bulk.action {
                BulkAction::Membership(change) => {
                    Footprint { changes: room_keys(&bulk.target.namespace, change.rooms()), ..of_target(&bulk.target) }
                }
                BulkAction::Disconnect { .. } => of_target(&bulk.target),
            },
            Step::Shared(Shared::Sync(_) | Shared::Stop(_)) => Footprint { barrier: true, ..Footprint::default() },
        }
    }

    fn is_ready(&self, operation: &Operation) -> bool {
        match &operation.step {
            Step::Connection(key, Action::Write { .. }, _) | Step::Sync { key, .. }
                if self.recipients.sessions.announcements.holds(*key) =>
            {
                false
            }
            Step::Connection(key, Action::Write { .. } | Action::Emit { .. }, _) => {
                !self.recipients.waits.holds_output(*key, self.now)
            }
            Step::AwaitJoin { join, .. } => join.strong_count() == 0,
            Step::AwaitKeys { taking, .. } => taking.strong_count() == 0 || self.has_bulk,
            Step::Shared(Shared::Marker(publish)) => self.is_marker_ready(publish),
            Step::Connection(..) | Step::Sync { .. } | Step::Shared(_) => true,
        }
    }

    fn any_member(&self, room: &RoomKey, test: &mut dyn FnMut(ConnKey) -> bool) -> bool {
        self.recipients.of(room).any(test)
    }
}

fn of_target(target: &Target) -> Footprint {
    let reads = room_keys(&target.namespace, &target.except);
    Footprint { audience: selection::audience(target), reads, ..Footprint::default() }
}

fn typed_keys(namespace: &str, names: &[ByteString]) -> impl Iterator<Item = RoomKey> {
    names.iter().map(|name| room_key(namespace, parse_name(name).0))
}

/// The rooms that an action adds its socket to or removes it from. A disconnect names none: it conflicts with every
/// operation that could select the socket through the connection.
fn changed_rooms(key: ConnKey, action: &Action, connections: &Connections) -> Vec<RoomKey> {
    match action {
        Action::Admit(Admit { namespace, rooms, .. }) => {
            let reserved = connections.get(key).into_iter().flat_map(|owned| &owned.reserved);
            let implicit = reserved.map(|socket| &*socket.socket).chain([EVERYONE]);
            implicit.map(|name| RoomKey::new(namespace, name)).chain(typed_keys(namespace, rooms)).collect()
        }
        Action::Membership { namespace, change, .. } => typed_keys(namespace, change.rooms()).collect(),
        Action::JoinHistory { namespace, room, .. } => vec![room_key(namespace, room)],
        // With `SEEN`, the worker confirms that it has applied a join or leave of these rooms. That changes which
        // sockets its later bulk operations on those rooms select.
        Action::Seen => connections.unseen().oldest(key).to_vec(),
        Action::Write { .. }
        | Action::AwaitReplay { .. }
        | Action::Settled
        | Action::Close
        | Action::Drain
        | Action::Save { .. }
        | Action::Departed
        | Action::Released { .. }
        | Action::Resumed { .. }
        | Action::Parked { .. }
        | Action::Identify { .. }
        | Action::Verified { .. }
        | Action::Decline { .. }
        | Action::Emit { .. } => Vec::new(),
    }
}
