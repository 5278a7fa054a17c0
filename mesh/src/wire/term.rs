//! The election and replication messages of a slot's replica set, and their encoding.
//!
//! A `TermMessage` is sent inside `Control::Slot`.
//!
//! A link connects two specific incarnations, so messages carry no sender or receiver generation. A lagging shard,
//! however, sends on whichever link is current. A later incarnation may therefore receive a message meant for its
//! predecessor, and must check that it is in the replica set. Decoding never panics.

use bincode::{BorrowDecode, Encode};

use crate::NodeId;

/// One incarnation of a node: a process from its start to its exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// The node.
    pub node: NodeId,
    /// The generation of the node's process, which increases with every restart.
    pub generation: u64,
}

/// Identifies a term. The default value stands for no term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, BorrowDecode)]
pub struct TermId {
    /// Increases within an epoch; a node never returns to a lower number.
    pub number: u32,
    /// The epoch that the term belongs to.
    pub lineage: u64,
}

/// The replica set of a term. In a cluster of fewer than three nodes, the last roles are empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, BorrowDecode)]
pub struct ReplicaSet {
    /// The slot's leader, which assigns offsets.
    pub owner: Incarnation,
    /// The node that must hold a frame before the owner commits it.
    pub replica: Option<Incarnation>,
    /// The node that only votes in elections.
    pub witness: Option<Incarnation>,
}

/// A term of a slot. It is elected once a quorum of the previous term's members has voted for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, BorrowDecode)]
pub struct Term {
    /// The term's id.
    pub id: TermId,
    /// The term whose members elected this one; equal to `id` if this term starts an epoch.
    pub parent: TermId,
    /// The term's replica set.
    pub triple: ReplicaSet,
}

/// An election or replication message between the members of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub enum TermMessage {
    /// Requests a vote for `next`, and casts the sender's own.
    Ask {
        /// The sender's current term, for receivers that do not know it yet.
        term: Term,
        /// The proposed term.
        next: Term,
    },
    /// Announces that this term has been elected.
    Exists(Term),
    /// Owner → replica and witness: the owner has started this term.
    Began {
        /// The term.
        term: Term,
        /// Frames up to this offset are committed; later ones are replicated one by one.
        from: u64,
        /// The term in which the frame at `from` got its offset.
        stamped: TermId,
        /// Frames up to this offset may have been committed by earlier owners.
        base: u64,
    },
    /// Replica or witness → owner: the sender has entered this term. A replica also holds every frame from the term's
    /// start up to `n`.
    Ack {
        /// The term.
        term: TermId,
        /// The offset of the replica's last frame; `None` if the sender stores no frames.
        n: Option<u64>,
        /// The replica also holds all earlier frames, so it is in sync.
        whole: bool,
    },
    /// Owner → replica: the commit position.
    Shown {
        /// The owner's term.
        term: TermId,
        /// The offset of the last committed frame.
        n: u64,
    },
    /// Owner → owner of another epoch, after a partition: the sender yields and requests to merge into the receiver's
    /// epoch.
    Yield {
        /// The sender's current term, which the merge ends.
        term: Term,
    },
    /// Accepts a `Yield`. The surviving term's number is above that of the yielding one.
    Welcome {
        /// The surviving term.
        term: Term,
        /// The epochs that the surviving log has frames of.
        known: Known,
    },
}

/// The epochs that a slot's log has frames of, oldest first, each with its last offset; padded with zeros.
pub type Known = [(u64, u64); KNOWN];

/// The number of epochs that [`Known`] lists. A log rarely spans more, because each new epoch takes a failure of two
/// nodes within the history's retention.
pub const KNOWN: usize = 8;

impl ReplicaSet {
    /// The replica set of an owner without other members.
    pub(crate) fn alone(owner: Incarnation) -> ReplicaSet {
        ReplicaSet { owner, replica: None, witness: None }
    }

    /// The members of the replica set.
    pub fn members(&self) -> impl Iterator<Item = Incarnation> + use<> {
        [Some(self.owner), self.replica, self.witness].into_iter().flatten()
    }

    /// Whether this incarnation is in the replica set.
    pub fn has(&self, incarnation: Incarnation) -> bool {
        self.members().any(|member| member == incarnation)
    }

    /// Votes that the next term needs: two, or one where there is only one member.
    pub fn quorum(&self) -> usize {
        self.members().count().min(2)
    }
}

impl Encode for Incarnation {
    fn encode<E: bincode::enc::Encoder>(&self, encoder: &mut E) -> Result<(), bincode::error::EncodeError> {
        (self.node.0, self.generation).encode(encoder)
    }
}

impl<'de, C> BorrowDecode<'de, C> for Incarnation {
    fn borrow_decode<D: bincode::de::BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Incarnation, bincode::error::DecodeError> {
        let (node, generation) = <(u16, u64)>::borrow_decode(decoder)?;
        Ok(Incarnation { node: NodeId(node), generation })
    }
}

#[cfg(test)]
mod tests;
