//! Failure detection and failover: what a node does for each slot ten times a second.
//!
//! Invariant: a lineage ends only where two votes cannot be had any more. Planned changes of owner and replica are in `moves`.

use std::time::{Duration, Instant};

use super::{
    moves::REPLICA_SILENT,
    term_state::{Hole, Role, Source},
    terms::Transition,
};
use crate::{
    slot::{Slots, context::Due, replication::accept_store_loss},
    wire::triple::{Life, Triple},
};

/// An owner silent for so long is followed by its replica (`semantics.md` 3).
const OWNER_SILENT: Duration = Duration::from_secs(1);
/// How long votes are waited for before a node goes on without.
const VOTE_PATIENCE: Duration = Duration::from_secs(5);
/// An owner silent for so long is followed by a replica that nobody can help to a whole copy: before those are refused who wait for
/// the slot (`Limits::patience`).
const OWNER_LOST: Duration = Duration::from_secs(4);
/// In every so many looks it is made sure that presence has the right owners: what is known of nodes may change by itself.
const PRESENCE_TICKS: u32 = 5;
/// In every so many looks a replica says where it stands, though nothing happened: an owner that is none any more answers.
const ACK_TICKS: u32 = 50;

impl Slots {
    /// Looks at all seats.
    pub(crate) fn tick(&mut self, now: Instant, now_ms: u64) {
        self.cx.timers.set_time(now, now_ms);
        if !self.cx.begin_tick(now) {
            return;
        }
        self.moves.recount(&self.terms);
        let numbers: Vec<u16> = self.terms.iter().map(|(number, _)| *number).collect();
        for number in numbers {
            self.tend(number, now, now_ms);
        }
        self.tend_dormant(now, now_ms);
        let unled: Vec<u16> = self.slots.followers().map(|(number, _)| number).collect();
        for number in unled {
            self.open_or_follow(number);
        }
        self.backfill.ask_for_copies(&self.terms, &mut self.cx);
        self.reads.give_up(&mut self.terms, now, &mut self.cx.outputs);
        for (room, asker) in self.reads.take_retries() {
            self.read_again(&room, asker, now, now_ms);
        }
        self.cx.timers.end_tick();
        let look = self.terms.take_owners_changed() || self.cx.timers.every(PRESENCE_TICKS, 0);
        if look && self.presence_is_misled() {
            self.reassign_presence(now, now_ms);
        }
    }

    fn tend(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(seat) = self.terms.get(number) else { return };
        match &seat.role {
            _ if self.cx.liveness.is_stopping(now) => self.give_up_publishes(number, now),
            Role::Leads(_) => {
                self.give_up_publishes(number, now);
                self.tend_led(number, now, now_ms);
            }
            Role::Copies(_) => self.tend_copied(number, now, now_ms),
            Role::Watches(Some(_)) => {
                if self.terms.is_ownerless(number, &self.cx) {
                    // Nobody else has these frames.
                    self.begin_lineage(number, now, now_ms);
                }
            }
            Role::Watches(None) => {
                let owner = seat.term.triple.owner;
                let gone = self.cx.liveness.is_gone(owner);
                if let Some(other) = self.terms.rival(number).filter(|_| gone) {
                    // Whoever was to bring its frames there will not.
                    return self.hear(number, other.triple.owner, other, now, now_ms);
                }
                if gone && self.terms.is_ownerless(number, &self.cx) {
                    self.cold_start.handle_orphaned(number, &mut self.cx);
                }
                self.backfill.tend_offer(number, owner, now, &mut self.terms, &mut self.cx);
            }
        }
    }

    fn tend_led(&mut self, number: u16, now: Instant, now_ms: u64) {
        let other = self.terms.rival(number).map(|foreign| foreign.triple.owner);
        let Some(seat) = self.terms.get_mut(number) else { return };
        let (term, voted) = (seat.term, seat.voted);
        if let Some(merge) = seat.lead_mut().and_then(|lead| lead.merge.as_mut()) {
            let step =
                if merge.retry(number, &mut self.cx) { Transition::ContinueMerge } else { Transition::AbortMerge };
            return self.apply(number, step, now, now_ms);
        }
        let Some(lead) = seat.lead_mut() else { return };
        // While the lane is full, the frames may still be in it.
        let has_room = term.triple.replica.is_some_and(|replica| self.cx.pace.has_room(replica.node, number));
        let resends = has_room && lead.is_resend_due();
        let unmet = (term.triple.replica.is_some() && lead.acked.is_none())
            || (term.triple.witness.is_some() && !lead.witness_met);
        let nobody_keeps = term.triple.replica.is_some() && lead.acked.is_none();
        lead.unmet_since = nobody_keeps.then(|| lead.unmet_since.unwrap_or(now));
        let unmet_since = lead.unmet_since;

        // Two that began the slot at once, each with the other as its replica, know it sooner.
        let is_apart = term.triple.replica.is_some_and(|replica| lead.is_apart(replica, now));
        let patience = if other == term.triple.replica || is_apart { REPLICA_SILENT } else { VOTE_PATIENCE };
        if (other.is_some() || is_apart) && unmet_since.is_some_and(|since| since + patience <= now) {
            // Its members are in the other lineage by now.
            return self.begin_lineage(number, now, now_ms);
        }
        if unmet {
            self.owner(number).into_iter().for_each(|mut owner| owner.say_began());
        }
        if resends {
            self.owner(number).into_iter().for_each(|mut owner| owner.send_tail());
        }
        if term.triple.replica.is_none() {
            accept_store_loss(number, &self.slots, &mut self.cx);
        }
        if let Some((_, since)) = voted {
            let nobody = term.triple.members().all(|life| life == self.cx.me() || self.cx.liveness.is_gone(life));
            if nobody || since + VOTE_PATIENCE <= now {
                return self.begin_lineage(number, now, now_ms);
            }
            return self.terms.say_ask(number, &mut self.cx);
        }
        self.terms.heal(number, &mut self.cx);
        // Nobody is there who could vote.
        let silent = |life: Life| life == self.cx.me() || self.cx.liveness.is_silent(life, VOTE_PATIENCE, now);
        if term.triple.quorum() > 1 && term.triple.members().all(silent) {
            return self.begin_lineage(number, now, now_ms);
        }
        self.change_seats(number, now, now_ms);
    }

