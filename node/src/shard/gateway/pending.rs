//! The requests of this shard that have no reply yet: publishes, joins, reads and commands.
//!
//! Invariants:
//! - Each request has a token, and `take` hands it out once, so it gets exactly one reply.
//! - A request whose outcome is known at once also waits for the turn. Its caller can therefore still choose where the
//!   reply goes.
//! - The total weight of one connection's requests is bounded, whether its client or the handler made them.

use std::time::Instant;

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Answer, History, Position, RequestId},
    wire::message::Refusal,
};
use slab::Slab;
use tokio::sync::oneshot;

use super::webhooks::PublishedMessage;
use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    shard::{
        export::Outbound,
        handler::{Ack, Code, Refused, host::Call},
        room::{JoinOptions, RoomId, overlap::is_digest},
        socket_ref::{NO_CONNECTION, SocketRef},
        workers::ordering::{subscription::Subscription, value_writes::ValueRequest},
    },
    worker::values::Write,
};

/// The maximum total weight of one connection's pending requests. A request that would exceed it is refused.
const OPEN_MAX: usize = 4_096;
/// The weight of a request whose reply holds history or a member list: 32 may be pending.
pub(super) const HISTORY_WEIGHT: usize = 128;
/// The weight of a command that all nodes execute and whose reply is a count: 256 may be pending.
const BULK_WEIGHT: usize = 16;
/// A connection's joins and reads are delayed while its pending requests weigh more than this. That reserves half of
/// `OPEN_MAX` for publishes.
const READS_WEIGHT_MAX: usize = OPEN_MAX / 2 - HISTORY_WEIGHT;

/// The result of a successful request that has no position in a room's history.
pub(super) const NO_POSITION: Position = Position { lineage: 0, n: 0 };

/// A request that has no reply yet.
pub(super) struct PendingRequest {
    pub(super) socket_ref: SocketRef,
    /// Where the reply goes.
    pub(super) then: Then,
    pub(super) request: Request,
}

/// The recipient of a request's outcome.
pub(super) enum Then {
    /// The outcome is ignored.
    Nothing,
    /// The client that waits for this ack.
    Ack(Ack),
    /// A closure of the handler.
    Call(Call),
    /// The group request with this token, which this request is part of.
    Part(u64),
    /// A subscription for the sockets of workers.
    Worker(Box<Subscription>),
    /// The bulk join with this index, of which this request is one join.
    Command(usize),
    /// The barrier with this id, at which a command waits for a room's earlier messages to be delivered.
    Barrier(u64),
    /// A session recovery, which is rejoining the room. It receives nothing if the join fails.
    Rejoin(oneshot::Sender<History>),
}

/// The kind of a request, with the state that its reply needs.
pub(super) enum Request {
    Publish(PendingPublish),
    Join(JoinRequest),
    History(RoomKey),
    Presence,
    /// A command that lists sockets or rooms.
    List,
    /// A command that counts, moves or disconnects sockets.
    Bulk,
    /// Completes when `left` more parts have completed. Fails with the first refusal among them.
    Group {
        left: usize,
        refused: Option<Refused>,
    },
    /// A write of the record of a connected socket's session.
    WriteRecord,
    /// A read or write of a room's retained event (`replay.retain`).
    Value(Box<ValueRequest>),
    /// A read or write of the records of this bucket of users.
    Bucket(u8),
    /// A request whose reply goes to a task as it is.
    Task(oneshot::Sender<Answer>),
    /// A request that needs no reply from a slot.
    Decided,
}

/// A publish that its slot has not committed yet.
pub(super) struct PendingPublish {
    pub(super) room: RoomKey,
    pub(super) started: Instant,
    /// The copy for the Redis bridge, sent if the publish succeeds.
    pub(super) outbound: Option<Box<Outbound>>,
    /// The copy for the webhook, sent if the message gets an offset.
    pub(super) webhook: Option<Box<PublishedMessage>>,
    /// For an event in `replay.retain`: the write that replaces or deletes the room's retained event after the publish.
    pub(super) value: Option<Box<Write>>,
}

