//! Broadcasts with acks: every shard of every node sends the event to its clients, and the originating shard collects
//! the replies.
//!
//! Invariants:
//! - The event is encoded once, with one ack id for all clients.
//! - Each shard reports its number of clients and then each result separately, so replies received before a node fails
//!   are kept.
//! - A broadcast ends with the last report, or at the latest `GRACE` after its timeout. Nodes that have not finished by
//!   then, or whose link failed, are named in the result.
//! - The collected replies are bounded in bytes.
//! - The broadcast goes through every shard's mailbox, including this shard's, so it never completes inside the call
//!   that started it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{LANES, NodeId, wire::survey};
use protocol::socketio::{Args, ROOT_NAMESPACE};

use self::tally::AckTally;
use super::outgoing::Outgoing;
use crate::shard::{
    audience::Audience,
    env::Env,
    handler::{
        Answers,
        host::{AckSink, Collector},
    },
    message::{
        HandlerMessage, Message,
        broadcast_ack::{AckReport, BroadcastAck, ReturnAddress},
    },
    room::overlap::Overlap,
    socket_ref::SocketRef,
};

mod tally;

/// Maximum rooms in one mesh message. A broadcast to more rooms is sent in parts.
const PART_ROOMS: usize = 255;

/// A room that is always empty, because valid names cannot contain NUL.
const EMPTY_ROOM: &str = "\0";

/// Extra time after the timeout for other nodes to report which clients timed out.
const GRACE: Duration = Duration::from_millis(250);

impl ReturnAddress {
    /// Sends a report to the shard that started the broadcast.
    pub(super) fn send_ack_report(self, report: AckReport, env: &Env, outgoing: &mut Outgoing) {
        let ReturnAddress { node, shard, broadcast_id: broadcast } = self;
        if node == env.context.node {
            return outgoing
                .send_to_shard(shard, Message::Handler(HandlerMessage::AckReport { from: node, broadcast, report }));
        }
        let what = match report {
            AckReport::Sent { clients, shards } => {
                survey::What::Asked { clients: u32::try_from(clients).unwrap_or(u32::MAX), shards }
            }
            AckReport::Ack(Args { json, attachments }) => survey::What::Answer { json, attachments },
            AckReport::NoAck => survey::What::Silence,
        };
        outgoing.send_to_peer(node, shard % LANES, survey::Report { shard, survey: broadcast, what }.encode());
    }
}

/// What to do when a broadcast with acks has finished.
pub(super) enum Purpose {
    /// Calls the collector with this socket.
    Collect(SocketRef, Collector),
    /// Does nothing, because each ack was passed to the observer as it arrived.
    Stream,
    /// Notifies the barrier with this id, which delays a command, that the probed peer has replied.
    Barrier(u64),
}

struct Running {
    purpose: Purpose,
    deadline: Instant,
    tally: AckTally,
}

/// The unfinished broadcasts with acks that this shard started.
#[derive(Default)]
pub(super) struct BroadcastAcks {
    next: u64,
    open: HashMap<u64, Running>,
    due: BTreeSet<(Instant, u64)>,
}

impl BroadcastAcks {
    /// Returns the address for the reports on a new broadcast.
    pub(super) fn next_address(&mut self, env: &Env) -> ReturnAddress {
        self.next += 1;
        ReturnAddress { node: env.context.node, shard: env.shard, broadcast_id: self.next }
    }

    /// Sends a broadcast to every peer and to every shard of this node.
    pub(super) fn start(
        &mut self,
        env: &Env,
        broadcast: BroadcastAck,
        sink: AckSink,
        timeout: Duration,
        outgoing: &mut Outgoing,
    ) {
        let (purpose, observer) = match sink {
            AckSink::Collect(socket_ref, collector) => (Purpose::Collect(socket_ref, collector), None),
            AckSink::Stream(observer) => (Purpose::Stream, Some(observer)),
        };
        let (reply_to, deadline, peers) = (broadcast.reply_to, broadcast.due + GRACE, env.context.live_peers());
        let parts = split(broadcast);
        let nodes = peers.iter().copied().chain([reply_to.node]);
        let tally = AckTally::new(nodes, parts.len(), env.settings.session.max_payload).observed_by(observer);
        self.insert(reply_to.broadcast_id, Running { purpose, deadline, tally });
        for part in parts.into_iter().map(Arc::new) {
            if !peers.is_empty() {
                let bytes = to_wire(&part, timeout).encode();
                peers.iter().for_each(|node| outgoing.send_to_peer(*node, env.shard % LANES, bytes.clone()));
            }
            outgoing.send_to_shards(None, || Message::Handler(HandlerMessage::BroadcastAck(part.clone())));
        }
    }