    fn tend_copied(&mut self, number: u16, now: Instant, now_ms: u64) {
        let Some(seat) = self.terms.get_mut(number) else { return };
        let Role::Copies(copy) = &mut seat.role else { return };
        let (term, voted, whole) = (seat.term, seat.voted, copy.whole);
        let from_witness = copy.source == Source::Witness && copy.hole != Hole::Closed;
        if std::mem::take(&mut copy.ack_lost) || self.cx.timers.every(ACK_TICKS, number) {
            self.cx.outputs.schedule(Due::Ack, number);
        }
        if !copy.is_in_sync() {
            self.backfill.continue_copy(number, &mut self.terms, &mut self.cx);
        }
        let Triple { owner, witness, .. } = term.triple;
        if !self.cx.liveness.is_silent(owner, OWNER_SILENT, now) {
            // Frames that only this disk has are sent to the owner first, so such a backfill cannot stay with the witness.
            let witness_serves = from_witness
                && !self.backfill.has_past(number)
                && witness.is_some_and(|witness| !self.cx.liveness.is_silent(witness, OWNER_SILENT, now));
            if !witness_serves {
                self.backfill.turn_to(number, Source::Owner, &mut self.terms);
            }
            self.backfill.bound_held(number, &mut self.terms);
            self.backfill.retry_merge(number, &mut self.terms, &mut self.cx);
            if voted.is_some() {
                self.terms.say_ask(number, &mut self.cx);
            }
            return;
        }
        let helped = whole || self.seek_help(number, now, now_ms);
        let helpless = !helped || witness.is_none_or(|witness| self.cx.liveness.is_gone(witness));
        let over = self.cx.liveness.is_silent(owner, OWNER_LOST, now);
        let unheard = voted.is_some_and(|(_, since)| since + VOTE_PATIENCE <= now);
        if (helpless && over) || unheard {
            return self.begin_lineage(number, now, now_ms);
        }
        if voted.is_some() {
            return self.terms.say_ask(number, &mut self.cx);
        }
        if whole {
            let others = self.cx.liveness.candidates(number, now);
            let others = || others.iter().copied().filter(|life| *life != owner);
            // Whoever votes is there to keep what comes.
            let replica = witness.filter(|witness| !self.cx.liveness.is_gone(*witness)).or_else(|| others().next());
            let spare = others().find(|life| Some(*life) != replica);
            let transition =
                self.terms.ask(number, Triple { owner: self.cx.me(), replica, witness: spare }, now, &mut self.cx);
            self.apply(number, transition, now, now_ms);
        }
    }

    /// The owner is silent and this copy is not whole: the witness may have what it lacks, if it was the replica before. Says
    /// whether that is still open.
    fn seek_help(&mut self, number: u16, now: Instant, now_ms: u64) -> bool {
        let Some(seat) = self.terms.get(number) else { return false };
        let Role::Copies(copy) = &seat.role else { return false };
        let (Triple { owner, witness, .. }, met, source) = (seat.term.triple, copy.met, copy.source);
        let lacks = copy.hole != Hole::Closed;
        let Some(witness) = witness.filter(|witness| !self.cx.liveness.is_silent(*witness, VOTE_PATIENCE, now)) else {
            return false;
        };
        if !met {
            // Nothing was shown in this term, and nothing will be: the witness may go on with what it has.
            let others = self.cx.liveness.candidates(number, now);
            let spare = others.into_iter().find(|life| *life != owner && *life != witness);
            let transition = self.terms.ask(
                number,
                Triple { owner: witness, replica: Some(self.cx.me()), witness: spare },
                now,
                &mut self.cx,
            );
            self.apply(number, transition, now, now_ms);
        } else if lacks && source == Source::Owner {
            self.backfill.turn_to(number, Source::Witness, &mut self.terms);
        }
        !met || (lacks && source != Source::Nobody)
    }

    /// A slot that a client needs and this node does not own: opens it if that is this node's task, else follows its owner.
    pub(crate) fn open_or_follow(&mut self, number: u16) {
        let Some(now) = self.cx.timers.now() else { return };
        if self.terms.is_ownerless(number, &self.cx) && self.owner_of(number) == Some(self.cx.config.node) {
            self.open_ownerless(number, now, self.cx.timers.now_ms());
        }
        self.reassign(number, now);
    }
}
