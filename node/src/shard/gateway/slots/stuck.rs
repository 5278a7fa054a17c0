//! Fails the node's readiness while a slot of this shard stays unserved, so that its clients go to other nodes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::state::health::Health;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A failover or a cold start takes a few seconds.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Since when each slot has been unserved at every check.
#[derive(Debug, Default)]
pub(super) struct StuckSlots {
    since: BTreeMap<u16, Instant>,
    next_check: Option<Instant>,
    reported: usize,
}

impl StuckSlots {
    /// Calls `unserved` if a check is due, and reports a change in the number of stuck slots.
    pub(super) fn check(&mut self, unserved: impl FnOnce() -> Vec<u16>, health: &Health, now: Instant) {
        if self.next_check.is_some_and(|next| now < next) {
            return;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        self.since = unserved().into_iter().map(|slot| (slot, *self.since.get(&slot).unwrap_or(&now))).collect();
        let stuck: Vec<u16> =
            self.since.iter().filter(|(_, since)| now >= **since + STUCK_AFTER).map(|(slot, _)| *slot).collect();
        if stuck.len() == self.reported {
            return;
        }
        health.replace_stuck_slots(std::mem::replace(&mut self.reported, stuck.len()), stuck.len());
        if let Some(first) = stuck.first() {
            tracing::error!(slots = stuck.len(), first, "slots are stuck, so this node is not ready; restart it");
        } else {
            tracing::info!("the stuck slots of a shard are served again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{runtime::clock, state::health::Condition};

    #[test]
    fn only_a_slot_that_stays_unserved_fails_readiness() {
        let (start, mut stuck) = (clock::now(), StuckSlots::default());
        let health = Health::new(&[], start);
        health.set_store(None);
        [Condition::Listening, Condition::Joined].into_iter().for_each(|condition| health.set(condition, true));
        let mut is_ready = |seconds: u64, slots: &[u16]| {
            stuck.check(|| slots.to_vec(), &health, start + Duration::from_secs(seconds));
            health.ready().ok
        };
        assert!(is_ready(0, &[1]) && is_ready(15, &[2]) && is_ready(30, &[1, 2]) && is_ready(40, &[1, 2]));
        assert!(!is_ready(45, &[1, 2]));
        assert_eq!(health.ready().checks.last().unwrap().name, "slots");
        assert!(is_ready(50, &[1]));
    }
}
