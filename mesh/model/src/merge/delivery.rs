//! The path of a frame in the merge model: replicated, committed by the owner, then delivered to members in order.
//!
//! An owner commits only frames that its replica holds, and commits nothing while it yields to another owner.

use super::{
    action::{Action, Steps},
    state::{NONE, Node, Publish, Replica, Role, State},
};

/// A replica receives its owner's next frame, or a node delivers the next committed frame to its member.
pub(super) fn receive(state: &State, node: u8, steps: &mut Steps) {
    let Node { role, epoch, owner, log, at, .. } = *state.node(node);
    if role == Role::Owner || state.is_orphan(node) || state.node(owner).epoch != epoch {
        return;
    }
    let leads = state.node(owner);
    let replicates = role == Role::Replica && leads.replica == Replica::Is(node);
    if let Some(entry) = leads.log.entries().get(usize::from(log.len())).filter(|_| replicates) {
        let mut next = *state;
        next.node_mut(node).log.push(*entry);
        steps.push((Action::Replicate { node }, next));
    }
    if let Some(entry) = leads.log.entries().get(usize::from(at)).filter(|_| at < leads.committed) {
        let mut next = *state;
        next.deliver(node, *entry);
        steps.push((Action::Deliver { node }, next));
    }
}

/// An owner commits the next frame that its replica holds.
pub(super) fn commit(state: &State, node: u8, steps: &mut Steps) {
    let Node { log, committed, replica, merging_into: into, .. } = *state.node(node);
    let held = match replica {
        Replica::Alone => log.len(),
        Replica::Is(replica) if state.has_replica(node) => state.node(replica).log.len(),
        Replica::Is(_) | Replica::Dead => 0,
    };
    if let Some(entry) = log.entries().get(usize::from(committed)).filter(|_| into == NONE && committed < held)
        && state.leads(node)
    {
        let mut next = *state;
        next.node_mut(node).committed += 1;
        let (bit, alone) = (1 << entry.message, replica == Replica::Alone);
        next.unreplicated = if alone { next.unreplicated | (bit & !next.committed) } else { next.unreplicated & !bit };
        next.committed |= bit;
        next.deliver(node, *entry);
        if next.publishes[usize::from(entry.message)].by == node {
            next.publishes[usize::from(entry.message)] = Publish::DONE;
        }
        steps.push((Action::Commit { node }, next));
    }
}
