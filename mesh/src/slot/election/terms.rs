//! Terms: asking for the next one, voting, entering it, beginning it.
//!
//! Invariants: see `seat`; every step is one of `mesh/model/src/rules.rs` (`propose`, `vote`, `enter`, `begin`, `fork`).

use std::time::{Duration, Instant};

use super::term_state::{Copy, Hole, Lead, Role, Seat};
use crate::{
    NodeId,
    slot::{Slot, Slots, context::Due, pubsub::Followed},
    wire::triple::{Life, Say, Term, TermId, Triple},
};

/// A copy lacks nothing before its end.
const NOTHING: (Hole, u64) = (Hole::Closed, u64::MAX);
/// Lineages that are remembered after this node left them, per slot: each one needs a failure of two nodes.
const LEFT_MAX: usize = 8;
/// How long a new owner keeps a slot that the ring assigns to another node.
const STAY: Duration = Duration::from_millis(500);

impl Slots {
    /// What another node says about a slot.
    pub(crate) fn handle_say(&mut self, from: NodeId, number: u16, say: Say, now: Instant, now_ms: u64) {
        let Some(from) = self.cx.liveness.linked_life(from) else { return };
        match say {
            Say::Ask { term, next } => {
                self.hear(number, from, term, now, now_ms);
                self.handle_ask(number, from, next, now, now_ms);
            }
            Say::Exists(term) => self.hear(number, from, term, now, now_ms),
            Say::Began { term, from: after, stamped, base } => {
                self.hear(number, from, term, now, now_ms);
                if self.meet(number, from, &term, (after, stamped), base)
                    && let Some(since) = self.sealed.remove(&number)
                {
                    self.cx.stats.freezes.push(now.saturating_duration_since(since));
                }
                self.handle_shown(number, from, term.id, after, now, now_ms);
            }
            Say::Ack { term, n, whole } => self.handle_ack(number, from, term, (n, whole), now, now_ms),
            Say::Shown { term, n } => self.handle_shown(number, from, term, n, now, now_ms),
            Say::Yield { term } => self.handle_yield(number, from, &term, now, now_ms),
            Say::Welcome { term, known } => self.handle_welcome(number, from, (term, known), now, now_ms),
        }
    }

    /// A term exists. A newer one of our lineage is entered; of another lineage by who has nothing to lose, or whose owner
    /// went there.
    pub(crate) fn hear(&mut self, number: u16, from: Life, term: Term, now: Instant, now_ms: u64) {
        self.note_apart(number, from, &term, now);
        let known = self.seats.get(&number).is_some_and(|seat| seat.term == term);
        if known && term.triple.owner == from && !term.triple.has(self.cx.me()) {
            // It says so again: it may not know yet that this node came over.
            return self.cx.say(number, from, Say::Exists(term));
        }
        let enters = match self.seats.get(&number) {
            None => true,
            Some(seat) if seat.term.id.lineage == term.id.lineage => {
                if self.foreign.get(&number).is_some_and(|foreign| foreign.triple.owner == from) {
                    // It came over.
                    self.foreign.remove(&number);
                }
                term.id.number > seat.term.id.number
            }
            Some(seat) => {
                let mine = seat.term;
                let gone = self.cx.liveness.is_gone(mine.triple.owner);
                // What it says it is in now has all that it had.
                let gave_way = mine.triple.owner == from;
                let orphaned = gone && mine.triple.replica == Some(from);
                match seat.role {
                    Role::Leads(Lead { merge: Some(ref merge), .. }) if merge.is_led_elsewhere(&term) => {
                        return self.merge_elsewhere(number, term, now, now_ms);
                    }
                    Role::Leads(_) => {
                        if let Some(Slot::Owner(book)) = self.slots.get_mut(&number)
                            && book.is_followed_by(|node| node == from.node)
                        {
                            // Its members go on elsewhere with what they were shown here.
                            book.part();
                        }
                        if term.triple.owner == from {
                            self.foreign.insert(number, term);
                            return;
                        }
                        if self.foreign.get(&number).is_some_and(|foreign| foreign.triple.owner == from) {
                            // It leads no more: it went over to what it says now.
                            self.foreign.remove(&number);
                        }
                        // Or it seeks who leads the slot, since its own owner is gone.
                        return self.cx.say(number, from, Say::Exists(mine));
                    }
                    // Its frames must not be lost: if nobody leads them any more, it does, and brings them over.
                    Role::Copies(ref copy) => gave_way || (gone && copy.met && copy.book.is_none()),
                    Role::Watches(Some(_)) if orphaned => return self.begin_lineage(number, now, now_ms),
                    Role::Watches(Some(_)) => gave_way,
                    Role::Watches(None) if gave_way || gone => true,
                    // Members here may have been shown what the other lineage lacks: they go over when it has that.
                    Role::Watches(None) if self.follows(number, mine.triple.owner) => {
                        if term.outranks(&mine) {
                            self.foreign.insert(number, term);
                        }
                        false
                    }
                    Role::Watches(None) => term.outranks(&mine),
                }
            }
        };
        if enters && !self.has_left(number, term.id) {
            self.enter(number, term, now, now_ms);
        }
    }

