//! The rules of the merge model: every step that any node may take while a slot has several epochs.
//!
//! Assumptions:
//! - Only one owner per epoch can commit new frames, and its successor has every committed frame. The term model
//!   verifies both.
//! - A node leaves an owner only if that owner is unreachable, has crashed, or has joined another epoch first.

use super::{
    action::{Action, Steps},
    bugs::Bug,
    delivery::{commit, receive},
    state::{Entry, Log, MESSAGES, NODES, NONE, Node, Publish, Replica, Role, State},
};

/// The limits of a search. There is at most one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) nodes: u8,
    pub(crate) messages: u8,
    /// The number of epochs, including the first one.
    pub(crate) epochs: u8,
    pub(crate) crashes: u8,
}

/// The merge model, optionally with one injected bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergeRules {
    pub(crate) bounds: Bounds,
    pub(crate) bug: Option<Bug>,
}

impl MergeRules {
    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The initial state: one epoch with node 0 as owner, node 1 as replica and the other nodes as subscribers.
    pub(super) fn first(&self) -> State {
        let subscriber = Node { epoch: 0, owner: 0, ..Node::EMPTY };
        let mut nodes = [subscriber; NODES];
        nodes[0] = Node { role: Role::Owner, replica: Replica::Is(1), ..subscriber };
        nodes[1].role = Role::Replica;
        let publishes = [Publish::DONE; MESSAGES];
        State {
            nodes,
            size: self.bounds.nodes,
            publishes,
            published: 0,
            epochs: 1,
            partition: 0,
            partitions: 0,
            crashes: 0,
            committed: 0,
            unreplicated: 0,
            repeated: false,
        }
    }

    /// Fills `steps` with every step possible in `state` and its resulting state.
    pub(super) fn all_steps(&self, state: &State, steps: &mut Steps) {
        steps.clear();
        for node in 0..self.bounds.nodes {
            self.publish(state, node, steps);
            receive(state, node, steps);
            commit(state, node, steps);
            self.take_over(state, node, steps);
            self.replace(state, node, steps);
            self.begin(state, node, steps);
            for other in (0..self.bounds.nodes).filter(|other| *other != node && state.reaches(node, *other)) {
                self.subscribe(state, node, other, steps);
                self.merge(state, node, other, steps);
            }
            offer(state, node, steps);
        }
        self.fail(state, steps);
        steps.iter_mut().for_each(|(_, next)| next.abort_stale_merges());
    }

    /// A publisher sends a message to the owner that it knows, for the first time or as a retry. The message may be
    /// lost.
    fn publish(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { epoch, owner, at, .. } = *state.node(node);
        if owner == NONE {
            return;
        }
        let leads = state.node(owner);
        let receives = leads.role == Role::Owner && leads.epoch == epoch && state.reaches(node, owner);
        for message in 0..self.bounds.messages.min(state.published + 1) {
            let is_new = message == state.published;
            let publish = state.publishes[usize::from(message)];
            if !is_new && publish.by != node {
                continue;
            }
            let mut sent = *state;
            sent.published += u8::from(is_new);
            sent.publishes[usize::from(message)].by = node;
            if owner != node {
                sent.publishes[usize::from(message)].sent |= 1 << epoch;
                steps.push((Action::Send { node, message, arrives: false }, sent));
            }
            if receives && leads.merging_into == NONE && leads.log.all() >> message & 1 == 0 {
                let mut next = sent;
                next.node_mut(owner).log.push(self.entry(message, epoch, publish));
                steps.push((Action::Send { node, message, arrives: true }, next));
            }
            if receives && !is_new && leads.log.messages(0..at.min(leads.committed)) >> message & 1 == 1 {
                let mut next = *state;
                next.publishes[usize::from(message)] = Publish::DONE;
                steps.push((Action::Reply { message }, next));
            }
        }
    }

    /// The log entry for a publish. The entry is history only if the publish was also sent to another epoch, which may
    /// have delivered it.
    fn entry(&self, message: u8, epoch: u8, publish: Publish) -> Entry {
        let others = publish.sent & !(1 << epoch);
        let doubt = if others.count_ones() == 1 { u8::try_from(others.trailing_zeros()).unwrap_or(NONE) } else { NONE };
        Entry { message, history_only: others != 0 && !self.has(Bug::EarlierSendIsForgotten), earlier_epoch: doubt }
    }

