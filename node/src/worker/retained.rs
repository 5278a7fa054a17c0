//! Tracks which event names in `replay.retain` all nodes store, and since when. A *value* is the stored latest event of
//! one name in one room.
//!
//! Events of a name are stored only while every node retains that name, so a value from before an interruption may be
//! stale. Each name therefore has a cutoff time, its *floor*: the time since which all nodes have retained it. A node
//! learns the floors from its peers, and saves them in a file if its store is on disk.
//!
//! Invariant: a value stored before its name's cutoff time is never sent to a client.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::{config::Replay, files::durable, formats::head::Head};

const FILE: &str = "retained.json";
/// The cutoff time for an event name that some node does not retain. No stored event of such a name is sent.
const INACTIVE: u64 = u64::MAX;
/// The minimum interval between two invalidations of all retained events of one name. An invalidation happens when an
/// outdated event could not be deleted. Deletions are retried for longer than this interval, so that event is older
/// than any invalidation within the interval, and is already invalid.
const RAISE_MS: u64 = 10_000;

/// The cutoff time (*floor*) of each retained event name, in Unix milliseconds. Events stored before it are not sent.
pub(crate) type Floors = BTreeMap<String, u64>;

/// Node-wide state for `replay.retain`: which event names all nodes retain, and from when their stored events are
/// valid.
#[derive(Debug, Default)]
pub(crate) struct RetainedNames {
    /// For each event name, the time before which its stored events are invalid. The map includes names that only a
    /// peer or an earlier run has retained, because their events may still be stored.
    floors: ArcSwap<Floors>,
    /// The file in which `floors` is saved, if the store is on disk. The lock also serializes changes to `floors`.
    file: Mutex<Option<PathBuf>>,
}

impl RetainedNames {
    /// Initializes the cutoff times of the retained event names from those that the previous run saved in `dir`. `dir`
    /// is `None` if the store is not on disk.
    pub(crate) fn open(&self, config: &Replay, dir: Option<&Path>, now_ms: u64) {
        let mut file = self.file.lock();
        *file = dir.map(|dir| dir.join(FILE));
        let saved = file.as_ref().and_then(|file| serde_json::from_slice::<Floors>(&fs::read(file).ok()?).ok());
        let saved = saved.unwrap_or_default();
        for name in config.retain.iter().filter(|name| saved.get(*name) == Some(&INACTIVE)) {
            tracing::warn!("the earlier values of {name:?} are dropped, because this store may have missed newer ones");
        }
        let mut floors: Floors = saved.keys().map(|name| (name.clone(), INACTIVE)).collect();
        floors.extend(config.retain.iter().map(|name| (name.clone(), activated(saved.get(name).copied(), now_ms))));
        self.replace(floors, file.as_deref());
    }

    /// Updates the cutoff times, before which stored events are invalid, from each peer's
    /// [`RetainedNames::advertised`]. If any peer does not retain an event name, no stored event of that name is valid.
    pub(crate) fn note_peers<'a>(
        &self,
        config: &Replay,
        peers: &(impl Iterator<Item = &'a Floors> + Clone),
        now_ms: u64,
    ) {
        let file = self.file.lock();
        let mut floors = Floors::clone(&self.floors.load());
        for name in peers.clone().flat_map(Floors::keys) {
            floors.entry(name.clone()).or_insert(INACTIVE);
        }
        for name in &config.retain {
            let (own, others) = (floors.get(name).copied(), peers.clone().map(|peer| peer.get(name).copied()));
            let floor = others.collect::<Option<Vec<u64>>>().map_or(INACTIVE, |others| {
                others.into_iter().filter(|floor| *floor != INACTIVE).fold(activated(own, now_ms), u64::max)
            });
            if floor == INACTIVE && own != Some(INACTIVE) {
                tracing::warn!("{name:?} has no values until all instances have it in --retain");
            }
            floors.insert(name.clone(), floor);
        }
        self.replace(floors, file.as_deref());
    }

    /// Invalidates the stored events of `name` in all rooms by raising its cutoff time to now. It is called when an
    /// outdated retained event could not be deleted.
    pub(crate) fn end_values(&self, name: &str, now_ms: u64) {
        let file = self.file.lock();
        if self.floor(name).is_some_and(|floor| floor + RAISE_MS <= now_ms) {
            tracing::warn!("the earlier values of {name:?} are dropped, because a newer event could not be stored");
            let mut floors = Floors::clone(&self.floors.load());
            floors.insert(name.to_owned(), now_ms);
            self.replace(floors, file.as_deref());
        }
    }

    /// The cutoff time of each event name in this node's `replay.retain`, to send to its peers.
    pub(crate) fn advertised(&self, config: &Replay) -> Floors {
        config.retain.iter().map(|name| (name.clone(), self.floor(name).unwrap_or(INACTIVE))).collect()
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

    fn replace(&self, floors: Floors, file: Option<&Path>) {
        if floors != **self.floors.load() {
            if let Some(Err(error)) = file.map(|file| save(file, &floors)) {
                tracing::warn!(%error, "cannot write {FILE}; a restart may send values from a time without --retain");
            }
            self.floors.store(floors.into());
        }
    }
}

/// The time from which stored events of a name are valid, given that all nodes now retain the name. It is 0 for a new
/// name, `now_ms` if some node did not retain the name until now, and otherwise stays at `before`.
fn activated(before: Option<u64>, now_ms: u64) -> u64 {
    before.map_or(0, |floor| if floor == INACTIVE { now_ms } else { floor })
}

fn save(file: &Path, floors: &Floors) -> io::Result<()> {
    let temporary = file.with_extension("new");
    fs::write(&temporary, serde_json::to_vec(floors)?)?;
    fs::File::open(&temporary)?.sync_all()?;
    fs::rename(temporary, file).and_then(|()| durable::sync_parent(file))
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

    #[test]
    fn events_stored_before_a_peer_stopped_retaining_their_name_are_invalid_even_on_new_nodes() {
        let ([first, later], config) = (<[RetainedNames; 2]>::default(), config(&["score"]));
        [&first, &later].into_iter().for_each(|names| names.open(&config, None, 5));
        first.note_peers(&config, &[later.advertised(&config)].iter(), 6);
        assert_eq!(first.floor("score"), Some(0));
        first.note_peers(&config, &[later.advertised(&config), Floors::from([("clock".into(), 0)])].iter(), 7);
        assert_eq!((first.floor("score"), first.known()), (None, vec!["clock".to_owned(), "score".to_owned()]));
        first.note_peers(&config, &[later.advertised(&config)].iter(), 8);
        later.note_peers(&config, &[first.advertised(&config)].iter(), 9);
        assert_eq!([first.floor("score"), later.floor("score"), first.floor("clock")], [Some(8), Some(8), None]);
    }

    #[test]
    fn a_failed_deletion_invalidates_all_earlier_retained_events_of_that_name() {
        let names = RetainedNames::default();
        names.open(&config(&["score"]), None, 1);
        [50_000, 50_001]
            .into_iter()
            .for_each(|now_ms| ["score", "clock"].into_iter().for_each(|name| names.end_values(name, now_ms)));
        assert_eq!([names.floor("score"), names.floor("clock")], [Some(50_000), None]);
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
