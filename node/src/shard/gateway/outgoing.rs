//! The output of a turn for other shards, other nodes, the Redis bridge and the shard's own driver.
//!
//! Invariant: each destination receives its items in the order in which they were queued, in batches.

use std::rc::Rc;

use bytes::Bytes;
use mesh::{NodeId, SendError, room::RoomKey};
use protocol::sid::Sid;

use super::{awaited::Awaited, commands::CommandTask};
use crate::{
    formats::conn_key::ConnKey,
    metrics::DropReason,
    shard::{
        commands::Command,
        connection::ws_writer::WireHandle,
        counters::Tally,
        env::Env,
        export::{self, Export, Outbound},
        message::Message,
        recovery::Claimant,
        transport::forwarded::Forwarded,
        workers::host::KeyJob,
    },
};

/// Asynchronous work that the gateway cannot do itself. The shard's event loop starts it after each turn.
#[derive(Debug)]
pub(crate) enum Task {
    /// Runs a future of the handler, then resumes the gateway with its result.
    Await(Awaited),
    /// Executes a command.
    Execute(CommandTask),
    /// Makes another node disconnect sockets, without waiting for the result.
    Evict { node: NodeId, command: Command },
    /// Sends a request to a peer and passes the reply to `handle_fetched`.
    Fetch { read: u64, from: NodeId, request: Bytes },
    /// Makes the session's node disconnect a client whose WebSocket this node forwards.
    DisconnectForwarded(Sid),
    /// Recovers a session.
    Recover(Claimant),
    /// Waits for routing keys.
    Keys(KeyJob),
    /// Serves a client request that another node forwarded.
    Serve(Forwarded),
    /// Reads frames from this WebSocket until it closes.
    ReadWebSocket { key: ConnKey, handle: Rc<WireHandle>, rest: Bytes },
}

/// Messages and tasks that are batched within a turn of the event loop.
pub(super) struct Outgoing {
    /// Messages for this node's shards, indexed by shard number.
    shards: Vec<Vec<Message>>,
    /// Frames for peers, each with its lane.
    frames: Vec<(NodeId, u8, Bytes)>,
    /// The events among them that a worker's socket must not miss: the index in `frames`, and the socket's id as a room.
    addressees: Vec<(usize, RoomKey)>,
    /// Frames for peers that are dropped if their lane is full.
    best_effort: Vec<(NodeId, u8, Bytes)>,
    bridge: Vec<Outbound>,
    tasks: Vec<Task>,
}

impl Outgoing {
    pub(super) fn new(env: &Env) -> Outgoing {
        let shards = env.context.shards.iter().map(|_| Vec::new()).collect();
        Outgoing {
            shards,
            frames: Vec::new(),
            addressees: Vec::new(),
            best_effort: Vec::new(),
            bridge: Vec::new(),
            tasks: Vec::new(),
        }
    }

    /// Queues a message for a shard, which may be this one. A shard number that does not exist is ignored.
    pub(super) fn send_to_shard(&mut self, shard: u8, message: Message) {
        if let Some(batch) = self.shards.get_mut(usize::from(shard)) {
            batch.push(message);
        }
    }

    /// Queues a message for every shard other than `except`.
    pub(super) fn send_to_shards(&mut self, except: Option<u8>, message: impl Fn() -> Message) {
        let batches = self.shards.iter_mut().enumerate().filter(|(shard, _)| Some(*shard) != except.map(usize::from));
        batches.for_each(|(_, batch)| batch.push(message()));
    }

    pub(super) fn send_to_peer(&mut self, node: NodeId, lane: u8, frame: Bytes) {
        self.frames.push((node, lane, frame));
    }

    /// Queues an event for a worker's socket. If the mesh refuses it, the socket's node is notified of the loss.
    pub(super) fn send_to_socket(&mut self, node: NodeId, lane: u8, frame: Bytes, socket: RoomKey) {
        self.addressees.push((self.frames.len(), socket));
        self.send_to_peer(node, lane, frame);
    }

    pub(super) fn send_best_effort(&mut self, node: NodeId, lane: u8, frame: Bytes) {
        self.best_effort.push((node, lane, frame));
    }

    pub(super) fn send_to_bridge(&mut self, message: Outbound) {
        self.bridge.push(message);
    }

    pub(super) fn spawn(&mut self, task: Task) {
        self.tasks.push(task);
    }

    pub(super) fn take_tasks(&mut self) -> Vec<Task> {
        std::mem::take(&mut self.tasks)
    }

    /// Sends all batches. Returns the peer, lane and error of each frame that the mesh refused.
    ///
    /// The shards come first, so that a peer's reaction to a frame cannot overtake a message to them.
    pub(super) fn flush(&mut self, env: &Env, tally: &mut Tally) -> Vec<(NodeId, u8, SendError)> {
        for (shard, batch) in self.shards.iter_mut().enumerate() {
            if !batch.is_empty() {
                env.context.shards[shard].send_all(batch.drain(..));
            }
        }
        self.flush_bridge(env);
        if self.best_effort.is_empty() && self.frames.is_empty() {
            return Vec::new();
        }
        let (best_effort, frames) = (std::mem::take(&mut self.best_effort), std::mem::take(&mut self.frames));
        let addressees = std::mem::take(&mut self.addressees);
        let Some(mesh) = &env.context.mesh else { return Vec::new() };
        let lanes: Vec<(NodeId, u8)> = frames.iter().map(|(node, lane, _)| (*node, *lane)).collect();
        let (unreached, sent) = mesh.transmit(|mesh| (mesh.send_spare(best_effort), mesh.send_batch(frames)));
        tally.unreached += unreached as u64;
        let Err(refused) = sent else { return Vec::new() };
        tally.dropped.extend(std::iter::repeat_n(DropReason::Mesh, refused.failures.len()));
        for (at, _) in &refused.failures {
            if let Ok(found) = addressees.binary_search_by_key(at, |(index, _)| *index) {
                env.context.workers.external().note_unsent(lanes[*at].0, addressees[found].1.room());
            }
        }
        let failures = refused.failures.into_iter();
        failures.filter_map(|(at, error)| lanes.get(at).map(|(node, lane)| (*node, *lane, error))).collect()
    }

    fn flush_bridge(&mut self, env: &Env) {
        let (Some(bridge), false) = (&env.context.outbound, self.bridge.is_empty()) else { return };
        export::send(&env.context, bridge, self.bridge.drain(..).map(Export::Message));
    }
}
