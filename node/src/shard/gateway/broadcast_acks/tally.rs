//! The reports that one broadcast with acknowledgements has received so far, and the nodes that it still waits for.

use std::collections::BTreeMap;

use mesh::NodeId;

use crate::{
    logging::log_limit::warn_limited,
    shard::{
        handler::{Answers, Progress, host::Observer},
        message::broadcast_ack::AckReport,
    },
};

/// Maximum bytes of collected replies. A client whose reply does not fit is counted as timed out.
const ANSWERS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The acks and reports collected so far for one broadcast.
pub(super) struct AckTally {
    /// Nodes whose reports are incomplete.
    waiting: BTreeMap<NodeId, Waiting>,
    /// The number of parts that the broadcast was sent in. Every shard reports on each part.
    parts: usize,
    /// The number of nodes with a shard that has not reported its client count. A node that is lost before reporting
    /// stays in this number.
    uncounted: usize,
    /// Bytes of replies that may still be collected.
    bytes_left: usize,
    collected: Answers,
    observer: Option<Observer>,
}

/// The reports that one node still owes.
#[derive(Default)]
struct Waiting {
    /// The number of `AckReport::Sent` reports still expected from the node. `None` until the first one states how many
    /// shards it has.
    counts: Option<usize>,
    /// Clients that have neither replied nor timed out.
    clients: usize,
}

impl AckTally {
    /// Collects the replies of these nodes' clients, with room for at least one reply of `max_payload` bytes.
    pub(super) fn new(nodes: impl Iterator<Item = NodeId>, parts: usize, max_payload: usize) -> AckTally {
        let waiting: BTreeMap<_, _> = nodes.map(|node| (node, Waiting::default())).collect();
        let (uncounted, bytes_left) = (waiting.len(), ANSWERS_BYTES_MAX.max(max_payload));
        AckTally { waiting, parts, uncounted, bytes_left, collected: Answers::default(), observer: None }
    }

    /// Passes replies to `observer` instead of collecting them.
    pub(super) fn observed_by(self, observer: Option<Observer>) -> AckTally {
        AckTally { observer, ..self }
    }

    /// Adds the report of a shard.
    pub(super) fn add(&mut self, from: NodeId, report: AckReport) {
        let Some(waiting) = self.waiting.get_mut(&from) else { return };
        match report {
            AckReport::Sent { clients, shards } => {
                let outstanding = waiting.counts.unwrap_or(usize::from(shards) * self.parts);
                waiting.counts = Some(outstanding.saturating_sub(1));
                waiting.clients += clients;
                self.collected.asked += clients;
                self.uncounted -= usize::from(outstanding == 1);
                if let (Some(observer), 1, 0) = (&mut self.observer, outstanding, self.uncounted) {
                    observer(Progress::Counted(self.collected.asked));
                }
            }
            AckReport::Ack(args) => {
                waiting.clients = waiting.clients.saturating_sub(1);
                if let Some(observer) = &mut self.observer {
                    observer(Progress::Reply(args));
                } else if let Some(left) = self.bytes_left.checked_sub(args.weight()) {
                    self.bytes_left = left;
                    self.collected.answers.push(args);
                } else {
                    self.collected.silent += 1;
                    warn_limited!(
                        "the replies to one broadcast exceed 8 MiB and socketio.max_payload; dropping a reply"
                    );
                }
            }
            AckReport::NoAck => {
                waiting.clients = waiting.clients.saturating_sub(1);
                self.collected.silent += 1;
            }
        }
        if waiting.counts == Some(0) && waiting.clients == 0 {
            self.waiting.remove(&from);
        }
    }

    /// Stops waiting for a node.
    pub(super) fn give_up(&mut self, node: NodeId, name: String) {
        if let Some(waiting) = self.waiting.remove(&node) {
            self.collected.silent += waiting.clients;
            self.collected.unheard.push(name);
        }
    }

    /// The nodes whose reports are incomplete.
    pub(super) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.waiting.keys().copied()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn into_answers(self) -> Answers {
        self.collected
    }
}