    /// A replica takes over within its epoch and picks a subscriber as the new replica.
    fn take_over(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { role, epoch, owner, fenced, log, base, at, .. } = *state.node(node);
        if role != Role::Replica || fenced || log.len() < base || !state.is_orphan(node) {
            return;
        }
        if let Some(with) = self.subscriber(state, node, epoch) {
            let mut next = *state;
            if owner != NONE {
                next.node_mut(owner).fenced = true;
            }
            let me = next.node_mut(node);
            (me.role, me.owner, me.replica) = (Role::Owner, node, Replica::Is(with));
            (me.committed, me.base, me.delivered_elsewhere) = (at, log.len(), log.len());
            next.node_mut(with).become_replica(node, log.truncated(at), log.len());
            steps.push((Action::TakeOver { node }, next));
        }
    }

    /// An owner whose replica is missing or does not respond picks a new one.
    fn replace(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { epoch, replica, log, committed, base, merging_into: into, .. } = *state.node(node);
        if !state.leads(node) || into != NONE || state.has_replica(node) {
            return;
        }
        if let Some(with) = self.subscriber(state, node, epoch) {
            let mut next = *state;
            if let Replica::Is(before) = replica
                && state.node(before).owner == node
            {
                next.node_mut(before).fenced = true;
            }
            next.node_mut(node).replica = Replica::Is(with);
            next.node_mut(with).become_replica(node, log.truncated(committed), base);
            steps.push((Action::Replace { node, with }, next));
        }
    }

    /// A reachable node in the same epoch that is neither owner nor replica.
    fn subscriber(&self, state: &State, node: u8, epoch: u8) -> Option<u8> {
        let follows = |other: &u8| state.node(*other).role == Role::Subscriber && state.node(*other).epoch == epoch;
        (0..self.bounds.nodes).filter(|other| *other != node && state.reaches(node, *other)).find(follows)
    }

    /// A node starts a new epoch alone.
    fn begin(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { role, epoch, fenced, merging_into: into, at, .. } = *state.node(node);
        let owners = || (0..self.bounds.nodes).filter(|other| state.leads(*other) && state.reaches(node, *other));
        // A node that can reach an owner of its epoch stays in that epoch.
        let ended = || owners().all(|owner| state.node(owner).epoch != epoch);
        let leads_or_may = |other: &u8| state.node(*other).role != Role::Subscriber && state.reaches(node, *other);
        let may = match role {
            Role::Owner if fenced => ended(),
            // An owner that has lost its replica may also be unable to reach the witness, so it may continue without a
            // quorum.
            Role::Owner => into == NONE && state.node(node).replica != Replica::Alone && !state.has_replica(node),
            Role::Replica => (fenced || state.is_orphan(node)) && ended(),
            Role::Subscriber => state.is_orphan(node) && !(0..self.bounds.nodes).any(|other| leads_or_may(&other)),
        };
        if !may || state.epochs >= self.bounds.epochs {
            return;
        }
        let mut next = *state;
        self.leave(&mut next, node);
        let me = next.node_mut(node);
        if role != Role::Owner {
            // This node does not know which members received these frames from the previous owner.
            (me.committed, me.delivered_elsewhere) = (at.min(me.log.len()), me.log.len());
        }
        let (committed, parted) = (me.committed, me.delivered_elsewhere);
        for (entry, index) in me.log.tail_mut(committed).iter_mut().zip(committed..) {
            entry.history_only |= index < parted;
        }
        if me.log.len() == 0 {
            // The node loads the messages from its disk before it appends new ones.
            for message in (0..self.bounds.messages).filter(|message| me.disk >> message & 1 == 1) {
                me.log.push(Entry { message, history_only: true, earlier_epoch: NONE });
            }
            (me.committed, me.delivered_elsewhere, me.disk) = (me.log.len(), me.log.len(), 0);
        }
        (me.role, me.owner, me.epoch, me.fenced) = (Role::Owner, node, state.epochs, false);
        (me.replica, me.at, me.delivered_elsewhere) =
            (Replica::Alone, me.committed, me.delivered_elsewhere.max(me.committed));
        me.base = if self.has(Bug::JoinBeforeMergedFrames) { 0 } else { me.log.len() };
        next.epochs += 1;
        steps.push((Action::Begin { node }, next));
    }

