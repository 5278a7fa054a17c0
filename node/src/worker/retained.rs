//! Which event names of `replay.retain` have *values*, that is stored newest events, and since when.
//!
//! A name is *active* while every node of the cluster retains it. At other times its events are not stored, so the values
//! from before would be stale. Each name therefore has a *floor*: the time from which it has been active without a break.
//! A node learns the floors from its peers, and keeps them beside a store on disk.
//!
//! Invariant: a value from before its name's floor is never sent.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::{config::Replay, files::durable, formats::head::Head};

const FILE: &str = "retained.json";
/// The floor of a name that is not active.
const INACTIVE: u64 = u64::MAX;
/// A floor that is less than this old is not raised again: it already excludes the value that could not be removed.
const RAISE_MS: u64 = 10_000;

/// The floor of each name, in Unix milliseconds.
pub(crate) type Floors = BTreeMap<String, u64>;

/// What all threads share about the retained names.
#[derive(Debug, Default)]
pub(crate) struct RetainedNames {
    /// Also has the names that only a peer or an earlier start has retained, because their values may still be stored.
    floors: ArcSwap<Floors>,
    /// Locked while the floors change.
    file: Mutex<Option<PathBuf>>,
}

impl RetainedNames {
    /// Loads the floors of the previous start from `dir`, the folder of a store on disk.
    pub(crate) fn open(&self, config: &Replay, dir: Option<&Path>, now_ms: u64) {
        let mut file = self.file.lock();
        *file = dir.map(|dir| dir.join(FILE));
        let saved = file.as_ref().and_then(|file| serde_json::from_slice::<Floors>(&fs::read(file).ok()?).ok());
        let saved = saved.unwrap_or_default();
        let mut floors: Floors = saved.keys().map(|name| (name.clone(), INACTIVE)).collect();
        floors.extend(config.retain.iter().map(|name| (name.clone(), activated(saved.get(name).copied(), now_ms))));
        self.replace(floors, file.as_deref());
    }

    /// Updates the floors from the [`RetainedNames::advertised`] of each other node.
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

    /// Raises the floor of an active name, because a value that is outdated could not be removed.
    pub(crate) fn end_values(&self, name: &str, now_ms: u64) {
        let file = self.file.lock();
        if self.floor(name).is_some_and(|floor| floor + RAISE_MS <= now_ms) {
            tracing::warn!("the earlier values of {name:?} are dropped, because a newer event could not be stored");
            let mut floors = Floors::clone(&self.floors.load());
            floors.insert(name.to_owned(), now_ms);
            self.replace(floors, file.as_deref());
        }
    }

    /// The floors of this node's own names, for its peers.
    pub(crate) fn advertised(&self, config: &Replay) -> Floors {
        config.retain.iter().map(|name| (name.clone(), self.floor(name).unwrap_or(INACTIVE))).collect()
    }

    /// The floor of an active name.
    pub(crate) fn floor(&self, name: &str) -> Option<u64> {
        self.floors.load().get(name).copied().filter(|floor| *floor != INACTIVE)
    }

    /// Every name that may have stored values.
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

/// The floor of a name that is active now.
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
    fn values_from_before_a_peer_lacked_the_name_are_invalid_also_on_nodes_that_join_later() {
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
    fn a_value_that_cannot_be_removed_raises_the_floor_of_an_active_name() {
        let names = RetainedNames::default();
        names.open(&config(&["score"]), None, 1);
        [50_000, 50_001]
            .into_iter()
            .for_each(|now_ms| ["score", "clock"].into_iter().for_each(|name| names.end_values(name, now_ms)));
        assert_eq!([names.floor("score"), names.floor("clock")], [Some(50_000), None]);
    }

    #[test]
    fn values_survive_a_restart_unless_a_start_in_between_did_not_retain_their_name() {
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
