//! The frames that a worker sends.

use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use mesh::room::RoomKey;
use serde::Deserialize;

use super::{
    ConnId,
    causes::Stamp,
    envelope::Envelope,
    handover_reply::HandoverReply,
    journal::{self, Park},
    losses::RoomRecord,
    packet::Packet,
    profile::Profile,
    reports::Report,
    room_types::{RoomType, Types},
    rooms,
    timings::Timings,
    user::User,
    verdict::Verdict,
};
use crate::metrics::WorkerTransport;

/// One frame of a worker.
#[derive(Debug)]
pub(crate) enum Command {
    Hello(Hello),
    /// `ACCEPT` or `REFUSE`.
    Verdict(ConnId, Box<Verdict>),
    Connection(ConnId, Action),
    Broadcast(Broadcast),
    BroadcastAck {
        request: u32,
        timeout: Duration,
        broadcast: Broadcast,
    },
    Bulk(Bulk),
    Publish(Publish),
    /// A `RETAIN` frame that stores a broadcast as its rooms' latest event of that name, for sockets that join later
    /// (`replay.retain`). Current members receive nothing from this frame.
    StoreValue(Broadcast),
    /// A `RETAIN` frame that deletes the stored latest event of a broadcast's name in each of its rooms.
    RemoveValue(Broadcast),
    Read {
        request: u32,
        namespace: ByteString,
        room: ByteString,
        range: Range,
    },
    Edit(Edit),
    Relay {
        receiver: ByteString,
        message: Bytes,
    },
    Sync {
        request: u32,
    },
    /// As `Sync`, for the frames that concern one connection.
    SyncConnection {
        request: u32,
        conn: ConnId,
    },
    Credit(u32),
    Stop(Duration),
    Ping,
    Ready,
    Profile(Profile),
    /// Numbers the next frame.
    Position(u64),
    /// Numbers the next frame, which an earlier link may have carried.
    Resent(u64),
    Park {
        namespace: ByteString,
        socket: ByteString,
        park: Park,
    },
    Report {
        socket: ByteString,
        report: Report,
        has_state: bool,
    },
    Evicted {
        request: u32,
    },
    Handover(HandoverReply),
    Query(Query),
    Handled(Handled),
    Timings(Timings),
    Envelope(Envelope),
    /// From the carrier of a link: whether the worker misses its pings.
    Stalled(bool),
    /// Causal dependencies: the operations of other workers and emitters that must be delivered before this link's next
    /// frames. The worker's own node adds this frame when it forwards the link to another node.
    After(Stamp),
    /// The bulk joins, leaves and disconnects of other workers and emitters that must be applied before the next
    /// frames.
    AfterRemovals(Stamp),
}

impl Command {
    /// Whether it is an operation that every node's journal covers.
    pub(crate) fn is_shared(&self) -> bool {
        self.target().is_some() || matches!(self, Command::Park { .. })
    }

    /// The sockets of such an operation, if connected clients can miss it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands are not for all nodes")]
    pub(crate) fn target(&self) -> Option<&Target> {
        match self {
            Command::Broadcast(broadcast) | Command::Publish(Publish { broadcast, .. }) => Some(&broadcast.target),
            Command::Bulk(bulk) => Some(&bulk.target),
            _ => None,
        }
    }
}

/// `COUNT` or `LIST`.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) request: u32,
    pub(crate) kind: QueryKind,
    pub(crate) scope: QueryScope,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum QueryKind {
    Count,
    List,
}

/// The users that a query is about.
#[derive(Debug, Deserialize)]
pub(crate) struct QueryScope {
    pub(crate) namespace: String,
    pub(crate) room: Option<String>,
    pub(crate) timeout_ms: u64,
    #[serde(default)]
    pub(crate) limit: usize,
    pub(crate) after: Option<String>,
}

/// The handlers for a `STATUS` have ended.
#[derive(Debug)]
pub(crate) struct Handled {
    pub(crate) request: u32,
    pub(crate) event: u64,
    pub(crate) user: ByteString,
    pub(crate) succeeded: bool,
}

/// A request to remove or replace one stored message.
#[derive(Debug)]
pub(crate) struct Edit {
    pub(crate) request: u32,
    pub(crate) room: RoomKey,
    pub(crate) epoch: String,
    pub(crate) offset: u64,
    /// The new event; `None` to remove the message.
    pub(crate) packet: Option<Packet>,
}

