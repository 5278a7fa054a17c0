//! Measures how long delivery paused in each room.
//!
//! Invariant: a room's pause is the longest interval between two deliveries to any member that began within the given
//! time span, however late it ended. It is never shorter than the interval between two publishes to the room.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::{Entry, Event};

/// The longest pause of each room that began between `from` and `to`, in milliseconds.
pub(crate) fn of_rooms(entries: &[Entry], from: u64, to: u64) -> BTreeMap<String, u64> {
    let mut last: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.t >= from) {
        if let Event::Received { room, .. } = &entry.what {
            let (seen, longest) = last.entry(room).or_insert((from, 0));
            if *seen < to {
                *longest = (*longest).max(entry.t - *seen);
            }
            *seen = entry.t;
        }
    }
    last.into_iter().map(|(room, (_, longest))| (room.to_owned(), longest / 1_000_000)).collect()
}

/// The pauses of affected and unaffected rooms, in milliseconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pauses {
    affected: Vec<u64>,
    others: Vec<u64>,
}

impl Pauses {
    /// The pauses of the rooms in one round.
    pub(crate) fn new(of_rooms: BTreeMap<String, u64>, affected: &BTreeSet<String>) -> Pauses {
        let (hit, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            of_rooms.into_iter().partition(|(room, _)| affected.contains(room));
        Pauses { affected: hit.into_values().collect(), others: others.into_values().collect() }
    }

    /// Adds the pauses of another round.
    pub(crate) fn extend(&mut self, other: &Pauses) {
        self.affected.extend(&other.affected);
        self.others.extend(&other.others);
    }

    /// The p99 pause of the affected rooms; 0 if there are none.
    pub(crate) fn affected_p99(&self) -> u64 {
        percentile(&self.affected, 99)
    }
}

impl std::fmt::Display for Pauses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counted = |all: &[u64]| format!("{} ({})", summary(all), all.len());
        write!(f, "pause of affected rooms {}, of others {}", counted(&self.affected), counted(&self.others))
    }
}

/// The median, the p99 and the maximum of times in milliseconds.
pub(crate) fn summary(all: &[u64]) -> String {
    let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(all, percent));
    format!("p50 {p50} p99 {p99} max {max} ms")
}

/// The nearest-rank percentile; 0 for an empty slice.
pub(crate) fn percentile(all: &[u64], percent: usize) -> u64 {
    let mut sorted = all.to_vec();
    sorted.sort_unstable();
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(t_ms: u64, room: &str) -> Entry {
        let what = Event::Received { room: room.to_owned(), mid: "m".to_owned() };
        Entry { t: t_ms * 1_000_000, who: "s".to_owned(), what }
    }

    #[test]
    fn the_longest_silence_that_begins_within_the_span_counts() {
        let a = [0, 900, 1_500, 2_100, 9_000].map(|at| received(at, "a"));
        // One room's pause extends beyond the span, and another room has no delivery within it.
        let others = [received(1_000, "b"), received(4_000, "b"), received(5_000, "c")];
        let pauses = of_rooms(&[a.as_slice(), &others].concat(), 800_000_000, 2_000_000_000);
        let wanted = [("a", 600), ("b", 3_000), ("c", 4_200)].map(|(room, pause)| (room.to_owned(), pause));
        assert_eq!(pauses, BTreeMap::from(wanted));
    }

    #[test]
    fn percentiles_are_values_that_were_seen() {
        let all: Vec<u64> = (1..=200).collect();
        assert_eq!([50, 99, 100].map(|percent| percentile(&all, percent)), [100, 198, 200]);
        assert_eq!(percentile(&[], 99), 0);
    }
}
