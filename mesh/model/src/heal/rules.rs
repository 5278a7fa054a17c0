//! The rules of the merge model: every step that any node may take while a slot has several lineages.
//!
//! Assumptions:
//! - Only one owner per lineage can commit new frames, and its successor has every committed frame. The term model
//!   verifies both.
//! - A node leaves an owner only if that owner is unreachable, has crashed, or has joined another lineage first.

use super::{
    flaw::Flaw,
    showing::{keep, show},
    state::{Entry, Log, MESSAGES, NODES, NONE, Node, Publish, Replica, Role, State},
};

/// The limits of a search. There is at most one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) nodes: u8,
    pub(crate) messages: u8,
    /// The number of lineages, including the first one.
    pub(crate) lineages: u8,
    pub(crate) crashes: u8,
}

/// The merge model, optionally with one injected bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heal {
    pub(crate) bounds: Bounds,
    pub(crate) flaw: Option<Flaw>,
}

/// One step of the merge model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Send {
        node: u8,
        message: u8,
        arrives: bool,
    },
    Answer {
        message: u8,
    },
    Copy {
        node: u8,
    },
    Show {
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
    /// `node` subscribes to `owner`; `behind` is set if its previous owner joined that lineage first.
    Follow {
        node: u8,
        owner: u8,
        behind: bool,
    },
    Bring {
        node: u8,
        to: u8,
        message: u8,
    },
    GoOver {
        node: u8,
        to: u8,
    },
    Offer {
        node: u8,
    },
    Cut {
        side: u8,
    },
    Reunite,
    /// The node loses its memory. Its disk survives if `disk` is set.
    Crash {
        node: u8,
        disk: bool,
    },
}

/// The steps possible in one state, each with its resulting state.
pub(crate) type Steps = Vec<(Action, State)>;

impl Heal {
    pub(super) fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// The initial state: one lineage with node 0 as owner, node 1 as replica and the other nodes as subscribers.
    pub(super) fn first(&self) -> State {
        let follower = Node { lineage: 0, owner: 0, ..Node::EMPTY };
        let mut nodes = [follower; NODES];
        nodes[0] = Node { role: Role::Leads, replica: Replica::Is(1), ..follower };
        nodes[1].role = Role::Copies;
        let publishes = [Publish::ANSWERED; MESSAGES];
        State {
            nodes,
            size: self.bounds.nodes,
            publishes,
            published: 0,
            lineages: 1,
            cut: 0,
            cuts: 0,
            crashes: 0,
            public: 0,
            lone: 0,
            repeated: false,
        }
    }

    /// Fills `steps` with every step possible in `state` and its resulting state.
    pub(super) fn all_steps(&self, state: &State, steps: &mut Steps) {
        steps.clear();
        for node in 0..self.bounds.nodes {
            self.publish(state, node, steps);
            keep(state, node, steps);
            show(state, node, steps);
            self.take_over(state, node, steps);
            self.replace(state, node, steps);
            self.begin(state, node, steps);
            for other in (0..self.bounds.nodes).filter(|other| *other != node && state.reaches(node, *other)) {
                self.follow(state, node, other, steps);
                self.bring(state, node, other, steps);
            }
            offer(state, node, steps);
        }
        self.fail(state, steps);
        steps.iter_mut().for_each(|(_, next)| next.tidy());
    }

