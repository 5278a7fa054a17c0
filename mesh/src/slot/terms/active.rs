//! Which slots the next tick checks: the active ones, and a share of those that are waiting.
//!
//! Invariants:
//! - A slot is active from any change of its term state until a tick finds it waiting or at rest (`rest`).
//! - After a change in the cluster, no slot rests for [`ACK_TICKS`] ticks, so that each replica acknowledges.

use crate::SLOTS;

/// A replica acks in one of this many ticks, if that tick checks its slot. A former owner replies with the newer term.
pub(crate) const ACK_TICKS: u16 = 50;
/// A waiting slot is checked in one of this many ticks. These include the tick in which its replica acks.
pub(crate) const WAITING_TICKS: u16 = 5;
const _: () = assert!(ACK_TICKS.is_multiple_of(WAITING_TICKS));
const WORD_BITS: u16 = 64;

/// How often a slot needs a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    AtRest,
    Waiting,
    Active,
}

/// The activity of every slot.
#[derive(Debug, Default)]
pub(crate) struct ActiveSlots {
    active: SlotSet,
    waiting: SlotSet,
    /// The slots that have ever been activated. The others have no state on this shard.
    used: SlotSet,
    /// The number of ticks for which no slot may rest yet.
    held_ticks: u16,
}

impl ActiveSlots {
    pub(crate) fn activate(&mut self, number: u16) {
        self.active.set(number, true);
        self.used.set(number, true);
    }

    /// Activates every slot in use, and keeps them from resting for [`ACK_TICKS`] ticks.
    pub(crate) fn activate_all(&mut self) {
        (self.active, self.held_ticks) = (SlotSet(self.used.0), ACK_TICKS);
    }

    /// Activates the waiting slots whose turn it is, and returns all active slots in ascending order.
    pub(crate) fn begin_tick(&mut self, has_turn: impl Fn(u16) -> bool) -> Vec<u16> {
        self.waiting.iter().filter(|number| has_turn(*number)).for_each(|number| self.active.set(number, true));
        self.active.iter().collect()
    }

    /// Counts a tick, and returns the least activity that its slots may have from now on.
    pub(crate) fn end_tick(&mut self) -> Activity {
        let follows_change = self.held_ticks == ACK_TICKS;
        self.held_ticks = self.held_ticks.saturating_sub(1);
        match self.held_ticks {
            _ if follows_change => Activity::Active,
            0 => Activity::AtRest,
            1.. => Activity::Waiting,
        }
    }

    pub(crate) fn are_all_at_rest(&self) -> bool {
        self.held_ticks == 0 && self.active.is_empty() && self.waiting.is_empty()
    }

    pub(crate) fn set(&mut self, number: u16, activity: Activity) {
        self.active.set(number, activity == Activity::Active);
        self.waiting.set(number, activity == Activity::Waiting);
    }

    #[cfg(test)]
    pub(crate) fn get(&self, number: u16) -> Activity {
        let has = |set: &SlotSet| (set.0[usize::from(number / WORD_BITS)] >> (number % WORD_BITS)) & 1 == 1;
        match (has(&self.active), has(&self.waiting)) {
            (true, _) => Activity::Active,
            (false, true) => Activity::Waiting,
            (false, false) => Activity::AtRest,
        }
    }
}

/// One bit per slot, because every message activates its slot.
#[derive(Debug)]
struct SlotSet([u64; (SLOTS / WORD_BITS) as usize]);

impl Default for SlotSet {
    fn default() -> SlotSet {
        SlotSet([0; _])
    }
}

impl SlotSet {
    fn set(&mut self, number: u16, is_member: bool) {
        if let Some(word) = self.0.get_mut(usize::from(number / WORD_BITS)) {
            let bit = 1 << (number % WORD_BITS);
            *word = if is_member { *word | bit } else { *word & !bit };
        }
    }

    fn is_empty(&self) -> bool {
        self.0 == [0; _]
    }

    fn iter(&self) -> impl Iterator<Item = u16> {
        let words = (0..SLOTS).step_by(WORD_BITS.into()).zip(&self.0).filter(|(_, word)| **word != 0);
        words.flat_map(|(first, word)| {
            (0..WORD_BITS).filter(move |bit| (word >> bit) & 1 == 1).map(move |bit| first + bit)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tick_checks_the_active_slots_and_the_waiting_ones_whose_turn_it_is() {
        let mut active = ActiveSlots::default();
        [SLOTS - 1, 64, 0, 63, 64, 7, 8, 9].into_iter().for_each(|number| active.activate(number));
        active.set(7, Activity::AtRest);
        [8, 9].into_iter().for_each(|number| active.set(number, Activity::Waiting));
        assert_eq!(active.begin_tick(|number| number != 8), [0, 9, 63, 64, SLOTS - 1]);
    }

    #[test]
    fn a_change_in_the_cluster_keeps_every_slot_from_resting_until_each_replica_has_acknowledged() {
        let mut active = ActiveSlots::default();
        active.activate(7);
        active.set(7, Activity::AtRest);
        active.activate_all();
        assert_eq!(active.begin_tick(|_| false), [7]);
        assert_eq!([active.end_tick(), active.end_tick()], [Activity::Active, Activity::Waiting]);
        assert_eq!((3..=SLOTS).find(|_| active.end_tick() == Activity::AtRest), Some(ACK_TICKS));
    }
}
