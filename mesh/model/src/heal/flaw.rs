//! Bugs injected into the merge model. The search must find each one.
//!
//! Each bug changes exactly one rule.

/// A bug injected into one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Messages merged from a yielding owner are always delivered as new.
    PastIsNews,
    /// An owner does not track the nodes that left it for another lineage.
    LeaversAreForgotten,
    /// An owner delivers a publish as new although it was sent to another lineage before.
    ElsewhereIsForgotten,
    /// A node that joins an owner starts at a position before the messages merged into that owner.
    NewcomersAreEarly,
    /// A merged message loses its publish id.
    AnotherName,
    /// An owner steps down as soon as the other owner has appended its messages, before they are committed.
    GoesOverEarly,
    /// A yielding successor merges only the frames that it committed itself.
    HeirBringsItsDisk,
    /// A node discards the messages on its disk when it subscribes to an owner.
    DiskIsForgotten,
}

impl Flaw {
    /// Every injected bug.
    pub(crate) const ALL: [Flaw; 8] = [
        Flaw::PastIsNews,
        Flaw::LeaversAreForgotten,
        Flaw::ElsewhereIsForgotten,
        Flaw::NewcomersAreEarly,
        Flaw::AnotherName,
        Flaw::GoesOverEarly,
        Flaw::HeirBringsItsDisk,
        Flaw::DiskIsForgotten,
    ];
}