impl PendingPublish {
    pub(super) fn new(room: &RoomKey, started: Instant) -> PendingPublish {
        PendingPublish { room: room.clone(), started, outbound: None, webhook: None, value: None }
    }
}

/// A join that its slot has not replied to yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct JoinRequest {
    pub(super) room: RoomId,
    /// The join requested history.
    pub(super) history: bool,
    /// The history is sent as events instead of in the reply.
    pub(super) replay: bool,
    pub(super) options: JoinOptions,
    /// The socket left the room or disconnected before the reply, and must not become a member.
    pub(super) cancelled: bool,
}

impl Request {
    pub(super) fn weight(&self) -> usize {
        match self {
            Request::Join(join) if join.history || join.options.present => HISTORY_WEIGHT,
            Request::Publish(_) | Request::Join(_) => 1,
            Request::History(_) | Request::Presence | Request::List => HISTORY_WEIGHT,
            Request::Bulk => BULK_WEIGHT,
            Request::Group { .. }
            | Request::WriteRecord
            | Request::Value(_)
            | Request::Bucket(_)
            | Request::Task(_)
            | Request::Decided => 0,
        }
    }
}

/// The key of the budget that a request is charged to. A sender without a socket stands for many callers, so its reads
/// get a separate key (with an odd serial) and cannot block its publishes.
fn budget(key: ConnKey, weight: usize) -> ConnKey {
    let is_shared_read = key.index == NO_CONNECTION && weight > 1;
    if is_shared_read { ConnKey { serial: key.serial | 1, ..key } } else { key }
}

/// The table of pending requests, and admission to it.
pub(crate) struct PendingRequests {
    shard: u8,
    /// The pending requests, indexed by request token.
    requests: Slab<PendingRequest>,
    /// The total weight of each connection's requests.
    weights: OwnMap<ConnKey, usize>,
    /// Requests whose outcome is known but not yet delivered.
    ready: Vec<(u64, Result<Position, Refused>)>,
    /// The current input has been queued for too long.
    late: bool,
}

impl PendingRequests {
    pub(super) fn new(shard: u8) -> PendingRequests {
        PendingRequests { shard, requests: Slab::new(), weights: OwnMap::default(), ready: Vec::new(), late: false }
    }

    /// Sets whether the current input has been queued for too long. Its requests are then refused.
    pub(crate) fn set_late(&mut self, late: bool) {
        self.late = late;
    }

    /// Fails if the current input has been queued for too long.
    pub(super) fn check_in_time(&self) -> Result<(), Refused> {
        if self.late { Err(Refusal::BUSY.into()) } else { Ok(()) }
    }

    /// Fails if the connection may not make a request of this weight now.
    pub(super) fn admit(&self, key: ConnKey, weight: usize) -> Result<(), Refused> {
        self.check_in_time()?;
        if self.weights.get(&budget(key, weight)).copied().unwrap_or(0) + weight <= OPEN_MAX {
            return Ok(());
        }
        // Reads are expensive, so many at once are the client's fault. Other requests pile up only if this node or the
        // room's owner is behind.
        Err(match weight {
            HISTORY_WEIGHT.. => Refused::new(Code::RateLimited, "too many unanswered reads on this connection"),
            _ => Refusal::BUSY.into(),
        })
    }

    /// Adds a request. Returns the address to which its slot replies.
    pub(super) fn insert(&mut self, socket_ref: &SocketRef, request: Request) -> RequestId {
        let weight = request.weight();
        *self.weights.entry(budget(socket_ref.key, weight)).or_default() += weight;
        let pending = PendingRequest { socket_ref: socket_ref.clone(), then: Then::Nothing, request };
        RequestId { shard: self.shard, token: self.requests.insert(pending) as u64 }
    }

    /// Adds a request whose outcome is already known, and returns its token.
    pub(super) fn insert_ready(&mut self, socket_ref: &SocketRef, outcome: Result<Position, Refused>) -> u64 {
        let token = self.insert(socket_ref, Request::Decided).token;
        self.ready.push((token, outcome));
        token
    }

