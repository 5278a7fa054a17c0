//! Sums the messages that a worker's members have not received, by their kind and by the second of their sending.

use std::collections::BTreeMap;

use super::messages::{PublisherTotals, ReceiveResult, Undelivered};
use super::sessions::IN_FLIGHT_NS;
use super::tracker::{Fate, Tracker};

/// The missing deliveries of one measurement.
#[derive(Debug, Default)]
pub(super) struct Losses {
    start_ns: u64,
    /// A session that ends is not owed the messages of this last period.
    grace_ns: u64,
    seconds: BTreeMap<u64, Undelivered>,
    announced: u64,
    awaited: u64,
}

impl Losses {
    /// Begins the count for a measurement that started at `start_ns`, and whose longest delay was `slowest_ns`.
    pub(super) fn new(start_ns: u64, slowest_ns: u64) -> Losses {
        Losses { start_ns, grace_ns: IN_FLIGHT_NS.saturating_add(slowest_ns), ..Losses::default() }
    }

    /// Adds what a member lacks from the sender that has this `rank` in its tracker.
    pub(super) fn add(&mut self, tracker: &Tracker, rank: usize, sender: &PublisherTotals) {
        let refused_before = |end: u32| sender.refused.partition_point(|seq| *seq < end);
        tracker.missing(rank, sender, self.grace_ns, |range, fate| {
            for (second, part) in sender.times.by_second(range, self.start_ns) {
                let refused = refused_before(part.end) - refused_before(part.start);
                self.count(second, fate, part.len().saturating_sub(refused) as u64);
            }
        });
        // The tracker has only the size of its oldest gaps, so they count for the first second.
        let Undelivered { lost, missed } = tracker.forgotten(rank);
        self.count(0, Fate::Lost, lost);
        self.count(0, Fate::Missed, missed);
    }

    /// The deliveries that can still arrive.
    pub(super) fn awaited(&self) -> u64 {
        self.awaited
    }

    /// Writes the counts into a measurement's result.
    pub(super) fn finish(self, result: &mut ReceiveResult) {
        result.lost = self.seconds.values().map(|second| second.lost).sum();
        result.lost_announced = self.announced;
        result.undelivered = self.seconds;
    }

    fn count(&mut self, second: u64, fate: Fate, deliveries: u64) {
        if deliveries == 0 {
            return;
        }
        let Undelivered { lost, missed } = self.seconds.entry(second).or_default();
        *(if fate == Fate::Missed { missed } else { lost }) += deliveries;
        match fate {
            Fate::Awaited => self.awaited += deliveries,
            Fate::Announced => self.announced += deliveries,
            Fate::Lost | Fate::Missed => {}
        }
    }
}
