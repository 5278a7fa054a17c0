//! Bugs injected into the term model. The search must find each one, which shows that the invariants detect real
//! errors.
//!
//! Each bug changes exactly one rule.

/// A bug injected into one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// The owner commits a frame before its replica holds it.
    ReleasedBeforeAck,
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
    MetLetsTakeOver,
    /// A replica that proposed the witness as the next owner keeps accepting frames from the old owner.
    LetGoesOn,
    /// A replica that has left a term still acks that term's owner.
    FencedIsAcked,
    /// An owner that has handed over keeps appending and committing frames.
    SealedGoesOn,
    /// A new owner commits inherited frames before its replica has acknowledged the new term.
    ShownBeforeMet,
    /// Frames that an earlier owner may have committed are assumed to be on the replica.
    ShownUncopied,
    /// A new owner starts with its local log even if that log is not in sync.
    NewOwnerWithoutLog,
    /// The commit position sent in a handover omits the frames that the old owner inherited as committed.
    InheritanceForgotten,
    /// A replica that skipped a term counts as in sync in the next one.
    SkippedCountsAsWhole,
    /// On a term change, a replica whose log has a missing range drops the frames after that range.
    TailDropped,
    /// After a partition, the losing side joins the other lineage without merging its frames.
    HealForgets,
}

impl Flaw {
    /// Every injected bug.
    pub(crate) const ALL: [Flaw; 17] = [
        Flaw::ReleasedBeforeAck,
        Flaw::OldAckCounts,
        Flaw::VotesTwice,
        Flaw::RestartedVotes,
        Flaw::TakeoverAlone,
        Flaw::SyncingTakesOver,
        Flaw::MetLetsTakeOver,
        Flaw::LetGoesOn,
        Flaw::FencedIsAcked,
        Flaw::SealedGoesOn,
        Flaw::ShownBeforeMet,
        Flaw::ShownUncopied,
        Flaw::NewOwnerWithoutLog,
        Flaw::InheritanceForgotten,
        Flaw::SkippedCountsAsWhole,
        Flaw::TailDropped,
        Flaw::HealForgets,
    ];

    /// Whether the bug makes nodes act on obsolete messages, which the correct rules ignore.
    pub(crate) fn heeds_the_past(self) -> bool {
        match self {
            Flaw::OldAckCounts | Flaw::VotesTwice | Flaw::RestartedVotes | Flaw::FencedIsAcked => true,
            Flaw::ReleasedBeforeAck
            | Flaw::TakeoverAlone
            | Flaw::SyncingTakesOver
            | Flaw::MetLetsTakeOver
            | Flaw::LetGoesOn
            | Flaw::SealedGoesOn
            | Flaw::ShownBeforeMet
            | Flaw::ShownUncopied
            | Flaw::NewOwnerWithoutLog
            | Flaw::InheritanceForgotten
            | Flaw::SkippedCountsAsWhole
            | Flaw::TailDropped
            | Flaw::HealForgets => false,
        }
    }
}
