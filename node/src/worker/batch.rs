//! What a link's task passes to a shard.
//!
//! Invariant: everything here holds a share of a bounded budget of its link. While a budget is used up, the link is
//! not read, so TCP flow control slows the worker down.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::room::RoomKey;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::{
    ConnId,
    census::{Census, Holdings},
    command::{Action, Broadcast, Bulk, BulkAction, Change, Handled, Publish, Range, Target},
    event::Event,
    exception::Exception,
    external::Addressees,
    handover_reply::HandoverReply,
    link::{Link, LinkId},
    memberships::Memberships,
    room_index::Wildcard,
    route::RouteKey,
    values::Write,
    verdict::Verdict,
};

/// A share of a link's budget. It is returned when the last shard drops it.
pub(crate) type Share = Arc<OwnedSemaphorePermit>;

/// A message from a link's task to a shard.
pub(crate) enum WorkerMessage {
    Linked(Arc<Link>),
    Batch(Batch),
    Unlinked(LinkId),
    /// The connections of a paused worker leave it within this time, for as long as it stays paused.
    Evacuate(Arc<Link>, Duration),
    /// The set of workers that take clients may have changed.
    Reviewed,
    /// A client has claimed its session, so a connection that has the socket under an earlier claim must close.
    Evict {
        socket: ByteString,
        claim: u64,
    },
    /// The shard's last announcement of changed sessions has a reply, or has failed.
    Announced {
        is_confirmed: bool,
    },
    /// The socket with this id was recovered from a report that has turned out to be outdated.
    Refuted(ByteString),
    /// A node has started. Its journal can serve only the sessions that are recorded from now on.
    RenewSessions,
    /// Requests the keys that the shard's connections have at these workers.
    ListKeys(Vec<LinkId>, mpsc::UnboundedSender<Holdings>),
    Census(Arc<Census>),
    /// The worker with this id has made a key, so the connections that have only named it elsewhere give it up.
    GiveUpKey(RouteKey, String),
    /// Requests a count of the shard's sockets and of the rooms that they are in.
    CountMemberships(mpsc::UnboundedSender<Memberships>),
    /// Events that another node has sent to these sockets may be lost.
    Undelivered(Arc<Addressees>),
    /// This node has finished querying its peers for bulk joins, leaves and disconnects that it may have missed. The
    /// shard can now deliver the stored messages that it held back during that query.
    Checked,
    /// Requests a check that a room's latest event (`replay.retain`) has been stored, because its write may have been
    /// lost. The key is that of the hidden room which stores the event.
    CheckValue(RoomKey),
    /// These bulk joins, leaves and disconnects have timed out, so the shard must close the sockets that they would
    /// change. The number is the id of the worker or emitter that issued them. If the list is `None`, they are unknown
    /// or too many, and the shard closes all connections.
    Overdue(u64, Option<Arc<[Arc<Bulk>]>>),
}

/// The commands of one read from a link that concern one shard, in the worker's order.
pub(crate) struct Batch {
    pub(crate) link: LinkId,
    pub(crate) inputs: Vec<Input>,
    pub(crate) bytes: usize,
    /// Held until the end of the turn that receives the batch. It bounds how much one turn delivers.
    pub(crate) turn: Share,
    pub(crate) lease: Lease,
}

/// What each operation of a batch holds until it has been applied.
#[derive(Clone)]
pub(crate) struct Lease {
    /// Bounds the memory of deferred operations.
    _memory: Share,
    /// Makes the shard receive the broadcasts to rooms that the batch may be about to join.
    _wildcard: Option<Arc<Wildcard>>,
}

impl Lease {
    pub(crate) fn new(memory: Share, wildcard: Option<Wildcard>) -> Lease {
        Lease { _memory: memory, _wildcard: wildcard.map(Arc::new) }
    }
}

/// One command for a shard.
pub(crate) enum Input {
    Verdict(ConnId, Box<Verdict>),
    /// The share is present if the action reads history.
    Connection(ConnId, Action, Option<Share>),
    Shared(Shared),
    /// Dropping it, after the connection's earlier operations, sends the reply.
    Sync(ConnId, Arc<JointReply>),
    Handover(HandoverReply),
    Handled(Handled),
    Exception(ConnId, Box<Exception>),
    /// The worker's operations up to this position have been passed on.
    Position(u64),
    /// The worker has parked the session of this socket.
    Parked {
        socket: ByteString,
        position: u64,
    },
    /// Submits a message to its room's owner.
    Submit {
        request: u32,
        publish: Arc<Publish>,
        share: Share,
    },
    /// Stores or deletes a room's retained event (`replay.retain`).
    Value {
        write: Write,
        request: Option<(u32, Share)>,
    },
    Read {
        request: u32,
        namespace: ByteString,
        room: ByteString,
        range: Range,
        share: Share,
    },
}

