//! Bugs injected into the merge model. The search must find each one.
//!
//! Each bug changes exactly one rule.

/// A bug injected into one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// Messages merged from a yielding owner are always delivered as new.
    HistoryDeliveredAsNew,
    /// An owner does not track the nodes that left it for another lineage.
    LeaversAreForgotten,
    /// An owner delivers a publish as new although it was sent to another lineage before.
    EarlierSendIsForgotten,
    /// A node that joins an owner starts at a position before the messages merged into that owner.
    JoinBeforeMergedFrames,
    /// A merged message loses its publish id.
    PublishIdIsLost,
    /// An owner steps down as soon as the other owner has appended its messages, before they are committed.
    StepsDownEarly,
    /// A yielding successor merges only the frames that it committed itself.
    InheritedFramesNotMerged,
    /// A node discards the messages on its disk when it subscribes to an owner.
    DiskIsForgotten,
}

impl Bug {
    /// Every injected bug.
    pub(crate) const ALL: [Bug; 8] = [
        Bug::HistoryDeliveredAsNew,
        Bug::LeaversAreForgotten,
        Bug::EarlierSendIsForgotten,
        Bug::JoinBeforeMergedFrames,
        Bug::PublishIdIsLost,
        Bug::StepsDownEarly,
        Bug::InheritedFramesNotMerged,
        Bug::DiskIsForgotten,
    ];
}
