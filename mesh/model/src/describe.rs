//! Describes the bounds, steps and violations of the term model for the report.
//!
//! Nodes are letters, and each apostrophe after a letter marks a restart.

use crate::{
    bounds::{Bounds, Changes},
    rules::{Action, Source},
    state::{Member, ReplicaSet, State},
};

/// Describes the bounds of a search.
pub(crate) fn title(bounds: &Bounds) -> String {
    let Bounds { nodes, messages, terms, crashes, forks, changes } = bounds;
    let changes = match changes {
        Changes::Failover => "failover only",
        Changes::All => "failover and handover",
    };
    format!("{nodes} nodes, {messages} messages, {terms} terms, {crashes} crash, {forks} new epoch, {changes}")
}

/// The letter that stands for a node.
pub(crate) fn name(node: u8) -> char {
    char::from(b'A' + node)
}

fn members(replica_set: &ReplicaSet) -> String {
    let label = |member: &Option<Member>| {
        member.map_or_else(
            || "-".to_owned(),
            |member| format!("{}{}", name(member.node), "'".repeat(usize::from(member.generation))),
        )
    };
    replica_set.iter().map(label).collect::<Vec<_>>().join(" ")
}

/// Describes a step; `state` is its result.
pub(crate) fn step(action: Action, state: &State) -> String {
    let at = |node: u8| state.node(node).at;
    match action {
        Action::Append { node, message } => format!("{} appends message {message} in term {}", name(node), at(node)),
        Action::Receive { node, term } => {
            let acked = state.term(term).acked;
            format!("{} receives from the owner of term {term} and acks {acked}", name(node))
        }
        Action::Commit { node } => {
            format!("{} commits frame {} of term {}", name(node), state.term(at(node)).committed, at(node))
        }
        Action::Propose { node, term } => {
            let Some(proposal) = state.terms().get(usize::from(term)) else { return String::new() };
            let verb = if proposal.sealed { "stops and hands over" } else { "proposes" };
            let members = members(&proposal.replica_set);
            format!("{} {verb}: term {term} ({members}) after term {}", name(node), proposal.parent)
        }
        Action::Vote { node, term } => format!("{} votes for term {term} and enters it", name(node)),
        Action::Enter { node, term } => format!("{} learns of term {term} and enters it", name(node)),
        Action::Begin { node, source } => {
            let log = match source {
                Source::Own => "its own log".to_owned(),
                Source::Sealed => "the log from the handover".to_owned(),
                Source::Member(from) => format!("the log of {}", name(from)),
            };
            format!("{} begins term {} with {log}", name(node), at(node))
        }
        Action::Backfill { node, from } => format!("{} backfills its missing range from {}", name(node), name(from)),
        Action::Crash { node } => format!("{} crashes and restarts empty as {}'", name(node), name(node)),
        Action::Fork { node } => format!("{} starts a new epoch alone in term {}", name(node), at(node)),
    }
}
