//! The steps of the merge model.

use super::state::State;

/// One step of the merge model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Send { node: u8, message: u8, arrives: bool },
    Reply { message: u8 },
    Replicate { node: u8 },
    Commit { node: u8 },
    Deliver { node: u8 },
    TakeOver { node: u8 },
    Replace { node: u8, with: u8 },
    Begin { node: u8 },
    Subscribe { node: u8, owner: u8, follows_owner: bool },
    Merge { node: u8, to: u8, message: u8 },
    StepDown { node: u8, to: u8 },
    Offer { node: u8 },
    Partition { side: u8 },
    EndPartition,
    Crash { node: u8, keeps_disk: bool },
}

/// The steps possible in one state, each with its resulting state.
pub(crate) type Steps = Vec<(Action, State)>;
