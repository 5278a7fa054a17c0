//! The state of the merge model: what each node holds, and which messages its client has received.
//!
//! A node's knowledge is in [`Node`], and an epoch is only a number. Each node has exactly one
//! client, which is a member of the room.

use std::ops::Range;

/// The maximum number of nodes.
pub(crate) const NODES: usize = 4;
/// The maximum number of messages.
pub(crate) const MESSAGES: usize = 3;
/// Marks an absent node or epoch.
pub(crate) const NONE: u8 = u8::MAX;

/// A message in a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) message: u8,
    /// Whether the message is only stored as history. Clients then receive a gap notice in place of it.
    pub(crate) history_only: bool,
    /// The other epoch to which the message was sent earlier, or [`NONE`] unless there is exactly one. That epoch's
    /// owner knows whether it committed the message.
    pub(crate) earlier_epoch: u8,
}

/// An owner's log, or a replica's copy of it. It has one spare entry so that a duplicate can be detected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log {
    entries: [Entry; MESSAGES + 1],
    len: u8,
}

impl Log {
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries[..usize::from(self.len)]
    }

    /// The entries from index `from` on.
    pub(crate) fn tail_mut(&mut self, from: u8) -> &mut [Entry] {
        &mut self.entries[usize::from(from.min(self.len))..usize::from(self.len)]
    }

    pub(crate) fn len(&self) -> u8 {
        self.len
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.len)] = entry;
        self.len += 1;
    }

    pub(crate) fn truncated(&self, len: u8) -> Log {
        let mut log = Log::default();
        self.entries().iter().take(usize::from(len)).for_each(|entry| log.push(*entry));
        log
    }

    /// The messages at these indices, as a bit set.
    pub(crate) fn messages(&self, indices: Range<u8>) -> u8 {
        let indices = usize::from(indices.start)..usize::from(indices.end.min(self.len));
        self.entries[indices].iter().fold(0, |all, entry| all | 1 << entry.message)
    }

    pub(crate) fn all(&self) -> u8 {
        self.messages(0..self.len)
    }
}

/// A node's role in the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The node appends frames to the log.
    Owner,
    /// The node stores a copy of its owner's log.
    Replica,
    /// The node only delivers committed frames to its client.
    Subscriber,
}

/// The node that must hold a frame before the owner commits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replica {
    /// The owner has no replica.
    Alone,
    Is(u8),
    /// The replica has crashed.
    Dead,
}

/// One node's memory of the slot, and its disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node {
    pub(crate) role: Role,
    /// The node's epoch; [`NONE`] after a restart.
    pub(crate) epoch: u8,
    /// The owner of the node's term, possibly the node itself; [`NONE`] if that owner has crashed.
    pub(crate) owner: u8,
    /// Whether the rest of the replica set has entered a later term without this node, which then gets no votes and no
    /// acks.
    pub(crate) fenced: bool,
    /// The log of an owner or a replica.
    pub(crate) log: Log,
    /// For an owner: the commit position.
    pub(crate) committed: u8,
    /// Frames up to this position may have been committed by an earlier owner.
    pub(crate) base: u8,
    /// For an owner: frames up to this position may have been delivered to members that are now in another epoch.
    pub(crate) delivered_elsewhere: u8,
    pub(crate) replica: Replica,
    /// For an owner: the other owner that it is merging its log into.
    pub(crate) merging_into: u8,
    /// The log position up to which this node's client has received frames in the current epoch.
    pub(crate) at: u8,
    /// The messages delivered to this node's client, as a bit set.
    pub(crate) delivered: u8,
    /// Messages on disk that have not been offered to an owner yet, as a bit set.
    pub(crate) disk: u8,
}

impl Node {
    /// A node that just started.
    pub(crate) const EMPTY: Node = Node {
        role: Role::Subscriber,
        epoch: NONE,
        owner: NONE,
        fenced: false,
        log: Log { entries: [Entry { message: 0, history_only: false, earlier_epoch: 0 }; MESSAGES + 1], len: 0 },
        committed: 0,
        base: 0,
        delivered_elsewhere: 0,
        replica: Replica::Alone,
        merging_into: NONE,
        at: 0,
        delivered: 0,
        disk: 0,
    };

    /// The messages of the node's log that are on its disk.
    pub(crate) fn stored(&self) -> u8 {
        match self.role {
            Role::Owner => self.log.messages(0..self.committed),
            // A replica stores only the frames that it knows to be committed.
            Role::Replica => self.log.messages(0..self.at),
            Role::Subscriber => 0,
        }
    }

    /// For an owner: the position up to which it or its predecessor committed frames.
    pub(crate) fn maybe_committed(&self) -> u8 {
        self.committed.max(self.delivered_elsewhere)
    }

