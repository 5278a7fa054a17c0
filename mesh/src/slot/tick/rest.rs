//! Selects the slots that a tick checks, so that slots at rest cost nothing.
//!
//! A slot is *at rest* when its check would do nothing as long as the cluster stays *calm*: no change of members or
//! links, no silent or draining node, no failed store and no slot with history but without an owner.
//!
//! Invariants:
//! - While the cluster is not calm, and at the first tick afterwards, every slot is checked.
//! - Any mutable access to a slot's term state makes the slot active, until a check finds it at rest.
//! - Every slot is checked, and its replica acknowledges, within [`ACK_TICKS`] ticks after the cluster has become calm.
//!   From then on that *audit* happens about once a minute, as a safeguard.

use std::{collections::BTreeSet, time::Instant};

use crate::{
    SLOTS,
    slot::{
        Slots,
        context::{Due, Sweep},
        election::{ACK_TICKS, OwnerState, Role, TermState},
    },
};

/// The slots that one tick checks.
#[derive(Debug)]
pub(super) struct Selection {
    /// `None` selects every slot.
    numbers: Option<BTreeSet<u16>>,
    is_calm: bool,
}

impl Selection {
    /// Whether the tick checks every slot.
    pub(super) fn is_all(&self) -> bool {
        self.numbers.is_none()
    }
}

impl Slots {
    /// Selects the slots for the tick that has just begun.
    pub(super) fn select_slots(&mut self, now: Instant) -> Selection {
        let is_calm =
            self.cx.liveness.is_calm(now) && !self.cx.stores.any_has_failed() && self.cold_start.dormant().is_empty();
        let active = self.terms.take_active();
        let has_changed = self.cx.liveness.take_changed();
        let mut numbers = active.filter(|_| is_calm && !has_changed);
        let partial_ticks = self.cx.timers.count_partial_tick(numbers.is_some());
        if let Some(numbers) = &mut numbers {
            numbers.extend(self.terms.rival_slots());
            if partial_ticks <= ACK_TICKS {
                let share = self.cx.timers.phases(ACK_TICKS).take_while(|number| *number < SLOTS);
                numbers.extend(share.filter(|number| self.terms.contains(*number)));
            }
            #[cfg(test)]
            self.assert_others_at_rest(numbers);
        }
        Selection { numbers, is_calm }
    }

    /// Has the next tick check the sweep's share of the slots, and makes their replicas acknowledge. The acks leave in
    /// the same packets as the sweep's digests.
    pub(super) fn audit(&mut self, sweep: Sweep) {
        for number in sweep.audited() {
            let Some(state) = self.terms.get(number) else { continue };
            if matches!(state.role, Role::Replica(_)) {
                self.cx.outputs.schedule(Due::Ack, number);
            }
            self.terms.set_active(number, true);
        }
    }

    /// The selected slots that have a term.
    pub(super) fn selected_terms(&self, selection: &Selection) -> Vec<u16> {
        match &selection.numbers {
            Some(numbers) => numbers.iter().copied().filter(|number| self.terms.contains(*number)).collect(),
            None => self.terms.iter().map(|(number, _)| *number).collect(),
        }
    }

    /// The selected slots whose rooms this node subscribes to at another owner.
    pub(super) fn selected_subscribers(&self, selection: &Selection) -> Vec<u16> {
        let is_subscribed = |number: &u16| self.slots.subscriber(*number).is_some();
        match &selection.numbers {
            Some(numbers) => numbers.iter().copied().filter(is_subscribed).collect(),
            None => self.slots.subscribers().map(|(number, _)| number).collect(),
        }
    }

    /// Ends a tick that checked these slots: those that are not at rest stay active. Returns whether there are any.
    pub(super) fn deactivate_resting(&mut self, selection: &Selection, checked: impl Iterator<Item = u16>) -> bool {
        if !selection.is_calm {
            self.terms.activate_all();
            return true;
        }
        let mut any_active = false;
        for number in checked {
            let is_active = !self.is_at_rest(number);
            self.terms.set_active(number, is_active);
            any_active |= is_active;
        }
        any_active
    }

    fn is_at_rest(&self, number: u16) -> bool {
        let subscriber = self.slots.subscriber(number);
        let Some(state) = self.terms.get(number) else { return subscriber.is_none() };
        let (owner, liveness) = (state.term.triple.owner, &self.cx.liveness);
        if state.voted.is_some() || self.terms.rival(number).is_some() {
            return false;
        }
        let follows_owner = || {
            liveness.is_member(owner)
                && liveness.reaches(owner)
                && subscriber.is_none_or(|subscriber| subscriber.owner() == Some(owner.node))
        };
        match &state.role {
            Role::Owner(owner_state) => self.is_owner_at_rest(number, state, owner_state),
            Role::Replica(copy) => {
                follows_owner()
                    && copy.is_in_sync()
                    && !copy.ack_lost
                    && copy.merge.is_none()
                    && !self.backfill.is_rewriting(number)
            }
            Role::Observer(kept) => follows_owner() && (kept.is_some() || !self.cx.disk.holds(number)),
        }
    }

    /// Whether an owned slot has the replica set that the ring assigns, and nothing waits for a member of that set.
    fn is_owner_at_rest(&self, number: u16, state: &TermState, owner: &OwnerState) -> bool {
        let (set, liveness) = (state.term.triple, &self.cx.liveness);
        let members = [Some(set.owner), set.replica, set.witness];
        let is_placed = liveness.table().map(|table| table.triple(number))
            == Some(members.map(|member| member.map(|incarnation| incarnation.node)));
        let is_replicated = owner.replica_in_sync && owner.acked.is_some_and(|acked| owner.sent <= acked);
        is_placed
            && set.members().all(|member| liveness.is_member(member))
            && (set.replica.is_none() || is_replicated)
            && (set.witness.is_none() || owner.witness_confirmed)
            && !(state.is_suspended() || owner.deserted || owner.frames_lost)
            && owner.busy_ticks == 0
            && owner.held.is_empty()
            && owner.deferred.is_empty()
            && self.slots.log(number).is_some_and(|slot_log| slot_log.tail.is_empty())
            && self.cx.disk.is_complete(number)
    }

    /// Makes every test and simulation check that no change to a slot goes unnoticed.
    #[cfg(test)]
    fn assert_others_at_rest(&self, selected: &BTreeSet<u16>) {
        let all = self.terms.iter().map(|(number, _)| *number).chain(self.slots.iter().map(|(number, _)| *number));
        for number in all.filter(|number| !selected.contains(number)) {
            assert!(self.is_at_rest(number), "the tick skips slot {number}: {:?}", self.terms.get(number));
        }
    }
}