    /// Sends `node` a broadcast without recipients, on behalf of a command that waits at `barrier`. The node's reports
    /// arrive after everything that it has already sent to this shard's sockets.
    pub(super) fn probe(&mut self, env: &Env, node: NodeId, barrier: u64, due: Instant, outgoing: &mut Outgoing) {
        let reply_to = self.next_address(env);
        let tally = AckTally::new([node].into_iter(), 1, 0);
        self.insert(reply_to.broadcast_id, Running { purpose: Purpose::Barrier(barrier), deadline: due, tally });
        let audience = Audience::of_room(ROOT_NAMESPACE.into(), EMPTY_ROOM.into());
        let broadcast =
            to_wire(&BroadcastAck { audience, id: 0, payload: Bytes::new(), due, reply_to }, Duration::ZERO);
        outgoing.send_to_peer(node, env.shard % LANES, broadcast.encode());
    }

    /// Adds the report of a shard of any node. Returns the broadcast's result if that was the last report.
    pub(super) fn add_report(
        &mut self,
        env: &Env,
        id: u64,
        from: NodeId,
        report: AckReport,
    ) -> Option<(Purpose, Answers)> {
        let tally = &mut self.open.get_mut(&id)?.tally;
        tally.add(from, report);
        if tally.is_complete() { self.finish(env, id) } else { None }
    }

    /// The ids of the broadcasts that wait for a node.
    pub(super) fn waiting_for(&self, node: NodeId) -> Vec<u64> {
        let waiting = self.open.iter().filter(|(_, open)| open.tally.awaited().any(|awaited| awaited == node));
        waiting.map(|(id, _)| *id).collect()
    }

    /// Stops waiting for an unreachable node. Returns the broadcast's result if that was the last node.
    pub(super) fn abandon_node(&mut self, env: &Env, id: u64, node: NodeId) -> Option<(Purpose, Answers)> {
        let tally = &mut self.open.get_mut(&id)?.tally;
        tally.give_up(node, env.node_name(node));
        if tally.is_complete() { self.finish(env, id) } else { None }
    }

    /// Ends the next broadcast that has timed out, and returns its result.
    pub(super) fn take_overdue(&mut self, env: &Env, now: Instant) -> Option<(Purpose, Answers)> {
        let (_, id) = *self.due.first().filter(|(due, _)| *due <= now)?;
        self.finish(env, id)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }

    fn insert(&mut self, id: u64, open: Running) {
        self.due.insert((open.deadline, id));
        self.open.insert(id, open);
    }

    fn finish(&mut self, env: &Env, id: u64) -> Option<(Purpose, Answers)> {
        let Running { purpose, deadline, mut tally } = self.open.remove(&id)?;
        self.due.remove(&(deadline, id));
        for node in tally.awaited().collect::<Vec<_>>() {
            tally.give_up(node, env.node_name(node));
        }
        Some((purpose, tally.into_answers()))
    }
}

/// Splits a broadcast ack into parts that fit in a mesh message. Each part excludes the rooms of the parts before it.
fn split(broadcast: BroadcastAck) -> Vec<BroadcastAck> {
    let Audience { namespace, rooms, except } = &broadcast.audience;
    if rooms.len() <= PART_ROOMS {
        return vec![broadcast];
    }
    let overlap = Overlap::new(rooms, except.len());
    let parts = rooms.chunks(PART_ROOMS).enumerate().map(|(at, rooms)| {
        let except = [except.clone(), overlap.excluding(at * PART_ROOMS)].concat();
        let audience = Audience { namespace: namespace.clone(), rooms: rooms.into(), except };
        BroadcastAck { audience, payload: broadcast.payload.clone(), ..broadcast }
    });
    parts.collect()
}

/// Converts a broadcast ack to its mesh message.
fn to_wire(broadcast: &BroadcastAck, timeout: Duration) -> survey::Survey {
    let BroadcastAck { audience, id, payload, reply_to, .. } = broadcast;
    survey::Survey {
        shard: reply_to.shard,
        survey: reply_to.broadcast_id,
        id: *id,
        timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
        namespace: audience.namespace.clone(),
        rooms: audience.rooms.to_vec(),
        except: audience.except.clone(),
        payload: payload.clone(),
    }
}
