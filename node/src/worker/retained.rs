//! Tracks which event names in `replay.retain` all nodes store, and since when. A *value* is the stored latest event of
//! one name in one room.
//!
//! Events of a name are stored only while every node retains that name, so a value from before an interruption may be
//! stale. Each name therefore has a cutoff time, its *floor*: the time since which all nodes have retained it. A node
//! learns the floors from its peers, and saves them in a file if its store is on disk.
//!
//! Invariants:
//! - A value stored before its name's cutoff time is never sent to a client.
//! - A node that joins ends no value that the running nodes have stored since they started.

pub(crate) mod outdated;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::outdated::Outdated;
use crate::{config::Replay, files::durable, formats::head::Head};

const FILE: &str = "retained.json";
/// The cutoff time for an event name that some node does not retain. No stored event of such a name is sent.
const INACTIVE: u64 = u64::MAX;

/// The cutoff time (*floor*) of each retained event name, in Unix milliseconds. Events stored before it are not sent.
pub(crate) type Floors = BTreeMap<String, u64>;
/// The [`Basis`] of each cutoff time.
pub(crate) type Bases = BTreeMap<String, Basis>;

/// What a node's cutoff time for one event name is based on. The times are in Unix milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Basis {
    /// Since when this node, or the nodes from which it has the cutoff time, have been running without a pause.
    since_ms: u64,
    /// A time at which the name was not retained, and which the cutoff time therefore covers.
    interrupted_ms: u64,
}

/// Node-wide state for `replay.retain`: which event names all nodes retain, and from when their stored events are
/// valid.
#[derive(Debug, Default)]
pub(crate) struct RetainedNames {
    /// For each event name, the time before which its stored events are invalid. The map includes names that only a
    /// peer or an earlier run has retained, because their events may still be stored.
    floors: ArcSwap<Floors>,
    /// Changes together with `floors`, under this lock.
    bases: Mutex<Bases>,
    /// The file in which `floors` is saved, if the store is on disk. The lock also serializes changes to `floors`.
    file: Mutex<Option<PathBuf>>,
    outdated: Outdated,
}

impl RetainedNames {
    /// Initializes the cutoff times of the retained event names from those that the previous run saved in `dir`. `dir`
    /// is `None` if the store is not on disk.
    pub(crate) fn open(&self, config: &Replay, dir: Option<&Path>, now_ms: u64) {
        let mut file = self.file.lock();
        *file = dir.map(|dir| dir.join(FILE));
        let saved = file.as_ref().and_then(|file| serde_json::from_slice::<Floors>(&fs::read(file).ok()?).ok());
        let saved = saved.unwrap_or_default();
        let mut floors: Floors = saved.keys().map(|name| (name.clone(), INACTIVE)).collect();
        let mut bases = Bases::new();
        for name in &config.retain {
            let floor = activated(saved.get(name).copied(), now_ms);
            let mut interrupted_ms = floor;
            if saved.get(name) == Some(&INACTIVE) {
                tracing::warn!(
                    "the earlier values of {name:?} are dropped, because this store may have missed newer ones; \
                     running instances keep theirs"
                );
                interrupted_ms = file.as_deref().and_then(modified_ms).unwrap_or(0).min(floor);
            }
            floors.insert(name.clone(), floor);
            bases.insert(name.clone(), Basis { since_ms: now_ms, interrupted_ms });
        }
        self.replace(floors, bases, file.as_deref());
    }

    /// Updates the cutoff times, before which stored events are invalid, from each peer's
    /// [`RetainedNames::advertised`]. If any peer does not retain an event name, no stored event of that name is valid.
    pub(crate) fn note_peers<'a>(&self, peers: &(impl Iterator<Item = (&'a Floors, &'a Bases)> + Clone), now_ms: u64) {
        let file = self.file.lock();
        let mut floors = Floors::clone(&self.floors.load());
        let mut bases = self.bases.lock().clone();
        for name in peers.clone().flat_map(|(floors, _)| floors.keys()) {
            floors.entry(name.clone()).or_insert(INACTIVE);
        }
        for (name, basis) in &mut bases {
            let own = floors.get(name).copied().unwrap_or(INACTIVE);
            let others = peers.clone().map(|(floors, bases)| Some((*floors.get(name)?, bases.get(name).copied())));
            let Some(mut all) = others.collect::<Option<Vec<_>>>() else {
                if floors.insert(name.clone(), INACTIVE) != Some(INACTIVE) {
                    tracing::warn!("{name:?} has no values until all instances have it in --retain");
                }
                continue;
            };
            all.retain(|(floor, _)| *floor != INACTIVE);
            let since_ms =
                all.iter().filter_map(|(_, basis)| Some(basis.as_ref()?.since_ms)).fold(basis.since_ms, u64::min);
            all.push(if own == INACTIVE { (now_ms, None) } else { (own, Some(*basis)) });
            let floor = all.into_iter().map(|(floor, basis)| needed(floor, basis, since_ms)).fold(0, u64::max);
            *basis = Basis { since_ms, interrupted_ms: if floor == own { basis.interrupted_ms } else { floor } };
            floors.insert(name.clone(), floor);
        }
        self.replace(floors, bases, file.as_deref());
    }

    /// The cutoff time of each event name in this node's `replay.retain` and its basis, to send to its peers.
    pub(crate) fn advertised(&self) -> (Floors, Bases) {
        let bases = self.bases.lock();
        (bases.keys().map(|name| (name.clone(), self.floor(name).unwrap_or(INACTIVE))).collect(), bases.clone())
    }

    /// The rooms whose stored event is invalid, although its name's cutoff time allows it.
    pub(crate) fn outdated(&self) -> &Outdated {
        &self.outdated
    }

    /// The time from which stored events of `name` are valid, in Unix milliseconds. `None` unless every node retains
    /// the name.
    pub(crate) fn floor(&self, name: &str) -> Option<u64> {
        self.floors.load().get(name).copied().filter(|floor| *floor != INACTIVE)
    }

    /// Every event name for which retained events may be stored, including names that are no longer retained.
    pub(crate) fn known(&self) -> Vec<String> {
        self.floors.load().keys().cloned().collect()
    }

    fn replace(&self, floors: Floors, bases: Bases, file: Option<&Path>) {
        if floors != **self.floors.load()
            && let Some(Err(error)) = file.map(|file| save(file, &floors))
        {
            tracing::warn!(%error, "cannot write {FILE}; a restart may send values from a time without --retain");
        }
        let mut current = self.bases.lock();
        self.floors.store(floors.into());
        *current = bases;
    }
}