/// What a worker states about itself when it links.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    /// The same on all links of one process.
    pub(crate) id: String,
    pub(crate) name: String,
    /// The worker's address and this node's, as the link's connection shows them.
    #[serde(skip)]
    pub(crate) addresses: Option<(std::net::IpAddr, std::net::IpAddr)>,
    /// The node that carries the link over QUIC.
    #[serde(skip)]
    pub(crate) carrier: Option<mesh::NodeId>,
    /// Whether this node supervises the worker.
    #[serde(skip)]
    pub(crate) is_own: bool,
    /// Whether the node has created this link itself, to apply the operations of emitters or of a disconnected worker.
    /// No process reads the frames that are sent on it.
    #[serde(skip)]
    pub(crate) is_unlisted: bool,
    /// The boot id of its kernel.
    pub(crate) machine: Option<String>,
    /// The initial credit in bytes.
    pub(crate) window: u64,
    pub(crate) standby: bool,
    /// The worker receives a `PONG` for each pong of a client.
    pub(crate) pongs: bool,
    /// Whether the application uses python-engineio, which tolerates some protocol violations by clients, such as
    /// overlapping POST requests. Under `starling start` the node then tolerates them too.
    pub(crate) tolerant: bool,
    /// The worker receives `INTEREST`.
    pub(crate) interest: bool,
    /// Whether the worker accepts `REMOVALS` frames, which identify the latest bulk join, leave or disconnect of other
    /// workers and emitters. The node refuses a worker that does not, because its package is older than 0.8.0.
    pub(crate) removals: bool,
    /// Whether the worker acknowledges each `JOINED` and `LEFT` frame with a `SEEN` frame.
    pub(crate) seen: bool,
    /// Whether the worker distinguishes the room named by the number 7 from the room named by the string "7". If so,
    /// frames about its sockets include the type of each room name.
    pub(crate) types: bool,
    /// The number of routing keys that it has. Absent if it neither remembers idle keys, nor sends `CONTESTED`, nor
    /// takes `UNCLAIM` and `RELEASE_FOR_KEY`, as in 0.8.0.
    pub(crate) keys: Option<u64>,
    /// The last publish before this link.
    pub(crate) number: u64,
    /// The worker's connections outlive it, and it accepts those of others.
    pub(crate) resume: bool,
    /// The worker has the option `recover`: a session goes only to a client with equal credentials.
    pub(crate) recover: bool,
    /// How long a disconnected session can be recovered, or 0.
    pub(crate) recovery_ms: u64,
    /// The position of the last operation that the worker sent to all nodes before this link. For a link that
    /// continues, the node lowers it to the position before the resent operations that it applies.
    pub(crate) position: u64,
    /// The same without `PARK` frames, which no connected client can miss.
    pub(crate) visible: Option<u64>,
    /// The other workers that it knew last.
    pub(crate) peers: Vec<String>,
    /// The worker went on running while it had no link to this node, unlike one that was frozen or cut off from all.
    pub(crate) partial: bool,
    /// Absent for a worker that does not describe its application.
    pub(crate) profile: Option<Profile>,
    /// Present if the worker resends the operations that this node has not confirmed.
    pub(crate) backlog: Option<Backlog>,
    /// The node's decision about the worker's earlier operations.
    #[serde(skip)]
    pub(crate) start: Start,
    /// The rooms of the operations that the worker has dropped. The node reduces them to those that it has missed.
    #[serde(skip)]
    pub(crate) lost_rooms: Option<Box<RoomRecord>>,
}

/// Describes the operations that a worker resends after its `HELLO`.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Backlog {
    /// The position of the last operation for all nodes that is not among them.
    pub(crate) after: u64,
    /// The position of the last visible operation that the worker has dropped without this node's confirmation, or 0.
    pub(crate) lost: u64,
    pub(crate) notices: Option<Notices>,
}

/// Describes the frames after `HELLO` that name the rooms of the dropped operations.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Notices {
    /// They cover the operations after this position.
    pub(crate) after: u64,
    pub(crate) count: u32,
}

/// How a link relates to the earlier operations of its worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Start {
    /// No client of this node needs them.
    #[default]
    Fresh,
    /// The resent operations after the position `after` are new here. Those for all nodes end at `upto`.
    Continued { after: u64, upto: u64 },
    /// Any client of this node may have missed some.
    Gap,
}

impl Start {
    /// Whether the node applies the resent operation at this position.
    pub(crate) fn lacks(self, position: u64) -> bool {
        matches!(self, Start::Continued { after, .. } if position > after)
    }

    /// Whether the operation at this position was issued before the link began, so that a recovery may have replayed it.
    pub(crate) fn is_late(self, position: u64) -> bool {
        matches!(self, Start::Continued { after, upto } if after < position && position <= upto)
    }
}

impl Hello {
    pub(crate) fn transport(&self) -> WorkerTransport {
        match self.carrier {
            Some(_) => WorkerTransport::Quic,
            None if self.is_own => WorkerTransport::Local,
            None => WorkerTransport::Tcp,
        }
    }

    /// The worker's key in journals and recovery tokens.
    pub(crate) fn source(&self) -> u64 {
        journal::source_of(&self.id)
    }
}

