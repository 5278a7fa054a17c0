//! The rules of the term model: every step that any node may take in a given state.
//!
//! Invariants:
//! - A step reads only one node's memory and messages that were sent. The two exceptions, marked below, read another
//!   node's data that can no longer change.
//! - No step waits for a clock. A timeout may therefore fire at any moment, and a paused node is one that takes no
//!   steps.

use crate::{
    bounds::Bounds,
    bugs::Bug,
    ring,
    state::{Frame, Held, Log, MESSAGES, NODES, NONE, Node, OWNER, REPLICA, ReplicaSet, State, TERMS, Term, WITNESS},
};

/// The term model, optionally with one injected bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) bounds: Bounds,
    pub(crate) bug: Option<Bug>,
}

/// The source of a new owner's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The new owner's local log.
    Own,
    /// The log that the old owner sent with its handover.
    Sealed,
    /// The log of another member that has entered the term.
    Member(u8),
}

/// One step of the term model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Append { node: u8, message: u8 },
    Receive { node: u8, term: u8 },
    Commit { node: u8 },
    Propose { node: u8, term: u8 },
    Vote { node: u8, term: u8 },
    Enter { node: u8, term: u8 },
    Begin { node: u8, source: Source },
    Backfill { node: u8, from: u8 },
    Crash { node: u8 },
    Fork { node: u8 },
}

/// The steps possible in one state, each with its resulting state.
pub(crate) type Steps = Vec<(Action, State)>;

impl Rules {
    pub(crate) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The initial state: term 0 is active with the first three nodes as its replica set, and nothing is published.
    pub(crate) fn first(&self) -> State {
        let mut state = State::new([Node::EMPTY; NODES as usize]);
        let mut replica_set: ReplicaSet = [None; 3];
        for (role, node) in replica_set.iter_mut().zip(0..self.bounds.nodes) {
            *role = Some(state.member(node));
        }
        state.add(Term { active: true, ..Term::proposed(0, 0, NONE, replica_set) });
        for node in 0..self.bounds.nodes.min(3) {
            state.node_mut(node).enter(0, node < 2);
            state.node_mut(node).held = Held::prefix(0, 0);
        }
        state.node_mut(0).leading = true;
        state
    }

    /// Fills `steps` with every step possible in `state` and its resulting state.
    pub(crate) fn all_steps(&self, state: &State, steps: &mut Steps) {
        steps.clear();
        for node in 0..self.bounds.nodes {
            self.lead(state, node, steps);
            self.receive(state, node, steps);
            self.backfill(state, node, steps);
            self.propose(state, node, steps);
            self.vote(state, node, steps);
            self.enter(state, node, steps);
            self.begin(state, node, steps);
            self.fail(state, node, steps);
        }
        // `normalize` erases obsolete messages, so it is skipped if the injected bug acts on them.
        if !self.bug.is_some_and(Bug::uses_obsolete_messages) {
            steps.iter_mut().for_each(|(_, next)| next.normalize());
        }
    }

    /// The role of `node` in `term`. A restarted node has none, unless that is the injected bug.
    fn role(&self, state: &State, term: u8, node: u8) -> Option<usize> {
        if term == NONE {
            return None;
        }
        if self.has(Bug::RestartedVotes) {
            let members = state.term(term).replica_set;
            return members.iter().position(|role| role.is_some_and(|member| member.node == node));
        }
        state.role(term, node)
    }