    /// Who keeps what another owner stamps would keep nothing for this one; that owner may not have been reached yet.
    fn note_apart(&mut self, number: u16, from: Life, theirs: &Term, now: Instant) {
        let Some(seat) = self.seats.get_mut(&number) else { return };
        let is_ours = seat.term.id.lineage == theirs.id.lineage;
        let Some(lead) = seat.lead_mut() else { return };
        if is_ours {
            lead.apart = lead.apart.filter(|(life, _)| *life != from);
        } else if theirs.triple.has(from) && theirs.triple.owner != from {
            lead.apart = Some((from, now));
        }
    }

    /// Whether members of this node are shown what that owner shows.
    fn follows(&self, number: u16, owner: Life) -> bool {
        let Some(Slot::Follower(follower)) = self.slots.get(&number) else { return false };
        let shown = |room: &Followed| room.lineage.is_some() && !room.shards.is_empty();
        follower.owner == Some(owner.node) && follower.rooms.values().any(shown)
    }

    /// This node was in that term, or in a later one of the same lineage, and went over to another: it never goes back, or
    /// it would vote twice.
    fn has_left(&self, number: u16, id: TermId) -> bool {
        let left = self.left.get(&number).into_iter().flatten();
        left.into_iter().any(|left| left.lineage == id.lineage && id.number <= left.number)
    }

    pub(crate) fn note_left(&mut self, number: u16, id: TermId) {
        let left = self.left.entry(number).or_default();
        left.retain(|other| other.lineage != id.lineage);
        left.push_back(id);
        if left.len() > LEFT_MAX {
            left.pop_front();
        }
    }

    /// A member of our term wants the next one: it gets our vote if nobody has it.
    fn handle_ask(&mut self, number: u16, from: Life, next: Term, now: Instant, now_ms: u64) {
        let me = self.cx.me();
        let Some(seat) = self.seats.get_mut(&number) else { return };
        let (term, voted) = (seat.term, seat.voted);
        if let (true, Some(lead)) = (next.parent == term.id, seat.lead_mut()) {
            lead.deserted |= term.triple.replica == Some(from) && next.triple.owner != from;
        }
        if next.parent != term.id {
            // It asks in a term that is past, or for the one we are in.
            return self.cx.say(number, from, Say::Exists(term));
        }
        let kept = seat.kept().is_some();
        let owner = next.triple.owner;
        // The owner may ask for anything, others to lead themselves, and a replica that who can do it does.
        let proper = term.triple.owner == from || owner == from || (owner == me && kept);
        let may = term.triple.has(me) && term.triple.has(from) && from != me && !self.has_left(number, next.id);
        if may && proper && voted.is_none_or(|(voted, _)| voted == next) {
            // The second vote: the term exists.
            self.enter(number, next, now, now_ms);
            // The asker may be dead by now: who has a seat must hear of it all the same.
            let seated = next.triple.members().filter(|life| *life != from && *life != me);
            for life in std::iter::once(from).chain(seated) {
                self.cx.say(number, life, Say::Exists(next));
            }
        }
    }