    /// Adds a request that completes when all `parts` have, and returns its token.
    pub(super) fn insert_union(&mut self, socket_ref: &SocketRef, parts: &[u64]) -> u64 {
        let union = self.insert(socket_ref, Request::Group { left: parts.len(), refused: None }).token;
        parts.iter().for_each(|part| self.set_then(*part, Then::Part(union)));
        union
    }

    /// Sets where a request's reply goes. Must be called in the turn in which the request was made.
    pub(super) fn set_then(&mut self, token: u64, then: Then) {
        if let Some(pending) = self.get_mut(token) {
            pending.then = then;
        }
    }

    /// Marks a request as successful. Its reply is delivered when the gateway next polls its slots.
    pub(super) fn set_ready(&mut self, token: u64) {
        self.ready.push((token, Ok(NO_POSITION)));
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn take_ready(&mut self) -> Vec<(u64, Result<Position, Refused>)> {
        std::mem::take(&mut self.ready)
    }

    /// Removes a request and releases its weight. The caller has to deliver the reply.
    pub(super) fn take(&mut self, token: u64) -> Option<PendingRequest> {
        let pending = self.requests.try_remove(usize::try_from(token).ok()?)?;
        let weight = pending.request.weight();
        let key = budget(pending.socket_ref.key, weight);
        if let Some(total) = self.weights.get_mut(&key) {
            *total = total.saturating_sub(weight);
            if *total == 0 {
                self.weights.remove(&key);
            }
        }
        Some(pending)
    }

    /// Records the outcome of one part of a `Request::Group`. After the last part, removes the group and returns it
    /// with its outcome.
    pub(super) fn complete_part(
        &mut self,
        union: u64,
        why: Option<Refused>,
    ) -> Option<(PendingRequest, Result<Position, Refused>)> {
        let Request::Group { left, refused } = &mut self.get_mut(union)?.request else { return None };
        *left = left.saturating_sub(1);
        *refused = refused.take().or(why);
        if *left > 0 {
            return None;
        }
        let outcome = refused.take().map_or(Ok(NO_POSITION), Err);
        Some((self.take(union)?, outcome))
    }

    /// Cancels a join. If it requested presence, returns the room and socket id whose presence has to be withdrawn.
    pub(super) fn cancel_join(&mut self, token: u64) -> Option<(RoomId, ByteString)> {
        let PendingRequest { request: Request::Join(join), socket_ref, .. } = self.get_mut(token)? else { return None };
        join.cancelled = true;
        join.options.present.then(|| (join.room, socket_ref.socket.clone()))
    }

    /// Whether `token` is a join that will add its socket to the room's presence list.
    pub(super) fn joins_with_presence(&self, token: u64) -> bool {
        let pending = usize::try_from(token).ok().and_then(|token| self.requests.get(token));
        let Some(PendingRequest { request: Request::Join(join), .. }) = pending else { return false };
        join.options.present && !join.cancelled
    }

    /// Makes the Redis bridge send one message to all `rooms` instead of one per part. The parts exclude each other's
    /// rooms by digests, which other servers cannot read.
    pub(super) fn merge_outbound(&mut self, parts: &[u64], rooms: &[ByteString]) {
        let mut rooms = Some(rooms);
        for part in parts {
            let Some(PendingRequest { request: Request::Publish(publish), .. }) = self.get_mut(*part) else { continue };
            publish.outbound = publish.outbound.take().and_then(|mut outbound| {
                outbound.all_rooms = rooms.take()?.to_vec();
                outbound.except.retain(|name| !is_digest(name));
                Some(outbound)
            });
        }
    }

    /// Whether the connection waits for a reply.
    pub(super) fn is_waiting(&self, key: ConnKey) -> bool {
        self.weights.contains_key(&key)
    }

    /// Whether the connection's next join or read should be delayed until earlier ones have replies.
    pub(super) fn has_many_reads(&self, key: ConnKey) -> bool {
        self.weights.get(&key).is_some_and(|weight| *weight > READS_WEIGHT_MAX)
    }

    fn get_mut(&mut self, token: u64) -> Option<&mut PendingRequest> {
        self.requests.get_mut(usize::try_from(token).ok()?)
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.weights.is_empty()
    }
}