/// How much of one node's cutoff time `floor` applies to a cluster that has been running since `since_ms`. If the node
/// has joined later, the cluster's own cutoff time already covers every interruption since then.
fn needed(floor: u64, basis: Option<Basis>, since_ms: u64) -> u64 {
    match basis.filter(|basis| since_ms < basis.since_ms) {
        Some(basis) if since_ms <= basis.interrupted_ms => 0,
        Some(_) => floor.min(since_ms),
        None => floor,
    }
}

fn modified_ms(file: &Path) -> Option<u64> {
    fs::metadata(file).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

/// The time from which stored events of a name are valid, given that all nodes now retain the name. It is 0 for a new
/// name, `now_ms` if some node did not retain the name until now, and otherwise stays at `before`.
fn activated(before: Option<u64>, now_ms: u64) -> u64 {
    before.map_or(0, |floor| if floor == INACTIVE { now_ms } else { floor })
}

fn save(file: &Path, floors: &Floors) -> io::Result<()> {
    durable::replace_or_overwrite(file, &serde_json::to_vec(floors)?)
}

/// The index in `replay.retain` of the event in these WebSocket frames.
pub(crate) fn index_of(config: &Replay, frames: &[u8]) -> Option<usize> {
    if config.retain.is_empty() {
        return None;
    }
    let name = Head::of_frames(frames).filter(|head| !head.is_ack)?.name();
    config.retain.iter().position(|event| event.as_bytes() == &*name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(names: &[&str]) -> Replay {
        Replay { retain: names.iter().map(|name| (*name).to_owned()).collect(), ..Replay::default() }
    }

    fn started(name: &str, dir: Option<&Path>, now_ms: u64) -> RetainedNames {
        let names = RetainedNames::default();
        names.open(&config(&[name]), dir, now_ms);
        names
    }

    fn meet(names: &RetainedNames, peers: &[&RetainedNames], now_ms: u64) -> Option<u64> {
        let advertised = Vec::from_iter(peers.iter().map(|peer| peer.advertised()));
        names.note_peers(&advertised.iter().map(|(floors, bases)| (floors, bases)), now_ms);
        names.floor("score")
    }

    #[test]
    fn events_stored_before_a_peer_stopped_retaining_their_name_are_invalid_even_on_new_nodes() {
        let [first, later] = [5, 6].map(|now_ms| started("score", None, now_ms));
        assert_eq!(meet(&first, &[&later], 6), Some(0));
        assert_eq!(meet(&first, &[&later, &started("clock", None, 7)], 7), None);
        assert_eq!(first.known(), ["clock", "score"]);
        assert_eq!([meet(&first, &[&later], 8), meet(&later, &[&first], 9)], [Some(8), Some(8)]);
        assert_eq!(first.floor("clock"), None);
    }

    #[test]
    fn a_disk_that_has_run_without_a_name_ends_only_the_values_from_before_the_clusters_start() {
        let now = crate::runtime::clock::wall_ms();
        for (cluster_start, expected) in [(now - 60_000, 0), (now + 60_000, now + 60_000)] {
            let dir = tempfile::tempdir().unwrap();
            started("score", Some(dir.path()), 1);
            started("clock", Some(dir.path()), now);
            let running = started("score", None, cluster_start);
            let stale = started("score", Some(dir.path()), now + 90_000);
            assert_eq!([meet(&running, &[&stale], 0), meet(&stale, &[&running], 0)], [Some(expected); 2]);
            assert_eq!(meet(&running, &[&stale], 0), Some(expected));
        }
    }

    #[test]
    fn retained_events_survive_a_restart_unless_a_run_in_between_did_not_retain_their_name() {
        let dir = tempfile::tempdir().unwrap();
        let start = |retained: &[&str], now_ms| {
            let names = RetainedNames::default();
            names.open(&config(retained), Some(dir.path()), now_ms);
            names.floor("score")
        };
        assert!(start(&[], 1).is_none() && !dir.path().join(FILE).exists());
        let floors =
            [start(&["score"], 2), start(&["score"], 3), start(&[], 4), start(&["score"], 5), start(&["score"], 6)];
        assert_eq!(floors, [Some(0), Some(0), None, Some(5), Some(5)]);
    }
}