    /// Asks for the next term with these seats. Who may: see `wanted`.
    pub(crate) fn ask(&mut self, number: u16, triple: Triple, now: Instant, now_ms: u64) {
        let Some(seat) = self.seats.get(&number) else { return };
        self.ask_above(number, triple, seat.term.id.number, now, now_ms);
    }

    /// The same, for a term above that number.
    pub(crate) fn ask_above(&mut self, number: u16, triple: Triple, above: u32, now: Instant, now_ms: u64) {
        let Some(seat) = self.seats.get_mut(&number).filter(|seat| seat.voted.is_none()) else { return };
        let id = TermId { number: above.max(seat.term.id.number) + 1, ..seat.term.id };
        let next = Term { id, parent: seat.term.id, triple };
        seat.voted = Some((next, now));
        if seat.term.triple.quorum() == 1 {
            self.enter(number, next, now, now_ms);
        } else {
            self.say_ask(number);
        }
    }

    pub(crate) fn say_ask(&mut self, number: u16) {
        let me = self.cx.me();
        let Some((term, Some((next, _)))) = self.seats.get(&number).map(|seat| (seat.term, seat.voted)) else { return };
        for member in term.triple.members().filter(|member| *member != me) {
            self.cx.say(number, member, Say::Ask { term, next });
        }
    }

    /// Goes over to a term that exists.
    pub(crate) fn enter(&mut self, number: u16, next: Term, now: Instant, now_ms: u64) {
        let me = self.cx.me();
        let old = self.seats.remove(&number);
        let follows = old.as_ref().is_some_and(|seat| seat.term.id == next.parent);
        let missed = old.is_some() && !follows;
        let ended = old.as_ref().map(|seat| seat.term).filter(|term| term.id.lineage != next.id.lineage);
        let sealed = old.as_ref().filter(|_| follows).and_then(Seat::handed_over_since);
        self.end_term(number, sealed);
        self.outdate_saved(number, next.id);
        let copied = old.as_ref().filter(|seat| seat.term.triple.owner == next.triple.owner).map(|seat| &seat.role);
        let keeps = next.triple.witness == Some(me) && matches!(copied, Some(Role::Copies(_)));
        self.foreign.remove(&number);
        if let Some(ended) = ended {
            self.note_left(number, ended.id);
        }
        if next.triple.replica != Some(me) {
            // Whoever leads now has what waited to be written here.
            self.pasts.remove(&number);
        }
        let (book, whole, missing) = match old.map(|seat| seat.role) {
            Some(Role::Leads(lead)) if next.triple.owner == me => {
                self.seats.insert(number, Seat::new(next, Role::Leads(lead.renewed())));
                self.begin(number, now_ms);
                return self.publish_held(number, now, now_ms);
            }
            Some(Role::Leads(lead)) => {
                self.seats.insert(number, Seat::new(next, Role::Watches(None)));
                let brought = lead.merge.is_some();
                let book = self.step_down(number, lead, now, now_ms);
                self.cx.disk.note_head(number, book.as_ref().map_or(0, |book| book.n));
                // What it stamped and nobody acked may be stamped otherwise by now.
                // And the disk has forgotten what was brought to another lineage.
                let book = book.filter(|book| !brought && book.tail.is_empty());
                let whole = book.is_some() && follows;
                (book, whole, NOTHING)
            }
            Some(Role::Copies(copy)) => (copy.book, copy.whole && follows, (copy.hole, copy.fence)),
            // The replica let it take over: nothing was shown since it was the replica itself.
            Some(Role::Watches(kept)) => (kept, follows && next.triple.owner == me, NOTHING),
            None => (None, false, NOTHING),
        };
        if let Some(book) = &book {
            self.cx.disk.note_head(number, book.n);
        }
        if let Some(ended) = ended {
            self.say_left(number, &ended, next);
        }
        if next.triple.owner == me {
            return match book {
                Some(mut book) if whole => {
                    // What is published while it takes over is stamped in this term.
                    book.begin(next.id);
                    let lead = Lead { base: book.n, stays_until: Some(now + STAY), ..Lead::default() };
                    self.seats.insert(number, Seat::new(next, Role::Leads(lead)));
                    self.take_over(number, book, None, now, now_ms);
                    self.begin(number, now_ms);
                }
                book => {
                    // Nobody asks this of a node that is not whole; if it happens all the same, nothing is proved.
                    self.seats.insert(number, Seat::new(next, Role::Copies(Copy::new(book, whole, missing))));
                    self.begin_lineage(number, now, now_ms);
                }
            };
        }
        let role = if next.triple.replica == Some(me) {
            Role::Copies(Copy::new(book, whole, missing))
        } else {
            Role::Watches(book.filter(|_| whole && keeps))
        };
        self.seats.insert(number, Seat::new(next, role));
        if (ended.is_some() || missed)
            && let Some(Slot::Follower(follower)) = self.slots.get_mut(&number)
        {
            // The owner may be the same node, and may have been another meanwhile: it is asked anew all the same.
            follower.owner = None;
        }
        self.reassign(number, now);
        self.owners_changed = true;
    }

