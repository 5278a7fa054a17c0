//! The set of slots that the next tick checks.
//!
//! Invariants:
//! - A slot is active from any change of its term state until a tick finds it at rest (`rest`).
//! - After a change in the cluster, every slot stays active for [`ACK_TICKS`] ticks, so that each replica acknowledges.

use crate::SLOTS;

/// A replica acks in one of this many ticks, if that tick checks its slot. A former owner replies with the newer term.
pub(crate) const ACK_TICKS: u16 = 50;
const WORD_BITS: u16 = 64;

/// The active slots.
#[derive(Debug)]
pub(crate) struct ActiveSlots {
    /// One bit per slot, because every message activates its slot.
    words: [u64; (SLOTS / WORD_BITS) as usize],
    /// The number of ticks for which every slot still stays active.
    held_ticks: u16,
}

impl Default for ActiveSlots {
    fn default() -> ActiveSlots {
        ActiveSlots { words: [0; _], held_ticks: 0 }
    }
}

impl ActiveSlots {
    pub(crate) fn activate(&mut self, number: u16) {
        if let Some(word) = self.words.get_mut(usize::from(number / WORD_BITS)) {
            *word |= 1 << (number % WORD_BITS);
        }
    }

    pub(crate) fn deactivate(&mut self, number: u16) {
        if let Some(word) = self.words.get_mut(usize::from(number / WORD_BITS)) {
            *word &= !(1 << (number % WORD_BITS));
        }
    }

    /// Activates every slot, for at least [`ACK_TICKS`] ticks.
    pub(crate) fn activate_all(&mut self) {
        (self.words, self.held_ticks) = ([u64::MAX; _], ACK_TICKS);
    }

    /// Counts a tick, and returns whether it may deactivate slots.
    pub(crate) fn end_tick(&mut self) -> bool {
        self.held_ticks = self.held_ticks.saturating_sub(1);
        self.held_ticks == 0
    }

    /// The active slots, in ascending order.
    pub(crate) fn numbers(&self) -> Vec<u16> {
        let words = (0..SLOTS).step_by(WORD_BITS.into()).zip(self.words).filter(|(_, word)| *word != 0);
        let numbers = |(first, word): (u16, u64)| {
            (0..WORD_BITS).filter(move |bit| (word >> bit) & 1 == 1).map(move |bit| first + bit)
        };
        words.flat_map(numbers).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_listed_in_order_until_they_are_deactivated() {
        let mut active = ActiveSlots::default();
        [SLOTS - 1, 64, 0, 63, 64, 7].into_iter().for_each(|number| active.activate(number));
        active.deactivate(7);
        assert_eq!(active.numbers(), [0, 63, 64, SLOTS - 1]);
    }

    #[test]
    fn a_change_in_the_cluster_keeps_every_slot_active_until_each_replica_has_acknowledged() {
        let mut active = ActiveSlots::default();
        active.activate_all();
        assert_eq!(active.numbers().len(), usize::from(SLOTS));
        assert_eq!((1..=SLOTS).find(|_| active.end_tick()), Some(ACK_TICKS));
    }
}
