//! The counters of each event name during the last minute.
//!
//! Invariant: the minute consists of 60 whole seconds, so a steady rate gives a steady count. Times are Unix seconds.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use crate::metrics::events::Totals;

const SECONDS: u64 = 60;

/// The counters of each event name that the metrics list separately.
pub(crate) type ByName = BTreeMap<String, Totals>;

pub(crate) fn add_by_name(sums: &mut ByName, more: ByName) {
    for (name, totals) in more {
        let sum = sums.entry(name).or_default();
        *sum = sum.combine(&totals, u64::saturating_add);
    }
}

#[derive(Debug, Default)]
struct State {
    /// The counters since the node's start, as of the last call of [`LastMinute::record`].
    totals: ByName,
    /// For each second: its end as Unix time, and how much the counters rose in it. The increases are serialized to
    /// save memory, because most are 0.
    seconds: VecDeque<(u64, Box<[u8]>)>,
    is_full: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LastMinute(Mutex<State>);

impl LastMinute {
    /// Records how much the counters rose in the second that ends at `now`. `totals` are the counters since the node's
    /// start.
    pub(crate) fn record(&self, now: u64, totals: ByName) {
        let state = &mut *self.0.lock();
        let increase = |name: &str, totals: &Totals| {
            state.totals.get(name).map_or(*totals, |before| totals.combine(before, u64::saturating_sub))
        };
        let increases = totals.iter().map(|(name, totals)| (name, increase(name, totals)));
        let increases = BTreeMap::from_iter(increases.filter(|(_, increase)| *increase != Totals::default()));
        state.seconds.push_back((now, postcard::to_extend(&increases, Vec::new()).unwrap_or_default().into()));
        let count = state.seconds.len();
        // Keep only the last minute. Also drop seconds in the future, because the wall clock can be set back.
        state.seconds.retain(|(time, _)| *time <= now && now < time + SECONDS);
        state.is_full |= state.seconds.len() < count;
        state.totals = totals;
    }

    /// The length of the period in seconds (a minute), and the counters by event name for it. `None` until a minute has
    /// been recorded.
    pub(crate) fn read(&self) -> Option<(u64, ByName)> {
        let (state, mut sums) = (self.0.lock(), ByName::new());
        for (_, increases) in &state.seconds {
            add_by_name(&mut sums, postcard::from_bytes(increases).unwrap_or_default());
        }
        state.is_full.then_some((SECONDS, sums))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(name: &str, count: u64) -> (String, Totals) {
        let mut totals = Totals::default();
        totals.received.count = count;
        (name.to_owned(), totals)
    }

    #[test]
    fn five_events_a_second_always_count_as_300_a_minute() {
        let minute = LastMinute::default();
        for second in 0..200 {
            minute.record(1_000 + second, [received("steady", 5 * second), received("early", 1)].into());
            assert_eq!(minute.read(), (second >= 60).then(|| (60, [received("steady", 300)].into())), "{second}");
        }
        minute.record(500, [received("steady", 1_000)].into());
        assert_eq!(minute.read(), Some((60, [received("steady", 5)].into())));
    }
}