impl Input {
    /// Whether it can put a socket into a room that workers can name.
    pub(crate) fn may_add_members(&self) -> bool {
        match self {
            Input::Connection(_, action, _) => action.may_add_members(),
            Input::Shared(shared) => {
                matches!(shared, Shared::Bulk(bulk) if matches!(bulk.action, BulkAction::Membership(Change::Join(_))))
            }
            Input::Verdict(..)
            | Input::Sync(..)
            | Input::Handover(_)
            | Input::Handled(_)
            | Input::Exception(..)
            | Input::Position(_)
            | Input::Parked { .. }
            | Input::Submit { .. }
            | Input::Value { .. }
            | Input::Read { .. } => false,
        }
    }
}

/// A command that several shards may apply.
#[derive(Clone)]
pub(crate) enum Shared {
    Broadcast(Arc<Broadcast>),
    BroadcastAck {
        broadcast: Arc<Broadcast>,
        timeout: Duration,
        reply: Arc<JointReply>,
    },
    Bulk(Arc<Bulk>),
    Marker(Arc<Publish>),
    Sync(#[expect(dead_code, reason = "dropping it sends the reply")] Arc<JointReply>),
    /// When the closing window ends. It counts from the frame's arrival, as the worker's own deadline does.
    Stop(Instant),
}

impl Shared {
    /// The rooms that its target names.
    pub(crate) fn rooms(&self) -> &[ByteString] {
        match self {
            Shared::Broadcast(broadcast) | Shared::BroadcastAck { broadcast, .. } => &broadcast.target.rooms,
            Shared::Marker(publish) => &publish.broadcast.target.rooms,
            Shared::Bulk(bulk) => &bulk.target.rooms,
            Shared::Sync(_) | Shared::Stop(_) => &[],
        }
    }

    /// The event that it delivers.
    pub(crate) fn broadcast(&self) -> Option<&Broadcast> {
        match self {
            Shared::Broadcast(broadcast) | Shared::BroadcastAck { broadcast, .. } => Some(broadcast),
            Shared::Marker(publish) => Some(&publish.broadcast),
            Shared::Bulk(_) | Shared::Sync(_) | Shared::Stop(_) => None,
        }
    }

    /// Whether a shard needs it even without a member of those rooms.
    pub(crate) fn concerns_every_shard(&self) -> bool {
        match self {
            Shared::Broadcast(_) => false,
            // A shard that joins a history room later must know which of its messages are past, and which are uncommitted.
            Shared::Marker(_) => true,
            Shared::BroadcastAck { .. } | Shared::Bulk(_) | Shared::Sync(_) | Shared::Stop(_) => {
                self.rooms().is_empty()
            }
        }
    }

    /// The position and the target of an operation that has a position.
    pub(crate) fn numbered(&self) -> Option<(u64, &Target)> {
        let (position, target) = match self {
            Shared::Broadcast(broadcast) => (broadcast.position, &broadcast.target),
            Shared::Marker(publish) => (publish.broadcast.position, &publish.broadcast.target),
            Shared::Bulk(bulk) => (bulk.position, &bulk.target),
            Shared::BroadcastAck { .. } | Shared::Sync(_) | Shared::Stop(_) => return None,
        };
        (position > 0).then_some((position, target))
    }
}

/// The reply to a request that several shards take part in. It is sent when the last shard drops it.
pub(crate) struct JointReply {
    link: Arc<Link>,
    request: u32,
    count: Option<AtomicUsize>,
}

impl JointReply {
    /// The reply to a `SYNC`.
    pub(crate) fn empty(link: Arc<Link>, request: u32) -> Arc<JointReply> {
        Arc::new(JointReply { link, request, count: None })
    }

    /// A reply with the sum of what the shards [`add`](JointReply::add).
    pub(crate) fn counting(link: Arc<Link>, request: u32) -> Arc<JointReply> {
        Arc::new(JointReply { link, request, count: Some(AtomicUsize::new(0)) })
    }

    pub(crate) fn request(&self) -> u32 {
        self.request
    }

    pub(crate) fn add(&self, recipients: usize) {
        if let Some(count) = &self.count {
            count.fetch_add(recipients, Ordering::Relaxed);
        }
    }
}

impl Drop for JointReply {
    fn drop(&mut self) {
        let pages = self.link.page_requests().get();
        let reply = match self.count.take() {
            Some(count) => json!({"count": count.into_inner()}),
            // A worker that stops keeps its links until its HTTP handlers, which may emit, have responded.
            None if pages > 0 && self.link.is_stopping() => json!({"pages": pages}),
            None => json!({}),
        };
        self.link.send(Event::Reply(self.request, &reply));
    }
}