/// A command for one connection.
#[derive(Debug)]
pub(crate) enum Action {
    // `rooms` is empty for a direct write. Otherwise the packet is this socket's copy of a broadcast to those rooms,
    // which the worker delayed until it had accepted the socket's CONNECT.
    Write { volatile: bool, packet: Packet, rooms: Vec<ByteString> },
    Admit(Admit),
    // `known` lists the bulk operations that another instance's worker knew of when it sent a leave.
    Membership { namespace: ByteString, change: Change, known: Stamp },
    JoinHistory { request: u32, namespace: ByteString, room: ByteString, range: Range },
    AwaitReplay { room: RoomKey, early: Vec<Packet>, handler_age: Duration },
    Settled,
    Seen,
    Close,
    Drain,
    Save { namespace: ByteString, state: Bytes },
    Departed,
    Released { kept: bool },
    Resumed { namespace: ByteString },
    Parked { namespace: ByteString },
    Emit { socket: ByteString, position: u64, previous: u64, packet: Packet },
    Identify { namespace: ByteString, user: Option<User> },
    Verified { namespace: ByteString, socket: ByteString, user: Option<ByteString> },
    Decline { namespace: ByteString },
}

impl Action {
    /// Whether it can put a socket into a room that workers can name.
    pub(crate) fn may_add_members(&self) -> bool {
        match self {
            Action::Admit(_) | Action::JoinHistory { .. } => true,
            Action::Membership { change, .. } => matches!(change, Change::Join(_)),
            Action::Write { .. }
            | Action::AwaitReplay { .. }
            | Action::Settled
            | Action::Seen
            | Action::Close
            | Action::Drain
            | Action::Save { .. }
            | Action::Departed
            | Action::Released { .. }
            | Action::Resumed { .. }
            | Action::Parked { .. }
            | Action::Emit { .. }
            | Action::Identify { .. }
            | Action::Verified { .. }
            | Action::Decline { .. } => false,
        }
    }
}

/// A worker's consent to a socket.
#[derive(Debug)]
pub(crate) struct Admit {
    pub(crate) namespace: ByteString,
    /// The cluster holds the socket's session.
    pub(crate) session: bool,
    pub(crate) rooms: Vec<ByteString>,
    pub(crate) packet: Packet,
}

/// Rooms that a socket joins or leaves.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Join(Vec<ByteString>),
    Leave(Vec<ByteString>),
}

impl Change {
    pub(crate) fn joins(&self) -> bool {
        matches!(self, Change::Join(_))
    }

    pub(crate) fn rooms(&self) -> &[ByteString] {
        match self {
            Change::Join(rooms) | Change::Leave(rooms) => rooms,
        }
    }
}

/// The sockets in any of `rooms`, or in the whole namespace if there is none, that are in no room of `except`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    pub(crate) namespace: ByteString,
    pub(crate) rooms: Vec<ByteString>,
    pub(crate) except: Vec<ByteString>,
    /// Only the sender's own sockets are selected.
    pub(crate) local: bool,
    pub(crate) types: Types,
}

/// A packet for many sockets.
#[derive(Clone, Debug)]
pub(crate) struct Broadcast {
    pub(crate) target: Target,
    pub(crate) volatile: bool,
    /// Its place among the worker's operations, or 0 if it has none.
    pub(crate) position: u64,
    pub(crate) packet: Packet,
}

/// An operation on many sockets.
#[derive(Clone, Debug)]
pub(crate) struct Bulk {
    pub(crate) target: Target,
    pub(crate) action: BulkAction,
    /// Its place among the worker's operations, or 0 if it has none.
    pub(crate) position: u64,
}

impl Bulk {
    pub(crate) fn changed_rooms(&self) -> &[ByteString] {
        if let BulkAction::Membership(change) = &self.action { change.rooms() } else { &[] }
    }

    /// Whether this bulk operation is only a notification, encoded as a join or leave of no rooms. A worker sends one
    /// to notify all nodes that it has changed one of its own sockets.
    pub(crate) fn is_notice(&self) -> bool {
        matches!(&self.action, BulkAction::Membership(change) if change.rooms().is_empty())
    }
}

#[derive(Clone, Debug)]
pub(crate) enum BulkAction {
    Membership(Change),
    Disconnect { close: bool },
}

/// A broadcast that is stored: to one room or, if its target has none, to a whole namespace.
#[derive(Debug)]
pub(crate) struct Publish {
    pub(crate) number: u64,
    pub(crate) room: ByteString,
    /// The request to reply to, if this node submits the message to the room's owner.
    pub(crate) submit: Option<u32>,
    /// The frame fixes the message's place in the worker's order.
    pub(crate) is_marker: bool,
    /// A worker has selected it by its event's name. It is stored only if it excepts no room.
    pub(crate) is_for_replay: bool,
    pub(crate) broadcast: Broadcast,
}

impl Publish {
    pub(crate) fn room_key(&self) -> RoomKey {
        let target = &self.broadcast.target;
        rooms::room_or_namespace(&target.namespace, target.rooms.first().map(|room| &**room))
    }
}

/// A part of a room's history.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Range {
    pub(crate) last: Option<u32>,
    pub(crate) since: Option<u64>,
    pub(crate) epoch: Option<String>,
    pub(crate) limit: Option<u32>,
    pub(crate) before: Option<u64>,
    /// The joining client receives a notice with the position of each event.
    pub(crate) positions: bool,
    /// Whether the application named the joined room with a number or with a string.
    #[serde(rename = "type")]
    pub(crate) kind: Option<RoomType>,
}