    /// What was under way in the term before is over. `sealed` = since when the slot stands still, if this node hands it over.
    fn end_term(&mut self, number: u16, sealed: Option<Instant>) {
        self.offers.remove(&number);
        self.requests.cancel(number);
        self.sealed.remove(&number);
        self.sealed.extend(sealed.map(|since| (number, since)));
    }

    /// This node went over from a lineage to that term of another.
    fn say_left(&mut self, number: u16, ended: &Term, next: Term) {
        if ended.triple.owner != self.cx.me() {
            // If it still leads, it has to know that members here were shown what it had, and follow it no more.
            return self.cx.say(number, ended.triple.owner, Say::Exists(next));
        }
        tracing::info!(slot = number, lineage = next.id.lineage, "a lineage ended; its members go over to another");
        for node in self.cx.liveness.linked().collect::<Vec<_>>() {
            self.cx.say_to(number, node, Say::Exists(next));
        }
    }

    /// The owner begins or goes on in a new term: everybody hears of it, and the replica gets the tail.
    pub(crate) fn begin(&mut self, number: u16, now_ms: u64) {
        let Some(seat) = self.seats.get(&number) else { return };
        let term = seat.term;
        let Some(Slot::Owner(book)) = self.slots.get_mut(&number) else { return };
        book.begin(term.id);
        self.say_began(number);
        for node in self.cx.liveness.linked().collect::<Vec<_>>() {
            let member = term.triple.members().any(|life| life.node == node);
            if !member {
                self.cx.say_to(number, node, Say::Exists(term));
            }
        }
        self.send_tail(number);
        self.release_tail(number, now_ms);
        self.owners_changed = true;
    }

    /// Says to those members that have not answered yet that this node leads.
    pub(crate) fn say_began(&mut self, number: u16) {
        let (Some(seat), Some(Slot::Owner(book))) = (self.seats.get(&number), self.slots.get(&number)) else { return };
        let (term, Some(lead)) = (seat.term, seat.lead()) else { return };
        let (from, base) = (book.shown, lead.base);
        let stamped = book.starts.of(from).unwrap_or_default();
        let replica = term.triple.replica.filter(|_| lead.acked.is_none());
        let witness = term.triple.witness.filter(|_| !lead.witness_met);
        for member in [replica, witness].into_iter().flatten() {
            self.cx.say(number, member, Say::Began { term, from, stamped, base });
        }
    }

    /// A member of slots that this node leads is reached anew: what it may have missed is said again.
    pub(crate) fn go_on_with(&mut self, node: NodeId) {
        let seated = |seat: &&Seat| seat.lead().is_some() && seat.term.triple.members().any(|life| life.node == node);
        let numbers: Vec<u16> = self.seats.iter().filter(|(_, seat)| seated(seat)).map(|(number, _)| *number).collect();
        for number in numbers {
            self.say_began(number);
            self.send_tail(number);
            self.cx.outputs.schedule(Due::Commit, number);
        }
    }
}
