//! Puts history in order after a merge, which appends old messages behind newer ones and can repeat some.
//!
//! The owner appends the misplaced end of a room again, in the right order and without repeated or deleted messages.
//! The last of these copies removes the old frames. Copies are replicated like any other frame, and no position is
//! used twice, so the epoch continues. Members get a gap notice.
//!
//! This file schedules the work. `sort` has the steps for a slot, and its submodules those for a room.
//!
//! Invariants:
//! - Every disk records that it holds unchecked frames, so the work survives a restart or a change of owner.
//! - No sort starts while a linked node's version would not remove the old frames.

use std::collections::BTreeSet;

use super::{
    Slots,
    log::{Found, Scanned},
    replication::accept_store_loss,
    sort::{Sort, Step},
    terms::{OwnerState, Role},
};

/// The most slots that a shard sorts at a time.
const SORTS_MAX: usize = 8;

/// The slots of one shard that are being sorted, and those that wait for their turn.
#[derive(Debug, Default)]
pub(super) struct Sorting {
    running: BTreeSet<u16>,
    waiting: BTreeSet<u16>,
}

impl Sorting {
    pub(super) fn needs_ticks(&self) -> bool {
        !self.running.is_empty() || !self.waiting.is_empty()
    }
}

impl Slots {
    /// Continues the running sorts, and starts those that are due among the slots `numbers`.
    pub(super) fn tick_sorting(&mut self, numbers: &[u16]) {
        let is_due = |number: &u16| self.terms.as_owner(*number).is_some() && self.cx.disk.tick_unsorted(*number);
        self.sorting.waiting = numbers.iter().copied().filter(is_due).collect();
        for number in self.sorting.running.clone() {
            if self.sort_mut(number).is_none_or(Sort::tick) {
                self.end_sort(number);
            }
            self.continue_sort(number);
        }
        self.start_sorts();
    }

    /// Takes the place of the tick on a standalone node, where only a restore leaves slots unsorted.
    pub(super) fn sweep_sorting(&mut self) {
        if self.cx.liveness.table().is_none() {
            let open = self.slots.logs().map(|(number, _)| number);
            let unsorted: Vec<u16> = open.filter(|number| !self.cx.disk.is_sorted(*number)).collect();
            unsorted.iter().for_each(|number| self.assume_sole_term(*number));
            self.tick_sorting(&unsorted);
        }
    }

    /// Sorts an unsorted slot without waiting for further frames.
    pub(super) fn sort_soon(&mut self, number: u16) {
        if self.slots.is_owned(number) && self.cx.timers.now().is_some() {
            self.assume_sole_term(number);
            self.cx.disk.end_quiet_time(number);
            self.sorting.waiting.insert(number);
            self.start_sorts();
        }
    }

    /// Gives a slot of a standalone node a term until its sort ends, because the term's state holds the waiting
    /// requests.
    fn assume_sole_term(&mut self, number: u16) {
        if let Some(term) = self.term_report(number).term.filter(|_| !self.terms.contains(number)) {
            self.terms.assume(number, term, Role::Owner(Box::<OwnerState>::default()));
            accept_store_loss(number, &self.slots, &mut self.cx);
        }
    }

    /// Takes the next steps of the slot's sort, if one is running.
    pub(super) fn continue_sort(&mut self, number: u16) {
        while self.sorting.running.contains(&number) {
            let may_sort = self.may_sort(number);
            let sort = self.terms.as_owner_mut(number).and_then(OwnerState::sort_mut);
            let running = sort.zip(self.slots.log_mut(number)).filter(|_| may_sort);
            match running.map_or(Step::Ended, |(sort, log)| sort.advance(number, log, &mut self.cx)) {
                Step::Wait => return,
                Step::Appended => self.flush(number, self.cx.timers.now_ms()),
                Step::Ended => {
                    self.end_sort(number);
                    self.start_sorts();
                }
            }
        }
    }

    /// Handles a page of a sort's scan. A failed scan is repeated at the next tick.
    pub(super) fn handle_sort_scanned(&mut self, number: u16, scan: u64, scanned: Option<Scanned>) {
        if let Some(sort) = self.sort_mut(number)
            && sort.finish_request(scan)
            && let Some(scanned) = scanned
        {
            sort.add_scanned(scanned);
            self.continue_sort(number);
        }
    }

    /// Handles the store's reply to a read, if a sort requested it. A failed read is repeated at the next tick.
    pub(super) fn handle_sort_read(&mut self, read: u64, found: Option<Found>) {
        let mut running = self.sorting.running.clone().into_iter();
        if let Some(number) =
            running.find(|number| self.sort_mut(*number).is_some_and(|sort| sort.finish_request(read)))
            && let Some((sort, found)) = self.sort_mut(number).zip(found)
        {
            sort.add_read(found);
            self.continue_sort(number);
        }
    }

    /// Whether an owned slot may have merged messages that a sort has yet to put in order.
    pub(super) fn awaits_sort(&self, number: u16) -> bool {
        !self.cx.disk.is_sorted(number) && self.cx.stores.is_attached()
    }

    fn start_sorts(&mut self) {
        while self.sorting.running.len() < SORTS_MAX
            && let Some(number) = self.sorting.waiting.pop_first()
        {
            let is_stable = self.terms.rival(number).is_none()
                && (self.terms.is_alone(number) || self.terms.has_replica_in_sync(number, &self.cx));
            let has_room = self.cx.stores.backfill_window() > 0;
            if is_stable
                && has_room
                && self.may_sort(number)
                && let Some(owner_state) = self.terms.as_owner_mut(number)
                && self.sorting.running.insert(number)
            {
                owner_state.begin_sort();
                self.cx.disk.begin_sort(number);
                self.continue_sort(number);
            }
        }
    }

    /// Ends the slot's sort, and serves the requests that waited for it.
    fn end_sort(&mut self, number: u16) {
        self.sorting.running.remove(&number);
        self.sorting.waiting.remove(&number);
        if let Some((owner_state, now)) = self.terms.as_owner_mut(number).zip(self.cx.timers.now()) {
            owner_state.end_sort();
            self.commit_tail(number, self.cx.timers.now_ms());
            self.publish_held(number, now, self.cx.timers.now_ms());
        }
        if self.cx.liveness.table().is_none() {
            self.terms.forget(number);
        }
    }

    fn may_sort(&self, number: u16) -> bool {
        let is_serving =
            self.cx.stores.is_attached() && self.terms.get(number).is_some_and(|state| !state.is_suspended());
        is_serving && self.cx.disk.is_complete(number) && !self.cx.stores.has_failed()
    }

    fn sort_mut(&mut self, number: u16) -> Option<&mut Sort> {
        self.terms.as_owner_mut(number)?.sort_mut()
    }
}
