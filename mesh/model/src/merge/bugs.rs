//! Bugs injected into the merge model. The search must find each one.
//!
//! Each bug changes exactly one rule.

/// A bug injected into one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Bug {
    /// Messages merged from another epoch are always delivered live, even if clients may have received them already.
    HistoryDeliveredAsNew,
    /// An owner does not track the nodes that left it for another epoch.
    LeaversAreForgotten,
    /// An owner delivers a retried publish live, although an earlier attempt went to another epoch and may have been
    /// delivered there.
    EarlierSendIsForgotten,
    /// A node that subscribes to an owner starts reading before the messages that were merged into that owner's log.
    JoinBeforeMergedFrames,
    /// A merged message loses its publish id.
    PublishIdIsLost,
    /// An owner steps down as soon as the other owner has appended its messages, before they are committed.
    StepsDownEarly,
    /// An owner that merges its log into another epoch omits the frames that its predecessor committed.
    InheritedFramesNotMerged,
    /// A node discards the messages on its disk when it subscribes to an owner.
    DiskIsForgotten,
}
