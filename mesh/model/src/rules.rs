//! The rules of the term model: every step that any node may take in a given state.
//!
//! Invariants:
//! - A step reads only one node's memory and messages that were sent. The two exceptions, marked below, read another
//!   node's data that can no longer change.
//! - No step waits for a clock. A timeout may therefore fire at any moment, and a paused node is one that takes no
//!   steps.

use crate::{
    flaw::Flaw,
    ring,
    state::{Frame, Held, Log, MESSAGES, NODES, NONE, Node, OWNER, REPLICA, State, TERMS, Term, Triple, WITNESS},
};

/// The limits of a search: the number of nodes and how often each event may occur.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) nodes: u8,
    /// The number of distinct messages. A publisher that gets no reply may resend each of them any number of times.
    pub(crate) messages: u8,
    /// The number of terms, including the first one and those that are only proposed.
    pub(crate) terms: u8,
    pub(crate) crashes: u8,
    /// How often a node may start a new lineage without a quorum.
    pub(crate) forks: u8,
    pub(crate) changes: Changes,
}

/// The replica set changes that members may propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changes {
    /// Only changes that a failure requires: takeover, a new replica or a new witness.
    Failover,
    /// Failover and planned handover.
    All,
}

/// The term model, optionally with one injected bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) bounds: Bounds,
    pub(crate) flaw: Option<Flaw>,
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
    Stamp { node: u8, message: u8 },
    Receive { node: u8, term: u8 },
    Release { node: u8 },
    Propose { node: u8, term: u8 },
    Vote { node: u8, term: u8 },
    Enter { node: u8, term: u8 },
    Begin { node: u8, source: Source },
    Fill { node: u8, from: u8 },
    Crash { node: u8 },
    Fork { node: u8 },
}

/// The steps possible in one state, each with its resulting state.
pub(crate) type Steps = Vec<(Action, State)>;

impl Rules {
    pub(crate) fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// The initial state: term 0 is active with the first three nodes as its replica set, and nothing is published.
    pub(crate) fn first(&self) -> State {
        let mut state = State::new([Node::EMPTY; NODES as usize]);
        let mut triple: Triple = [None; 3];
        for (seat, node) in triple.iter_mut().zip(0..self.bounds.nodes) {
            *seat = Some(state.member(node));
        }
        state.add(Term { active: true, ..Term::proposed(0, 0, NONE, triple) });
        for node in 0..self.bounds.nodes.min(3) {
            state.node_mut(node).enter(0, node < 2);
            state.node_mut(node).held = Held::whole(0, 0);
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
            self.fill(state, node, steps);
            self.propose(state, node, steps);
            self.vote(state, node, steps);
            self.enter(state, node, steps);
            self.begin(state, node, steps);
            self.fail(state, node, steps);
        }
        // Obsolete messages can be dropped only if the injected bug does not act on them.
        if !self.flaw.is_some_and(Flaw::heeds_the_past) {
            steps.iter_mut().for_each(|(_, next)| next.settle());
        }
    }

    /// The role of `node` in `term`. A restarted node has none, unless that is the injected bug.
    fn seat(&self, state: &State, term: u8, node: u8) -> Option<usize> {
        if term == NONE {
            return None;
        }
        if self.has(Flaw::RestartedVotes) {
            let seats = state.term(term).triple;
            return seats.iter().position(|seat| seat.is_some_and(|member| member.node == node));
        }
        state.seat(term, node)
    }