    /// A publisher sends a message to the owner that it knows, for the first time or as a retry. The message may be
    /// lost.
    fn publish(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { lineage, owner, at, .. } = *state.node(node);
        if owner == NONE {
            return;
        }
        let leads = state.node(owner);
        let hears = leads.role == Role::Leads && leads.lineage == lineage && state.reaches(node, owner);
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
                sent.publishes[usize::from(message)].sent |= 1 << lineage;
                steps.push((Action::Send { node, message, arrives: false }, sent));
            }
            if hears && leads.into == NONE && leads.log.all() >> message & 1 == 0 {
                let mut next = sent;
                next.node_mut(owner).log.push(self.stamp(message, lineage, publish));
                steps.push((Action::Send { node, message, arrives: true }, next));
            }
            if hears && !is_new && leads.log.messages(0..at.min(leads.shown)) >> message & 1 == 1 {
                let mut next = *state;
                next.publishes[usize::from(message)] = Publish::ANSWERED;
                steps.push((Action::Answer { message }, next));
            }
        }
    }

    /// The log entry for a publish. It is history if it was also sent to another lineage, which may have delivered it.
    fn stamp(&self, message: u8, lineage: u8, publish: Publish) -> Entry {
        let others = publish.sent & !(1 << lineage);
        let doubt = if others.count_ones() == 1 { u8::try_from(others.trailing_zeros()).unwrap_or(NONE) } else { NONE };
        Entry { message, past: others != 0 && !self.has(Flaw::ElsewhereIsForgotten), doubt }
    }

    /// A replica takes over within its lineage and picks a subscriber as the new replica.
    fn take_over(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { role, lineage, owner, fenced, log, base, at, .. } = *state.node(node);
        if role != Role::Copies || fenced || log.len() < base || !state.is_orphan(node) {
            return;
        }
        if let Some(with) = self.follower(state, node, lineage) {
            let mut next = *state;
            if owner != NONE {
                next.node_mut(owner).fenced = true;
            }
            let me = next.node_mut(node);
            (me.role, me.owner, me.replica) = (Role::Leads, node, Replica::Is(with));
            (me.shown, me.base, me.parted) = (at, log.len(), log.len());
            next.node_mut(with).copy(node, log.truncated(at), log.len());
            steps.push((Action::TakeOver { node }, next));
        }
    }

    /// An owner whose replica is missing or does not respond picks a new one.
    fn replace(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { lineage, replica, log, shown, base, into, .. } = *state.node(node);
        if !state.leads(node) || into != NONE || state.is_copied(node) {
            return;
        }
        if let Some(with) = self.follower(state, node, lineage) {
            let mut next = *state;
            if let Replica::Is(before) = replica
                && state.node(before).owner == node
            {
                next.node_mut(before).fenced = true;
            }
            next.node_mut(node).replica = Replica::Is(with);
            next.node_mut(with).copy(node, log.truncated(shown), base);
            steps.push((Action::Replace { node, with }, next));
        }
    }

    /// A reachable node in the same lineage that is neither owner nor replica.
    fn follower(&self, state: &State, node: u8, lineage: u8) -> Option<u8> {
        let follows = |other: &u8| state.node(*other).role == Role::Follows && state.node(*other).lineage == lineage;
        (0..self.bounds.nodes).filter(|other| *other != node && state.reaches(node, *other)).find(follows)
    }

    /// A node starts a new lineage alone.
    fn begin(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { role, lineage, fenced, into, at, .. } = *state.node(node);
        let owners = || (0..self.bounds.nodes).filter(|other| state.leads(*other) && state.reaches(node, *other));
        // A node that can reach an owner of its lineage stays in that lineage.
        let ended = || owners().all(|owner| state.node(owner).lineage != lineage);
        let leads_or_may = |other: &u8| state.node(*other).role != Role::Follows && state.reaches(node, *other);
        let may = match role {
            Role::Leads if fenced => ended(),
            // All other voters may be unreachable.
            Role::Leads => into == NONE && state.node(node).replica != Replica::Alone && !state.is_copied(node),
            Role::Copies => (fenced || state.is_orphan(node)) && ended(),
            Role::Follows => state.is_orphan(node) && !(0..self.bounds.nodes).any(|other| leads_or_may(&other)),
        };
        if !may || state.lineages >= self.bounds.lineages {
            return;
        }
        let mut next = *state;
        self.leave(&mut next, node);
        let me = next.node_mut(node);
        if role != Role::Leads {
            // This node does not know which members received these frames from the previous owner.
            (me.shown, me.parted) = (at.min(me.log.len()), me.log.len());
        }
        let (shown, parted) = (me.shown, me.parted);
        for (entry, place) in me.log.behind(shown).iter_mut().zip(shown..) {
            entry.past |= place < parted;
        }
        if me.log.len() == 0 {
            // The node loads the messages from its disk before it appends new ones.
            for message in (0..self.bounds.messages).filter(|message| me.disk >> message & 1 == 1) {
                me.log.push(Entry { message, past: true, doubt: NONE });
            }
            (me.shown, me.parted, me.disk) = (me.log.len(), me.log.len(), 0);
        }
        (me.role, me.owner, me.lineage, me.fenced) = (Role::Leads, node, state.lineages, false);
        (me.replica, me.at, me.parted) = (Replica::Alone, me.shown, me.parted.max(me.shown));
        me.base = if self.has(Flaw::NewcomersAreEarly) { 0 } else { me.log.len() };
        next.lineages += 1;
        steps.push((Action::Begin { node }, next));
    }

    /// A node subscribes to an owner. This is always allowed within a lineage. Across lineages, the node must hold
    /// nothing that would be lost, and its previous owner must not be able to merge messages that its member already
    /// received.
    fn follow(&self, state: &State, node: u8, owner: u8, steps: &mut Steps) {
        let (me, other) = (state.node(node), state.node(owner));
        let same = me.lineage == other.lineage;
        let orphan = state.is_orphan(node);
        let went = !orphan && (me.owner == owner || state.node(me.owner).owner == owner);
        let may = match me.role {
            _ if same => me.owner != owner || me.fenced,
            Role::Leads => false,
            Role::Copies => went,
            Role::Follows => orphan || went,
        };
        if !may || !state.leads(owner) || state.leads(node) || (!same && other.shown < other.base) {
            return;
        }
        let (lineage, at) = (other.lineage, if same { me.at } else { other.shown });
        let mut next = *state;
        self.leave(&mut next, node);
        next.node_mut(node).follow(owner, lineage, at);
        // Pending publishes are resent before anything else is received.
        for publish in next.publishes.iter_mut().filter(|publish| publish.by == node) {
            publish.sent |= 1 << lineage;
        }
        if self.has(Flaw::DiskIsForgotten) {
            next.node_mut(node).disk = 0;
        }
        steps.push((Action::Follow { node, owner, behind: went && !same }, next));
    }

    /// Records at the old owner how far the leaving node has read. The owner detects this, or is notified, before it
    /// yields.
    fn leave(&self, state: &mut State, node: u8) {
        let Node { owner, lineage, at, .. } = *state.node(node);
        if ![NONE, node].contains(&owner) && !self.has(Flaw::LeaversAreForgotten) {
            let left = state.node_mut(owner);
            if left.role == Role::Leads && left.lineage == lineage {
                left.parted = left.parted.max(at);
            }
        }
    }

    /// An owner yields to the owner of another lineage: it sends the frames that the other lacks, and steps down once
    /// they are all committed there.
    fn bring(&self, state: &State, node: u8, to: u8, steps: &mut Steps) {
        let (me, other) = (state.node(node), state.node(to));
        let may = state.leads(node) && state.leads(to) && me.lineage != other.lineage && other.into == NONE;
        if !may || ![NONE, to].contains(&me.into) || me.disk != 0 {
            return;
        }
        // Frames that the previous owner may have committed are not on this node's disk until they are committed again.
        let upto = if self.has(Flaw::HeirBringsItsDisk) { me.shown } else { me.heritage() };
        let (mine, theirs) = (me.log.messages(0..upto), other.log.all());
        let again = self.has(Flaw::AnotherName) && me.into == NONE;
        let lacks = |entry: &Entry| again || theirs >> entry.message & 1 == 0;
        let shown = me.log.entries().iter().zip(0..upto);
        if let Some((entry, place)) = shown.into_iter().find(|(entry, _)| lacks(entry)) {
            let settled = entry.doubt == other.lineage && place >= me.parted;
            let past = (place < me.parted || (entry.past && !settled)) && !self.has(Flaw::PastIsNews);
            let mut next = *state;
            next.node_mut(node).into = to;
            let other = next.node_mut(to);
            other.log.push(Entry { message: entry.message, past, doubt: NONE });
            if !past && !self.has(Flaw::NewcomersAreEarly) {
                other.base = other.log.len();
            }
            steps.push((Action::Bring { node, to, message: entry.message }, next));
            return;
        }
        let there = if self.has(Flaw::GoesOverEarly) { theirs } else { other.log.messages(0..other.shown) };
        if mine & !there == 0 && other.shown >= other.base {
            let mut next = *state;
            next.node_mut(node).follow(to, other.lineage, other.shown);
            next.node_mut(node).disk = 0;
            steps.push((Action::GoOver { node, to }, next));
        }
    }
}

/// A node offers the messages on its disk to the owner, which appends the missing ones as history. The disk is then
/// cleared.
fn offer(state: &State, node: u8, steps: &mut Steps) {
    let Node { disk, owner, lineage, .. } = *state.node(node);
    if disk == 0 || state.is_orphan(node) || !state.leads(owner) || state.node(owner).lineage != lineage {
        return;
    }
    let Node { log, shown, into, .. } = *state.node(owner);
    let mut next = *state;
    if disk & !log.messages(0..shown) == 0 {
        next.node_mut(node).disk = 0;
    } else if disk & !log.all() != 0 && into == NONE {
        let message = u8::try_from((disk & !log.all()).trailing_zeros()).unwrap_or(NONE);
        next.node_mut(owner).log.push(Entry { message, past: true, doubt: NONE });
    } else {
        return;
    }
    steps.push((Action::Offer { node }, next));
}

impl Node {
    /// Becomes the replica of `owner`. Frames up to `base` may have been committed before.
    fn copy(&mut self, owner: u8, log: Log, base: u8) {
        (self.role, self.owner, self.fenced, self.log, self.base) = (Role::Copies, owner, false, log, base);
    }
}