    /// Subscribes to `owner`. The messages stored so far stay on disk, because no other node may have them.
    pub(crate) fn subscribe(&mut self, owner: u8, epoch: u8, at: u8) {
        let (delivered, disk) = (self.delivered, self.disk | self.stored());
        *self = Node { owner, epoch, at, delivered, disk, ..Node::EMPTY };
    }
}

/// A publish whose publisher has not received a reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Publish {
    /// The publishing node; [`NONE`] after the reply, or if the publisher crashed.
    pub(crate) by: u8,
    /// The epochs whose owners the message was sent to, as a bit set.
    pub(crate) sent: u8,
}

impl Publish {
    /// A publish that is not pending.
    pub(crate) const DONE: Publish = Publish { by: NONE, sent: 0 };
}

/// One state of the merge model.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State {
    pub(crate) nodes: [Node; NODES],
    /// The number of nodes in use.
    pub(crate) size: u8,
    pub(crate) publishes: [Publish; MESSAGES],
    pub(crate) published: u8,
    pub(crate) epochs: u8,
    /// The nodes on one side of the partition, as a bit set; 0 if there is no partition.
    pub(crate) partition: u8,
    pub(crate) partitions: u8,
    pub(crate) crashes: u8,
    /// The messages committed in any epoch, as a bit set.
    pub(crate) committed: u8,
    /// The committed messages that were never replicated. They are lost if their owner's disk is lost.
    pub(crate) unreplicated: u8,
    /// Whether any client has received a message twice.
    pub(crate) repeated: bool,
}

impl State {
    pub(crate) fn node(&self, node: u8) -> &Node {
        &self.nodes[usize::from(node)]
    }

    pub(crate) fn node_mut(&mut self, node: u8) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    /// The messages that any node holds, as a bit set.
    pub(crate) fn held(&self) -> u8 {
        self.nodes.iter().fold(0, |held, node| held | node.log.all() | node.disk)
    }

    pub(crate) fn reaches(&self, one: u8, other: u8) -> bool {
        (self.partition >> one ^ self.partition >> other) & 1 == 0
    }

    /// Whether `node` is an owner that has not been fenced.
    pub(crate) fn leads(&self, node: u8) -> bool {
        self.node(node).role == Role::Owner && !self.node(node).fenced
    }

    /// Whether the owner of `node` has crashed or is unreachable.
    pub(crate) fn is_orphan(&self, node: u8) -> bool {
        let owner = self.node(node).owner;
        owner == NONE || !self.reaches(node, owner)
    }

    /// Whether `node` has a reachable replica that accepts its frames.
    pub(crate) fn has_replica(&self, node: u8) -> bool {
        let Node { replica: Replica::Is(replica), epoch, .. } = *self.node(node) else { return false };
        let copy = self.node(replica);
        let copies = copy.role == Role::Replica && copy.owner == node && copy.epoch == epoch && !copy.fenced;
        copies && self.reaches(node, replica)
    }

    /// Aborts each merge whose target is no longer a reachable owner, as every node eventually would.
    pub(crate) fn abort_stale_merges(&mut self) {
        for node in 0..self.nodes.len() {
            let into = self.nodes[node].merging_into;
            let node = u8::try_from(node).unwrap_or(NONE);
            if into != NONE && !(self.leads(into) && self.node(into).merging_into == NONE && self.reaches(node, into)) {
                self.node_mut(node).merging_into = NONE;
            }
        }
    }

    /// Delivers `entry` to the client of `node` and advances the client's position.
    pub(crate) fn deliver(&mut self, node: u8, entry: Entry) {
        let me = self.node_mut(node);
        let bit = 1 << entry.message;
        me.at += 1;
        if !entry.history_only {
            let again = me.delivered & bit != 0;
            me.delivered |= bit;
            self.repeated |= again;
        }
    }

    /// A hash of the state.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend([self.published, self.epochs, self.partition, self.partitions, self.crashes, self.committed]);
        bytes.extend([self.unreplicated, u8::from(self.repeated)]);
        for node in &self.nodes {
            let replica = match node.replica {
                Replica::Alone => NONE,
                Replica::Is(node) => node,
                Replica::Dead => NONE - 1,
            };
            bytes.extend([
                node.role as u8 | u8::from(node.fenced) << 2,
                node.epoch,
                node.owner,
                replica,
                node.merging_into,
            ]);
            bytes.extend([
                node.committed,
                node.base,
                node.delivered_elsewhere,
                node.at,
                node.delivered,
                node.disk,
                node.log.len,
            ]);
            bytes.extend(
                node.log
                    .entries()
                    .iter()
                    .flat_map(|entry| [entry.message | u8::from(entry.history_only) << 4, entry.earlier_epoch]),
            );
        }
        bytes.extend(self.publishes.iter().flat_map(|publish| [publish.by, publish.sent]));
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}