    /// The owner appends published messages and commits the frames that its replica has acked.
    fn lead(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, voted, leading, .. } = *state.node(node);
        let sealed = voted != NONE && state.term(voted).sealed && !self.has(Bug::SealedOwnerContinues);
        if !leading || sealed {
            return;
        }
        let term = state.term(at);
        for message in 0..self.bounds.messages.min(state.published + 1) {
            if !term.log.has(message) {
                let mut next = *state;
                next.term_mut(at).log.push(Frame { message, term: at });
                next.node_mut(node).held = Held::prefix(at, term.log.len() + 1);
                next.published = next.published.max(message + 1);
                steps.push((Action::Append { node, message }, next));
            }
        }
        let mut acked = if term.replica_set[REPLICA].is_some() { term.acked } else { term.log.len() };
        if self.has(Bug::OldAckCounts) && term.parent != NONE {
            acked = acked.max(state.term(term.parent).acked).min(term.log.len());
        }
        if self.has(Bug::CommitBeforeAck) {
            acked = term.log.len();
        }
        if term.committed < acked {
            let mut next = *state;
            next.term_mut(at).committed += 1;
            steps.push((Action::Commit { node }, next));
        }
    }

    /// The replica receives its owner's frames in order and acks them, unless it has proposed the witness as owner.
    fn receive(&self, state: &State, node: u8, steps: &mut Steps) {
        if self.has(Bug::FencedOwnerIsAcked) {
            self.receive_stale(state, node, steps);
        }
        let Node { at, voted, held, .. } = *state.node(node);
        let yielded = voted != NONE && state.term(voted).replica_set[OWNER] != Some(state.member(node));
        let ignores_owner = yielded && !self.has(Bug::YieldedReplicaAcks);
        if self.role(state, at, node) != Some(REPLICA) || !state.term(at).active || ignores_owner {
            return;
        }
        let (term, mut next) = (state.term(at), *state);
        if held.of != at {
            self.match_logs(&mut next, node);
        } else if held.len < term.log.len() {
            next.node_mut(node).held.len += 1;
        } else {
            return;
        }
        let Node { held, .. } = *next.node(node);
        if held.hole == NONE && held.len >= term.base {
            next.node_mut(node).in_sync = true;
        }
        let len = next.node(node).held.len;
        next.term_mut(at).acked = term.acked.max(len);
        steps.push((Action::Receive { node, term: at }, next));
    }

    /// Handles the first message from a new owner: the replica keeps the part of its log that matches the owner's.
    fn match_logs(&self, state: &mut State, node: u8) {
        let Node { at, held, .. } = *state.node(node);
        let (log, from) = (state.term(at).log, state.term(at).from);
        let common = state.contiguous(node).common(&log);
        let behind =
            if held.hole == NONE { 0 } else { state.term(held.of).log.truncated(held.len).agrees(&log, held.end) };
        let me = state.node_mut(node);
        me.held = if common >= from {
            Held::prefix(at, common)
        } else if common == held.hole && behind >= from && !self.has(Bug::TailDropped) {
            Held { of: at, len: behind, ..held }
        } else {
            Held { of: at, len: from, hole: common, end: from }
        };
        // An in-sync replica stays in sync unless its log now has a missing range: no frame after `from` is committed
        // before the replica holds it.
        me.in_sync &= me.held.hole == NONE;
    }

    /// Injected bug: a replica that has left a term still acks that term's owner.
    fn receive_stale(&self, state: &State, node: u8, steps: &mut Steps) {
        for index in 0..state.count() {
            let term = state.term(index);
            let left = state.node(node).at != index && self.role(state, index, node) == Some(REPLICA);
            if left && term.active && term.acked < term.log.len() {
                let mut next = *state;
                next.term_mut(index).acked = term.log.len();
                steps.push((Action::Receive { node, term: index }, next));
            }
        }
    }

    /// A replica backfills its missing range from any node whose log matches the owner's up to the end of the range.
    /// That prefix never changes, so reading the other node's memory is equivalent to reading an old message from it.
    fn backfill(&self, state: &State, node: u8, steps: &mut Steps) {
        let Held { of, hole, end, .. } = state.node(node).held;
        if hole == NONE {
            return;
        }
        let term = state.term(of);
        for from in (0..self.bounds.nodes).filter(|from| *from != node) {
            if state.contiguous(from).common(&term.log) >= end {
                let mut next = *state;
                (next.node_mut(node).held.hole, next.node_mut(node).held.end) = (NONE, NONE);
                let replica = self.role(state, of, node) == Some(REPLICA) && state.node(node).at == of;
                next.node_mut(node).in_sync |= replica && next.node(node).held.len >= term.base;
                steps.push((Action::Backfill { node, from }, next));
            }
        }
    }

    /// Adds the steps in which an owner or an in-sync replica proposes the next term, and thereby votes for it. A
    /// replica that is not in sync and has received nothing from its owner proposes the witness as owner, because the
    /// witness may have been the previous replica.
    fn propose(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, voted, leading, in_sync, .. } = *state.node(node);
        let Some(role) = self.role(state, at, node) else { return };
        if voted != NONE || state.count() >= self.bounds.terms || usize::from(state.count()) >= TERMS {
            return;
        }
        let no_contact = !in_sync && (state.node(node).held.of != at || self.has(Bug::SyncingReplicaYields));
        let may = match role {
            OWNER => leading,
            REPLICA => in_sync || no_contact || self.has(Bug::SyncingTakesOver),
            _ => false,
        };
        if !may {
            return;
        }
        let yields = role == REPLICA && no_contact && !self.has(Bug::SyncingTakesOver);
        let (old, wanted) = (*state.term(at), ring::proposals(state, at, node, yields, &self.bounds));
        for replica_set in wanted {
            for number in ring::numbers(state, old.number, old.epoch) {
                let mut next = *state;
                let mut term = Term { votes: 1 << role, ..Term::proposed(number, old.epoch, at, replica_set) };
                if role == OWNER && replica_set[OWNER] != old.replica_set[OWNER] {
                    // Handover: the owner stops permanently, and the proposal carries its log.
                    (term.sealed, term.log, term.base) = (true, old.log, old.maybe_committed());
                    if self.has(Bug::InheritanceForgotten) {
                        term.base = old.committed;
                    }
                }
                if role == REPLICA && self.has(Bug::TakeoverAlone) {
                    term.votes |= 1 << WITNESS;
                }
                let term = next.add(term);
                next.node_mut(node).voted = term;
                if self.has(Bug::SyncingTakesOver) {
                    next.node_mut(node).in_sync = true;
                }
                steps.push((Action::Propose { node, term }, next));
            }
        }
    }

    /// A member that has not voted yet votes for a proposal. This second vote decides the term, so the member enters it
    /// immediately.
    fn vote(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, voted, .. } = *state.node(node);
        for index in 0..state.count() {
            let term = state.term(index);
            let twice =
                self.has(Bug::VotesTwice) && at != NONE && term.parent != NONE && state.term(at).parent == term.parent;
            if term.parent == NONE || state.decided(index) || !((term.parent == at && voted == NONE) || twice) {
                continue;
            }
            let Some(role) = self.role(state, term.parent, node) else { continue };
            if term.votes & (1 << role) == 0 {
                let mut next = *state;
                next.term_mut(index).votes |= 1 << role;
                self.enter_term(&mut next, node, index);
                steps.push((Action::Vote { node, term: index }, next));
            }
        }
    }

    /// A node enters a newer term that it learns of: always within its own epoch, and in another epoch only if none of
    /// its messages would be lost.
    fn enter(&self, state: &State, node: u8, steps: &mut Steps) {
        let at = state.node(node).at;
        for index in (0..state.count()).filter(|index| *index != at && state.decided(*index)) {
            let term = state.term(index);
            let newer = at == NONE || term.number > state.term(at).number;
            let same = at != NONE && term.epoch == state.term(at).epoch;
            let committed = term.log.truncated(term.committed);
            let nothing_lost = term.active
                && (self.has(Bug::MergeDropsFrames) || state.held(node).all(|frame| committed.has(frame.message)));
            if newer && (same || nothing_lost) {
                let mut next = *state;
                self.enter_term(&mut next, node, index);
                steps.push((Action::Enter { node, term: index }, next));
            }
        }
    }

    /// Moves `node` into `term`. The node stays in sync only if `term` directly follows its current term, and it was
    /// either that term's owner or replica, or its witness and now takes over without a handover. The replica proposes
    /// such a takeover only if nothing was committed in the old term.
    fn enter_term(&self, state: &mut State, node: u8, term: u8) {
        let Node { at, in_sync, .. } = *state.node(node);
        let Term { sealed, replica_set, .. } = *state.term(term);
        let held_all = in_sync
            && match self.role(state, at, node) {
                Some(OWNER | REPLICA) => true,
                Some(WITNESS) => !sealed && replica_set[OWNER] == Some(state.member(node)),
                Some(_) | None => false,
            };
        let in_sync = held_all && (state.term(term).parent == at || self.has(Bug::SkippedTermCountsAsInSync));
        state.node_mut(node).enter(term, in_sync);
    }

    /// The owner of a new term obtains its log and activates the term.
    fn begin(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, in_sync, .. } = *state.node(node);
        if self.role(state, at, node) != Some(OWNER) || state.term(at).active {
            return;
        }
        let term = state.term(at);
        let mut begin = |source, log: Log, from, base| {
            let mut next = *state;
            let begun = next.term_mut(at);
            // Nothing is committed before the replica acknowledges this owner: until then it may take over with an
            // older log.
            let committed = if self.has(Bug::CommitBeforeFirstAck) { base } else { 0 };
            (begun.active, begun.log, begun.base, begun.committed, begun.acked) = (true, log, base, committed, 0);
            begun.from = if self.has(Bug::InheritedCountsAsReplicated) { base } else { from };
            let me = next.node_mut(node);
            (me.leading, me.in_sync, me.held) = (true, true, Held::prefix(at, log.len()));
            steps.push((Action::Begin { node, source }, next));
        };
        if in_sync || self.has(Bug::NewOwnerWithoutLog) {
            let log = state.contiguous(node);
            let before = term.parent;
            let led = before != NONE && self.role(state, before, node) == Some(OWNER);
            // The previous owner knows its commit position; any other node must treat its whole log as committed.
            let base = if led { state.term(before).maybe_committed().min(log.len()) } else { log.len() };
            for from in known_commit_positions(state, before, base)
                .filter(|from| !led || *from == state.term(before).known_committed().min(base))
            {
                begin(Source::Own, log, from, base);
            }
        }
        if term.sealed {
            for from in known_commit_positions(state, term.parent, term.base) {
                begin(Source::Sealed, term.log, from, term.base);
            }
        }
        for from in (0..self.bounds.nodes).filter(|from| *from != node) {
            // Reading another member's log is safe here: the member has left the previous term, so its log cannot
            // change until this term is active.
            let member = state.node(from);
            let led = term.parent != NONE && self.role(state, term.parent, from) == Some(OWNER);
            if member.at == at && member.in_sync && !led {
                let log = state.contiguous(from);
                begin(Source::Member(from), log, 0, log.len());
            }
        }
    }
}

/// The commit positions of term `before` that a new owner may know: 0, or the last one that its owner knew.
fn known_commit_positions(state: &State, before: u8, base: u8) -> impl Iterator<Item = u8> {
    let all = if before == NONE { 0 } else { state.term(before).known_committed().min(base) };
    std::iter::once(0).chain((all > 0).then_some(all))
}

const _: () = assert!(MESSAGES <= 8 && TERMS <= 16, "fingerprints pack a message and a term into one byte");
