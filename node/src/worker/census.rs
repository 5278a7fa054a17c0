//! Which workers have the keys of `workers.route_by`, according to the connections on all nodes.
//!
//! Invariants:
//! - The nodes reply at different moments, so a key in a handover can appear twice. It counts as split only if two
//!   counts in a row find it in the same workers.
//! - Nodes with the same replies choose the same worker for a split key.

use std::{collections::BTreeMap, time::Instant};

use serde::{Deserialize, Serialize};

use super::route::RouteKey;

/// The keys of one worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Holder {
    /// The worker stops or is a standby, so it gives its keys to any other.
    yields: bool,
    /// Each with the number of its grant, or 0 if that is not known.
    keys: BTreeMap<RouteKey, u64>,
}

/// Linked workers by id, with their keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Holdings(BTreeMap<String, Holder>);

impl Holdings {
    pub(crate) fn add(&mut self, worker: String, yields: bool, keys: impl IntoIterator<Item = (RouteKey, u64)>) {
        let holder = self.0.entry(worker).or_default();
        holder.yields |= yields;
        for (key, number) in keys {
            holder.keys.entry(key).and_modify(|known| *known = number.max(*known)).or_insert(number);
        }
    }

    pub(crate) fn merge(&mut self, other: Holdings) {
        other.0.into_iter().for_each(|(worker, Holder { yields, keys })| self.add(worker, yields, keys));
    }

    pub(crate) fn remove(&mut self, worker: &str) {
        self.0.remove(worker);
    }

    pub(crate) fn workers(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn has(&self, worker: &str, key: RouteKey) -> bool {
        self.0.get(worker).is_some_and(|holder| holder.keys.contains_key(&key))
    }

    pub(crate) fn key_count(&self) -> usize {
        self.0.values().map(|holder| holder.keys.len()).sum()
    }

    /// The keys that several workers have. The last worker of each is to keep it: the one with the newest grant,
    /// because an application that compares the numbers refuses the others' saves.
    fn duplicates(&self) -> BTreeMap<RouteKey, Vec<String>> {
        let mut all = Vec::with_capacity(self.key_count());
        for (worker, holder) in &self.0 {
            all.extend(holder.keys.iter().map(|(key, number)| (*key, !holder.yields, *number, worker)));
        }
        all.sort_unstable();
        let shared = all.chunk_by(|a, b| a.0 == b.0).filter(|holders| holders.len() > 1);
        shared.map(|holders| (holders[0].0, holders.iter().map(|it| it.3.clone()).collect())).collect()
    }
}

/// Finds the keys that stay in several workers.
#[derive(Default)]
pub(crate) struct Splits {
    suspected: BTreeMap<RouteKey, Vec<String>>,
    keepers: BTreeMap<RouteKey, String>,
}

impl Splits {
    /// Takes a count of all keys, and returns the number of newly split ones.
    pub(crate) fn update(&mut self, holdings: &Holdings) -> usize {
        let found = holdings.duplicates();
        let confirmed = found.iter().filter(|(key, workers)| self.suspected.get(key) == Some(workers));
        let keepers = confirmed.filter_map(|(key, workers)| Some((*key, workers.last()?.clone()))).collect();
        let before = std::mem::replace(self, Splits { suspected: found, keepers });
        self.keepers.keys().filter(|key| !before.keepers.contains_key(key)).count()
    }

    pub(crate) fn has_suspects(&self) -> bool {
        !self.suspected.is_empty()
    }

    /// The worker that keeps each split key.
    pub(crate) fn keepers(&self) -> &BTreeMap<RouteKey, String> {
        &self.keepers
    }
}

/// What a node has learned from one round of requests to its peers.
#[derive(Debug)]
pub(crate) struct Census {
    /// When the requests were sent.
    pub(crate) began: Instant,
    /// The workers that only other nodes had a link to.
    pub(crate) remote: Holdings,
    /// As [`Splits::keepers`].
    pub(crate) keepers: BTreeMap<RouteKey, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(workers: &[(&str, bool, u64)]) -> Holdings {
        let mut holdings = Holdings::default();
        for &(worker, yields, number) in workers {
            holdings.add(worker.into(), yields, [(RouteKey::of(b"document"), number)]);
        }
        serde_json::from_slice(&serde_json::to_vec(&holdings).unwrap()).unwrap()
    }

    #[test]
    fn a_key_that_passes_from_worker_to_worker_is_not_split() {
        let mut splits = Splits::default();
        assert_eq!(splits.update(&count(&[("a", false, 1), ("b", false, 2)])), 0);
        assert_eq!(splits.update(&count(&[("b", false, 2), ("c", false, 3)])), 0);
        assert_eq!(splits.update(&count(&[("c", false, 3), ("c", false, 0)])), 0);
        assert!(!splits.has_suspects());
    }

    #[test]
    fn the_newest_grant_keeps_a_split_key_unless_its_worker_yields() {
        for (yields, keeper) in [(false, "a"), (true, "b")] {
            let (mut splits, split) = (Splits::default(), count(&[("a", yields, 9), ("a", false, 0), ("b", false, 2)]));
            assert_eq!([0; 3].map(|_| splits.update(&split)), [0, 1, 0]);
            assert_eq!(Vec::from_iter(splits.keepers().values()), [keeper]);
        }
    }
}
