//! Bugs injected into the term model. The search must find each one, which shows that the invariants detect real
//! errors.
//!
//! Each bug changes exactly one rule.

/// A bug injected into one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Bug {
    /// The owner commits a frame before its replica holds it.
    CommitBeforeAck,
    /// An ack from the previous replica set counts in the new term.
    OldAckCounts,
    /// A member votes for more than one proposal in a term.
    VotesTwice,
    /// A restarted node resumes the role of its previous incarnation.
    RestartedVotes,
    /// The replica takes over without the witness's vote.
    TakeoverAlone,
    /// The replica takes over before it is in sync.
    SyncingTakesOver,
    /// A backfilling replica that has already received its owner's first message proposes the witness as the next
    /// owner.
    SyncingReplicaYields,
    /// A replica that proposed the witness as the next owner keeps accepting frames from the old owner.
    YieldedReplicaAcks,
    /// A replica that has left a term still acks that term's owner.
    FencedOwnerIsAcked,
    /// An owner that has handed over keeps appending and committing frames.
    SealedOwnerContinues,
    /// A new owner commits inherited frames before its replica has acknowledged the new term.
    CommitBeforeFirstAck,
    /// A new owner assumes that its replica already holds the frames that an earlier owner may have committed.
    InheritedCountsAsReplicated,
    /// A new owner starts with its local log even if that log is not in sync.
    NewOwnerWithoutLog,
    /// The commit position that an owner sends in a handover omits the frames that earlier owners may have committed.
    InheritanceForgotten,
    /// A replica that skipped a term counts as in sync in the next one.
    SkippedTermCountsAsInSync,
    /// On a term change, a replica whose log has a missing range drops the frames after that range.
    TailDropped,
    /// After a partition, the losing side joins the other epoch without merging its frames.
    MergeDropsFrames,
}

impl Bug {
    /// Whether the bug makes nodes act on obsolete messages, which the correct rules ignore.
    pub(crate) fn uses_obsolete_messages(self) -> bool {
        matches!(self, Bug::OldAckCounts | Bug::VotesTwice | Bug::RestartedVotes | Bug::FencedOwnerIsAcked)
    }
}
