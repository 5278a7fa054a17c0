//! The rooms whose stored retained event is outdated, because a newer one was delivered but could not be stored.
//!
//! Invariants:
//! - An entry only rises, and nodes that have merged the same entries have the same table.
//! - An entry that exceeds [`ENTRIES_MAX`] applies to all rooms instead, so that no outdated event becomes valid again.

use std::collections::{BTreeMap, BTreeSet};

use mesh::room::RoomKey;
use parking_lot::Mutex;
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64;

use crate::logging::log_limit::warn_limited;

/// One reply between nodes must hold all entries.
const ENTRIES_MAX: usize = 16_384;
/// The key of the entry that applies to all rooms and names. It must not change, because it is stored.
const ALL: u64 = 0;

/// The hash of the hidden room that stores a retained event, and the timestamp before which that event is outdated.
pub(crate) type Entry = (u64, u64);

#[derive(Debug, Default)]
struct Table {
    all_before_us: u64,
    before_us: BTreeMap<u64, u64>,
    /// The entries of `before_us` with the timestamp first.
    by_time: BTreeSet<(u64, u64)>,
}

impl Table {
    fn before_us(&self, key: u64) -> u64 {
        self.before_us.get(&key).copied().unwrap_or(self.all_before_us)
    }

    /// Returns whether the entry is new.
    fn raise(&mut self, (key, time_us): Entry) -> bool {
        if time_us <= self.before_us(key) {
            return false;
        }
        if key == ALL {
            self.all_before_us = time_us;
        } else {
            if let Some(earlier) = self.before_us.insert(key, time_us) {
                self.by_time.remove(&(earlier, key));
            }
            self.by_time.insert((time_us, key));
        }
        while let Some((time_us, key)) = self.by_time.first().copied()
            && (time_us <= self.all_before_us || self.by_time.len() > ENTRIES_MAX)
        {
            if time_us > self.all_before_us {
                warn_limited!(
                    "more than {ENTRIES_MAX} retained events were not stored; the oldest values of all rooms end"
                );
                self.all_before_us = time_us;
            }
            self.by_time.pop_first();
            self.before_us.remove(&key);
        }
        true
    }
}

/// This node's copy of the table of outdated retained events.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    table: Mutex<Table>,
    changed: Notify,
}

impl Outdated {
    /// Marks the events in the hidden room `log` as outdated if their timestamps are below `time_us`.
    pub(crate) fn end(&self, log: &RoomKey, time_us: u64) {
        self.merge([(key_of(log), time_us)]);
    }

    /// Whether the event with this timestamp in the hidden room `log` is outdated.
    pub(crate) fn covers(&self, log: &RoomKey, time_us: u64) -> bool {
        time_us < self.table.lock().before_us(key_of(log))
    }

    pub(crate) fn merge(&self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            if self.table.lock().raise(entry) {
                self.changed.notify_one();
            }
        }
    }

    /// At most `count` + 1 entries that cover all outdated events. With fewer than the table has, they also cover
    /// the older events of other rooms.
    pub(crate) fn entries(&self, count: usize) -> Vec<Entry> {
        let table = self.table.lock();
        let mut newest = table.by_time.iter().rev().map(|(time_us, key)| (*key, *time_us));
        let mut entries = Vec::from_iter(newest.by_ref().take(count));
        let rest_us = newest.next().map_or(table.all_before_us, |(_, time_us)| time_us);
        entries.extend((rest_us > 0).then_some((ALL, rest_us)));
        entries
    }

    /// Completes once the table has changed since the last call completed. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

fn key_of(log: &RoomKey) -> u64 {
    xxh3_64(log.as_bytes()).max(ALL + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(number: u64) -> RoomKey {
        RoomKey::new("/", &number.to_string())
    }

    #[test]
    fn an_entry_covers_only_its_room_until_the_table_is_full() {
        let outdated = Outdated::default();
        outdated.end(&log(1), 10);
        outdated.end(&log(1), 5);
        assert!(outdated.covers(&log(1), 9) && !outdated.covers(&log(1), 10) && !outdated.covers(&log(0), 9));
        for number in (2..).take(ENTRIES_MAX) {
            outdated.end(&log(number), 10 + number);
        }
        assert!(outdated.covers(&log(1), 9) && outdated.covers(&log(0), 9) && !outdated.covers(&log(0), 10));
        assert_eq!(outdated.entries(usize::MAX).len(), ENTRIES_MAX + 1);
    }

    #[test]
    fn a_shortened_list_still_covers_every_outdated_event() {
        let [full, short] = <[Outdated; 2]>::default();
        for number in 1..=3 {
            full.end(&log(number), 10 * number);
        }
        short.merge(full.entries(1));
        assert!((1..=3).all(|number| short.covers(&log(number), 10 * number - 1)) && !short.covers(&log(0), 20));
    }
}
