//! The commands that this shard has received and not finished: bulk joins, and commands that wait at a barrier.
//!
//! A backend may publish a farewell, get the ack, and then disconnect the client. The command and the message travel
//! by different routes, so the command could arrive first. A command that removes sockets from rooms or disconnects
//! them therefore waits at a *barrier* on the sockets' shard. It passes when their rooms have delivered everything that
//! was committed when it arrived, and the node that sent it has nothing else in flight to them.
//!
//! Invariants:
//! - A command's sockets are fixed when it arrives.
//! - A command at a barrier is executed once, after `BARRIER_TIMEOUT` at the latest, so a silent owner cannot block it.
//! - A bulk join is reported when its last join has a reply. Its sockets receive nothing that was acknowledged before.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    Responder,
    room::RoomKey,
    wire::sockets::{Done, ListEntry},
};
use slab::Slab;
use tokio::sync::oneshot;

use crate::shard::{
    commands::{Command, CommandAction, merged},
    connection::clients::Clients,
    delivery::members::Members,
    message::reply,
    room::{RoomId, Rooms},
    socket_ref::SocketRef,
};

pub(super) mod listing;

/// How long a command waits at most for earlier messages to be delivered. It is shorter than a backend's timeout for
/// the command, and longer than the failover of a room's owner.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A command to execute, and the recipient of its result.
#[derive(Debug)]
pub(crate) struct CommandTask {
    pub(crate) command: Command,
    pub(crate) reply_to: ReplyTo,
}

/// The recipient of a command's result.
#[derive(Debug)]
pub(crate) enum ReplyTo {
    /// Another node, which gets this node's part of the result.
    Peer(Responder),
    /// A pending request of this shard. The command is executed on all nodes.
    Request { token: u64, timeout: Duration },
}

/// A command with the sockets that it selected on this shard.
pub(super) struct LocalCommand {
    pub(super) order: Arc<Command>,
    pub(super) sockets: Vec<SocketRef>,
    pub(super) reply: oneshot::Sender<Done>,
}

impl LocalCommand {
    pub(super) fn new(
        command: Arc<Command>,
        reply: oneshot::Sender<Done>,
        clients: &Clients,
        rooms: &Rooms,
    ) -> LocalCommand {
        let selected = Members::new(clients, rooms).select(&command.audience);
        let sockets =
            selected.into_iter().filter_map(|key| clients.socket_in(key, &command.audience.namespace)).collect();
        LocalCommand { order: command, sockets, reply }
    }

    /// The rooms of this shard that the command removes its sockets from, or flushes.
    pub(super) fn affected_rooms(&self, clients: &Clients, rooms: &Rooms) -> BTreeSet<RoomId> {
        let find = |room: &ByteString| rooms.find(&RoomKey::new(&self.order.audience.namespace, room));
        match &self.order.action {
            _ if self.sockets.is_empty() => BTreeSet::new(),
            CommandAction::Leave(names) | CommandAction::Flush(names) => names.iter().filter_map(find).collect(),
            CommandAction::Disconnect(leaving) => {
                let members = Members::new(clients, rooms);
                self.sockets.iter().flat_map(|socket| members.rooms_left_by(socket, *leaving)).collect()
            }
            CommandAction::List { .. } | CommandAction::Join(_) | CommandAction::Rooms { .. } => BTreeSet::new(),
        }
    }

    /// Replies with the number of sockets.
    pub(super) fn finish(self) {
        reply(self.reply, Done { count: self.sockets.len() as u64, ..Done::default() });
    }

    /// Replies with the number of sockets and a page of at most `limit` entries.
    pub(super) fn finish_listing(self, entries: Vec<ListEntry>, limit: usize) {
        let done = Done { count: self.sockets.len() as u64, sockets: entries, ..Done::default() };
        reply(self.reply, merged(vec![done], limit));
    }
}

struct BulkJoin {
    /// The number of joins that have no reply yet.
    left: usize,
    done: Done,
    reply: oneshot::Sender<Done>,
}

struct Barrier {
    command: LocalCommand,
    /// The number of rooms and nodes that have not replied yet.
    left: usize,
    deadline: Instant,
}

/// The unfinished commands of a shard.
#[derive(Default)]
pub(super) struct Commands {
    joins: Slab<BulkJoin>,
    /// The commands that wait for earlier messages to be delivered, by id. Ids rise with time, so the first has the
    /// earliest deadline.
    barriers: BTreeMap<u64, Barrier>,
    last_barrier: u64,
}

impl Commands {
    /// Starts counting the joins of `sockets` sockets into `rooms` rooms, and returns the id for `complete_join`. If
    /// there are no joins, replies at once.
    pub(super) fn begin_joins(&mut self, sockets: usize, rooms: usize, to: oneshot::Sender<Done>) -> Option<usize> {
        let (left, done) = (sockets * rooms, Done { count: sockets as u64, ..Done::default() });
        if left == 0 {
            reply(to, done);
            return None;
        }
        Some(self.joins.insert(BulkJoin { left, done, reply: to }))
    }

    /// Counts the reply to one join of a bulk join, and replies to the command after the last.
    pub(super) fn complete_join(&mut self, id: usize, refused: bool) {
        let Some(join) = self.joins.get_mut(id) else { return };
        join.left = join.left.saturating_sub(1);
        join.done.refused += u64::from(refused);
        if join.left == 0 {
            let join = self.joins.remove(id);
            reply(join.reply, join.done);
        }
    }

    /// Holds a command until `advance_barrier` has been called `arrivals` times. Returns the barrier's id and deadline.
    pub(super) fn add_barrier(&mut self, command: LocalCommand, arrivals: usize, now: Instant) -> (u64, Instant) {
        self.last_barrier += 1;
        let deadline = now + BARRIER_TIMEOUT;
        self.barriers.insert(self.last_barrier, Barrier { command, left: arrivals, deadline });
        (self.last_barrier, deadline)
    }

    /// Records that one room or node of a barrier has replied, or never will. Returns the waiting command if that was
    /// the last one.
    pub(super) fn advance_barrier(&mut self, id: u64) -> Option<LocalCommand> {
        let barrier = self.barriers.get_mut(&id)?;
        barrier.left = barrier.left.saturating_sub(1);
        if barrier.left > 0 { None } else { self.barriers.remove(&id).map(|barrier| barrier.command) }
    }

    /// Takes the next command whose barrier has timed out.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Option<LocalCommand> {
        let first = self.barriers.first_entry().filter(|first| first.get().deadline <= now)?;
        Some(first.remove().command)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.barriers.first_key_value().map(|(_, barrier)| barrier.deadline)
    }
}
