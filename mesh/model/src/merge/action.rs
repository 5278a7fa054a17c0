//! The steps of the merge model.

use super::state::State;

/// One step of the merge model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Send {
        node: u8,
        message: u8,
        arrives: bool,
    },
    Reply {
        message: u8,
    },
    Replicate {
        node: u8,
    },
    Commit {
        node: u8,
    },
    Deliver {
        node: u8,
    },
    TakeOver {
        node: u8,
    },
    Replace {
        node: u8,
        with: u8,
    },
    Begin {
        node: u8,
    },
    /// `node` subscribes to `owner`. `behind` is set if `node` follows its previous owner into the epoch of `owner`.
    Subscribe {
        node: u8,
        owner: u8,
        behind: bool,
    },
    Merge {
        node: u8,
        to: u8,
        message: u8,
    },
    StepDown {
        node: u8,
        to: u8,
    },
    Offer {
        node: u8,
    },
    Partition {
        side: u8,
    },
    EndPartition,
    /// The node loses its memory. Its disk survives if `disk` is set.
    Crash {
        node: u8,
        disk: bool,
    },
}

/// The steps possible in one state, each with its resulting state.
pub(crate) type Steps = Vec<(Action, State)>;