    /// The owner appends published messages and commits the frames that its replica has acked.
    fn lead(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, voted, leading, .. } = *state.node(node);
        let sealed = voted != NONE && state.term(voted).sealed && !self.has(Flaw::SealedGoesOn);
        if !leading || sealed {
            return;
        }
        let term = state.term(at);
        for message in 0..self.bounds.messages.min(state.published + 1) {
            if !term.log.has(message) {
                let mut next = *state;
                next.term_mut(at).log.push(Frame { message, stamped: at });
                next.node_mut(node).held = Held::whole(at, term.log.len() + 1);
                next.published = next.published.max(message + 1);
                steps.push((Action::Stamp { node, message }, next));
            }
        }
        let mut acked = if term.triple[REPLICA].is_some() { term.acked } else { term.log.len() };
        if self.has(Flaw::OldAckCounts) && term.parent != NONE {
            acked = acked.max(state.term(term.parent).acked).min(term.log.len());
        }
        if self.has(Flaw::ReleasedBeforeAck) {
            acked = term.log.len();
        }
        if term.released < acked {
            let mut next = *state;
            next.term_mut(at).released += 1;
            steps.push((Action::Release { node }, next));
        }
    }

    /// The replica receives its owner's frames in order and acks them, unless it has proposed the witness as owner.
    fn receive(&self, state: &State, node: u8, steps: &mut Steps) {
        if self.has(Flaw::FencedIsAcked) {
            self.receive_stale(state, node, steps);
        }
        let Node { at, voted, held, .. } = *state.node(node);
        let let_take_over = voted != NONE && state.term(voted).triple[OWNER] != Some(state.member(node));
        let deaf = let_take_over && !self.has(Flaw::LetGoesOn);
        if self.seat(state, at, node) != Some(REPLICA) || !state.term(at).active || deaf {
            return;
        }
        let (term, mut next) = (state.term(at), *state);
        if held.of != at {
            self.meet(&mut next, node);
        } else if held.len < term.log.len() {
            next.node_mut(node).held.len += 1;
        } else {
            return;
        }
        let Node { held, .. } = *next.node(node);
        if held.hole == NONE && held.len >= term.base {
            next.node_mut(node).complete = true;
        }
        let len = next.node(node).held.len;
        next.term_mut(at).acked = term.acked.max(len);
        steps.push((Action::Receive { node, term: at }, next));
    }

    /// Handles the first message from a new owner: the replica keeps the part of its log that matches the owner's.
    fn meet(&self, state: &mut State, node: u8) {
        let Node { at, held, .. } = *state.node(node);
        let (log, from) = (state.term(at).log, state.term(at).from);
        let common = state.contiguous(node).common(&log);
        let behind =
            if held.hole == NONE { 0 } else { state.term(held.of).log.truncated(held.len).agrees(&log, held.end) };
        let me = state.node_mut(node);
        me.held = if common >= from {
            Held::whole(at, common)
        } else if common == held.hole && behind >= from && !self.has(Flaw::TailDropped) {
            Held { of: at, len: behind, ..held }
        } else {
            Held { of: at, len: from, hole: common, end: from }
        };
        // An in-sync replica stays in sync: nothing after `from` is committed before the replica holds it.
        me.complete &= me.held.hole == NONE;
    }

    /// Injected bug: a replica that has left a term still acks that term's owner.
    fn receive_stale(&self, state: &State, node: u8, steps: &mut Steps) {
        for index in 0..state.count() {
            let term = state.term(index);
            let left = state.node(node).at != index && self.seat(state, index, node) == Some(REPLICA);
            if left && term.active && term.acked < term.log.len() {
                let mut next = *state;
                next.term_mut(index).acked = term.log.len();
                steps.push((Action::Receive { node, term: index }, next));
            }
        }
    }

    /// A replica backfills its missing range from any node whose log matches the owner's up to the end of the range.
    /// That prefix never changes, so reading the other node's memory is equivalent to reading an old message from it.
    fn fill(&self, state: &State, node: u8, steps: &mut Steps) {
        let Held { of, hole, end, .. } = state.node(node).held;
        if hole == NONE {
            return;
        }
        let term = state.term(of);
        for from in (0..self.bounds.nodes).filter(|from| *from != node) {
            if state.contiguous(from).common(&term.log) >= end {
                let mut next = *state;
                (next.node_mut(node).held.hole, next.node_mut(node).held.end) = (NONE, NONE);
                let replica = self.seat(state, of, node) == Some(REPLICA) && state.node(node).at == of;
                next.node_mut(node).complete |= replica && next.node(node).held.len >= term.base;
                steps.push((Action::Fill { node, from }, next));
            }
        }
    }

    /// An owner or an in-sync replica proposes the next term, and thereby votes for it. A replica that has received
    /// nothing from its owner instead proposes the witness, which may have been the previous replica.
    fn propose(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, voted, leading, complete, .. } = *state.node(node);
        let Some(seat) = self.seat(state, at, node) else { return };
        if voted != NONE || state.count() >= self.bounds.terms || usize::from(state.count()) >= TERMS {
            return;
        }
        let unmet = !complete && (state.node(node).held.of != at || self.has(Flaw::MetLetsTakeOver));
        let may = match seat {
            OWNER => leading,
            REPLICA => complete || unmet || self.has(Flaw::SyncingTakesOver),
            _ => false,
        };
        if !may {
            return;
        }
        let lets = seat == REPLICA && unmet && !self.has(Flaw::SyncingTakesOver);
        let (old, wanted) = (*state.term(at), ring::wanted(state, at, node, lets, &self.bounds));
        for triple in wanted {
            for number in ring::numbers(state, old.number, old.lineage) {
                let mut next = *state;
                let mut term = Term { votes: 1 << seat, ..Term::proposed(number, old.lineage, at, triple) };
                if seat == OWNER && triple[OWNER] != old.triple[OWNER] {
                    // Handover: the owner stops permanently, and the proposal carries its log.
                    (term.sealed, term.log, term.base) = (true, old.log, old.shown());
                    if self.has(Flaw::InheritanceForgotten) {
                        term.base = old.released;
                    }
                }
                if seat == REPLICA && self.has(Flaw::TakeoverAlone) {
                    term.votes |= 1 << WITNESS;
                }
                let term = next.add(term);
                next.node_mut(node).voted = term;
                if self.has(Flaw::SyncingTakesOver) {
                    next.node_mut(node).complete = true;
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
                self.has(Flaw::VotesTwice) && at != NONE && term.parent != NONE && state.term(at).parent == term.parent;
            if term.parent == NONE || state.decided(index) || !((term.parent == at && voted == NONE) || twice) {
                continue;
            }
            let Some(seat) = self.seat(state, term.parent, node) else { continue };
            if term.votes & (1 << seat) == 0 {
                let mut next = *state;
                next.term_mut(index).votes |= 1 << seat;
                self.go_over(&mut next, node, index);
                steps.push((Action::Vote { node, term: index }, next));
            }
        }
    }

    /// A node enters a newer term that it learns of: always within its own lineage, and in another lineage only if none
    /// of its messages would be lost.
    fn enter(&self, state: &State, node: u8, steps: &mut Steps) {
        let at = state.node(node).at;
        for index in (0..state.count()).filter(|index| *index != at && state.decided(*index)) {
            let term = state.term(index);
            let newer = at == NONE || term.number > state.term(at).number;
            let same = at != NONE && term.lineage == state.term(at).lineage;
            let shown = term.log.truncated(term.released);
            let nothing_lost =
                term.active && (self.has(Flaw::HealForgets) || state.held(node).all(|frame| shown.has(frame.message)));
            if newer && (same || nothing_lost) {
                let mut next = *state;
                self.go_over(&mut next, node, index);
                steps.push((Action::Enter { node, term: index }, next));
            }
        }
    }

    /// Moves `node` into `term`. It stays in sync only if `term` directly follows its current term and it is the owner,
    /// an in-sync replica, or a witness that was one of the two. For the witness, the replica's proposal must show that
    /// nothing was committed since.
    fn go_over(&self, state: &mut State, node: u8, term: u8) {
        let Node { at, complete, .. } = *state.node(node);
        let Term { sealed, triple, .. } = *state.term(term);
        let held_all = complete
            && match self.seat(state, at, node) {
                Some(OWNER | REPLICA) => true,
                Some(WITNESS) => !sealed && triple[OWNER] == Some(state.member(node)),
                Some(_) | None => false,
            };
        let complete = held_all && (state.term(term).parent == at || self.has(Flaw::SkippedCountsAsWhole));
        state.node_mut(node).enter(term, complete);
    }

    /// The owner of a new term obtains its log and activates the term.
    fn begin(&self, state: &State, node: u8, steps: &mut Steps) {
        let Node { at, complete, .. } = *state.node(node);
        if self.seat(state, at, node) != Some(OWNER) || state.term(at).active {
            return;
        }
        let term = state.term(at);
        let mut begin = |source, log: Log, from, base| {
            let mut next = *state;
            let begun = next.term_mut(at);
            // Nothing is committed before the replica acknowledges this owner: until then it may take over with an
            // older log.
            let shown = if self.has(Flaw::ShownBeforeMet) { base } else { 0 };
            (begun.active, begun.log, begun.base, begun.released, begun.acked) = (true, log, base, shown, 0);
            begun.from = if self.has(Flaw::ShownUncopied) { base } else { from };
            let me = next.node_mut(node);
            (me.leading, me.complete, me.held) = (true, true, Held::whole(at, log.len()));
            steps.push((Action::Begin { node, source }, next));
        };
        if complete || self.has(Flaw::NewOwnerWithoutLog) {
            let log = state.contiguous(node);
            let before = term.parent;
            let led = before != NONE && self.seat(state, before, node) == Some(OWNER);
            // The previous owner knows its commit position; any other node must treat its whole log as committed.
            let base = if led { state.term(before).shown().min(log.len()) } else { log.len() };
            for from in told(state, before, base).filter(|from| !led || *from == state.term(before).told().min(base)) {
                begin(Source::Own, log, from, base);
            }
        }
        if term.sealed {
            for from in told(state, term.parent, term.base) {
                begin(Source::Sealed, term.log, from, term.base);
            }
        }
        for from in (0..self.bounds.nodes).filter(|from| *from != node) {
            // An in-sync member of this term has left the previous one, so its log cannot change until this term is
            // active.
            let member = state.node(from);
            let led = term.parent != NONE && self.seat(state, term.parent, from) == Some(OWNER);
            if member.at == at && member.complete && !led {
                let log = state.contiguous(from);
                begin(Source::Member(from), log, 0, log.len());
            }
        }
    }
}

/// The commit positions of term `before` that a new owner may know: 0, or the last one that its owner knew.
fn told(state: &State, before: u8, base: u8) -> impl Iterator<Item = u8> {
    let all = if before == NONE { 0 } else { state.term(before).told().min(base) };
    std::iter::once(0).chain((all > 0).then_some(all))
}

const _: () = assert!(MESSAGES <= 8 && TERMS <= 16, "fingerprints pack a message and a term into one byte");