    /// Adds the step in which `node` subscribes to `owner`, which is always allowed within an epoch. To change epochs,
    /// the node must hold nothing that would be lost, and its previous owner must be unable to merge messages that the
    /// node's client has already received.
    fn subscribe(&self, state: &State, node: u8, owner: u8, steps: &mut Steps) {
        let (me, other) = (state.node(node), state.node(owner));
        let same = me.epoch == other.epoch;
        let orphan = state.is_orphan(node);
        let went = !orphan && (me.owner == owner || state.node(me.owner).owner == owner);
        let may = match me.role {
            _ if same => me.owner != owner || me.fenced,
            Role::Owner => false,
            Role::Replica => went,
            Role::Subscriber => orphan || went,
        };
        if !may || !state.leads(owner) || state.leads(node) || (!same && other.committed < other.base) {
            return;
        }
        let (epoch, at) = (other.epoch, if same { me.at } else { other.committed });
        let mut next = *state;
        self.leave(&mut next, node);
        next.node_mut(node).subscribe(owner, epoch, at);
        // The node resends its pending publishes to the new owner before it receives anything from that owner.
        for publish in next.publishes.iter_mut().filter(|publish| publish.by == node) {
            publish.sent |= 1 << epoch;
        }
        if self.has(Bug::DiskIsForgotten) {
            next.node_mut(node).disk = 0;
        }
        steps.push((Action::Subscribe { node, owner, follows_owner: went && !same }, next));
    }

    /// Records at the old owner how far the leaving `node` has read. A real owner learns this before it merges its log
    /// into another epoch.
    fn leave(&self, state: &mut State, node: u8) {
        let Node { owner, epoch, at, .. } = *state.node(node);
        if ![NONE, node].contains(&owner) && !self.has(Bug::LeaversAreForgotten) {
            let left = state.node_mut(owner);
            if left.role == Role::Owner && left.epoch == epoch {
                left.delivered_elsewhere = left.delivered_elsewhere.max(at);
            }
        }
    }

    /// An owner yields to the owner of another epoch: it sends the frames that the other lacks, and steps down once
    /// they are all committed there.
    fn merge(&self, state: &State, node: u8, to: u8, steps: &mut Steps) {
        let (me, other) = (state.node(node), state.node(to));
        let may = state.leads(node) && state.leads(to) && me.epoch != other.epoch && other.merging_into == NONE;
        if !may || ![NONE, to].contains(&me.merging_into) || me.disk != 0 {
            return;
        }
        // Frames that the previous owner may have committed are not on this node's disk until they are committed again.
        let upto = if self.has(Bug::InheritedFramesNotMerged) { me.committed } else { me.maybe_committed() };
        let (own_messages, other_messages) = (me.log.messages(0..upto), other.log.all());
        let again = self.has(Bug::PublishIdIsLost) && me.merging_into == NONE;
        let lacks = |entry: &Entry| again || other_messages >> entry.message & 1 == 0;
        let committed = me.log.entries().iter().zip(0..upto);
        if let Some((entry, index)) = committed.into_iter().find(|(entry, _)| lacks(entry)) {
            let settled = entry.earlier_epoch == other.epoch && index >= me.delivered_elsewhere;
            let past = (index < me.delivered_elsewhere || (entry.history_only && !settled))
                && !self.has(Bug::HistoryDeliveredAsNew);
            let mut next = *state;
            next.node_mut(node).merging_into = to;
            let other = next.node_mut(to);
            other.log.push(Entry { message: entry.message, history_only: past, earlier_epoch: NONE });
            if !past && !self.has(Bug::JoinBeforeMergedFrames) {
                other.base = other.log.len();
            }
            steps.push((Action::Merge { node, to, message: entry.message }, next));
            return;
        }
        let there = if self.has(Bug::StepsDownEarly) { other_messages } else { other.log.messages(0..other.committed) };
        if own_messages & !there == 0 && other.committed >= other.base {
            let mut next = *state;
            next.node_mut(node).subscribe(to, other.epoch, other.committed);
            next.node_mut(node).disk = 0;
            steps.push((Action::StepDown { node, to }, next));
        }
    }
}

/// A node offers the messages on its disk to the owner, which appends the missing ones as history. The disk is then
/// cleared.
fn offer(state: &State, node: u8, steps: &mut Steps) {
    let Node { disk, owner, epoch, .. } = *state.node(node);
    if disk == 0 || state.is_orphan(node) || !state.leads(owner) || state.node(owner).epoch != epoch {
        return;
    }
    let Node { log, committed, merging_into: into, .. } = *state.node(owner);
    let mut next = *state;
    if disk & !log.messages(0..committed) == 0 {
        next.node_mut(node).disk = 0;
    } else if disk & !log.all() != 0 && into == NONE {
        let message = u8::try_from((disk & !log.all()).trailing_zeros()).unwrap_or(NONE);
        next.node_mut(owner).log.push(Entry { message, history_only: true, earlier_epoch: NONE });
    } else {
        return;
    }
    steps.push((Action::Offer { node }, next));
}

impl Node {
    /// Becomes the replica of `owner`. Frames up to `base` may have been committed before.
    fn become_replica(&mut self, owner: u8, log: Log, base: u8) {
        (self.role, self.owner, self.fenced, self.log, self.base) = (Role::Replica, owner, false, log, base);
    }
}
