//! Describes the steps of the merge model for the report. Nodes are letters; messages and epochs are numbers.

use super::{
    action::Action,
    state::{Node, State},
};
use crate::describe::name;

/// Describes a step; `state` is its result.
pub(super) fn step(action: Action, state: &State) -> String {
    let epoch = |node: u8| state.node(node).epoch;
    let newest = |node: u8| match state.node(node).log.entries().last() {
        Some(entry) if entry.history_only => "as history",
        Some(_) | None => "as a new message",
    };
    let delivery =
        |node: u8| match state.node(state.node(node).owner).log.entries().get(usize::from(state.node(node).at) - 1) {
            Some(entry) if entry.history_only => format!("sent a gap instead of message {}", entry.message),
            Some(entry) => format!("sent message {}", entry.message),
            None => String::new(),
        };
    match action {
        Action::Send { node, message, arrives: false } => {
            format!("message {message}, which {} sends in epoch {}, is lost", name(node), epoch(node))
        }
        Action::Send { node, message, arrives: true } => {
            let owner = state.node(node).owner;
            format!("{} appends message {message} from {} {}", name(owner), name(node), newest(owner))
        }
        Action::Reply { message } => format!("the publisher of message {message} learns that it was committed"),
        Action::Replicate { node } => {
            let Node { log, owner, .. } = *state.node(node);
            format!("{} has replicated {} frames of {}", name(node), log.len(), name(owner))
        }
        Action::Commit { node } => format!("{} commits a frame; its own member is {}", name(node), delivery(node)),
        Action::Deliver { node } => format!("the member of {} is {}", name(node), delivery(node)),
        Action::TakeOver { node } => format!("{} takes over epoch {}", name(node), epoch(node)),
        Action::Replace { node, with } => format!("{} makes {} its replica", name(node), name(with)),
        Action::Begin { node } => format!("{} starts epoch {} alone", name(node), epoch(node)),
        Action::Subscribe { node, owner, follows_owner } => {
            let how = if follows_owner { "follows its owner and" } else { "leaves its owner and" };
            format!("{} {how} subscribes to {} in epoch {}", name(node), name(owner), epoch(node))
        }
        Action::Merge { node, to, message } => {
            format!(
                "{} yields and sends message {message} to {}, which appends it {}",
                name(node),
                name(to),
                newest(to)
            )
        }
        Action::StepDown { node, to } => format!("{} has merged its log and subscribes to {}", name(node), name(to)),
        Action::Offer { node } => format!("{} offers the messages on its disk to its owner", name(node)),
        Action::Partition { side } => {
            let isolated: String = (0..state.size).filter(|node| side >> node & 1 == 1).map(name).collect();
            format!("the network is partitioned between {isolated} and the other nodes")
        }
        Action::EndPartition => "the partition ends".to_owned(),
        Action::Crash { node, keeps_disk } => {
            format!("{} crashes and restarts {} its disk", name(node), if keeps_disk { "with" } else { "without" })
        }
    }
}
