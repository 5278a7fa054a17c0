//! The members of rooms with a gap, while it is not known whether the gap can have held an external event.
//!
//! Invariant: a connection is listed once for each slot, and only for a limited time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::formats::conn_key::ConnKey;

/// After a pause or a partition, a node links to all its peers within this time. If one returns later with events,
/// the merge delivers them or reports another gap.
const DOUBT_TIME: Duration = Duration::from_secs(15);

/// By slot: when the doubt ends, and the members at the time of the gap.
#[derive(Default)]
pub(crate) struct Doubts(BTreeMap<u16, (Instant, BTreeSet<ConnKey>)>);

impl Doubts {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, slot: u16, members: Vec<ConnKey>, now: Instant) {
        let (until, keys) = self.0.entry(slot).or_insert((now, BTreeSet::new()));
        *until = now + DOUBT_TIME;
        keys.extend(members);
    }

    /// Returns the connections to close, now that this slot is known to have had an external event.
    pub(crate) fn take(&mut self, slot: u16, now: Instant) -> impl Iterator<Item = ConnKey> + use<> {
        self.0.remove(&slot).filter(|(until, _)| now < *until).into_iter().flat_map(|(_, keys)| keys)
    }

    /// Returns the connections to close, given the slots that are now known to have had external events.
    pub(crate) fn poll(&mut self, is_external: impl Fn(u16) -> bool, now: Instant) -> Vec<ConnKey> {
        self.0.retain(|_, (until, _)| now < *until);
        self.0.extract_if(.., |slot, _| is_external(*slot)).flat_map(|(_, (_, keys))| keys).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn a_gap_closes_its_members_only_if_external_events_become_known_in_time() {
        let (mut doubts, now) = (Doubts::default(), clock::now());
        let [first, second] = [0, 1].map(|index| ConnKey { index, serial: 0 });
        doubts.insert(1, vec![first], now);
        doubts.insert(2, vec![second], now);
        assert_eq!(doubts.poll(|slot| slot == 1, now + DOUBT_TIME / 2), [first]);
        assert_eq!(doubts.poll(|_| true, now + DOUBT_TIME), []);
        assert!(doubts.is_empty());
    }
}
