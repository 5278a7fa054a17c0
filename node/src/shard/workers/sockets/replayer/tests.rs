//! Tests that the replay events and retained events which a released version has stored can still be sent.
//!
//! Each fixture is the data directory that `starling start --replay said` left after SIGTERM, with one file per line as
//! `path hex`. The namespace and the room `lobby` each have three `said` events. A fixture must never change.

use std::{fs, sync::mpsc};

use persistence::{Config, Cursor, Kind};
use tempfile::TempDir;

use super::*;
use crate::{
    config::Replay,
    policy::value_log,
    worker::{
        replay,
        retained::{self, RetainedNames},
        values::{self, Stamp},
    },
};

const OF_0_6_0: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/replay-0.6.0.txt"));
/// A store that release 0.7.0 wrote with `--replay said --retain score`. `lobby` got `score` events with 1, 2 and 3.
const OF_0_7_0: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/replay-0.7.0.txt"));

/// A store whose retained events have timestamps, from a run with only `--retain score`. `lobby` got `score` events
/// with 1, 2 and 3. The retained events of the room `closed` and of the namespace were deleted.
const WITH_STAMPS: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/values-with-stamps.txt"));

/// Unpacks a fixture, and returns its folder and its stored frames.
fn open(fixture: &str) -> (TempDir, Vec<Frame>) {
    let dir = tempfile::tempdir().unwrap();
    for (name, hex) in fixture.lines().map(|line| line.split_once(' ').unwrap_or((line, ""))) {
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
        fs::write(dir.path().join(name), Vec::from_iter(bytes)).unwrap();
    }
    // Open the store as of the time at which its node started, which the file `generation` holds, so that nothing has
    // expired.
    let generation = fs::read_to_string(dir.path().join("generation")).unwrap();
    let written_ms = generation.split_whitespace().next().unwrap().parse().unwrap();
    let opened = persistence::open(Kind::Sled(Config::new(dir.path())), written_ms).unwrap();
    assert!(opened.clean);
    let (reply, page) = mpsc::channel();
    opened.store.scan(|_| true, Cursor::default(), usize::MAX, move |page| reply.send(page).unwrap()).unwrap();
    let records = page.recv().unwrap().unwrap().records;
    (dir, records.into_iter().map(|record| Frame::decode(record.body).unwrap()).collect())
}

#[test]
fn the_events_that_earlier_releases_have_stored_are_replayed() {
    let config = Replay { events: vec!["said".to_owned()], ..Replay::default() };
    for (_dir, frames) in [OF_0_6_0, OF_0_7_0].map(open) {
        let replayed = frames
            .iter()
            .filter(|frame| is_for_whole_room(frame) && replay::index_of(&config, &frame.payload).is_some());
        let mut rooms = Vec::from_iter(replayed.map(|frame| frame.room.room()));
        rooms.sort_unstable();
        assert_eq!(rooms, ["", "", "", "lobby", "lobby", "lobby"]);
    }
}

#[test]
fn an_event_retained_by_release_0_7_0_is_found_and_still_valid() {
    let (config, (dir, frames)) = (Replay { retain: vec!["score".to_owned()], ..Replay::default() }, open(OF_0_7_0));
    let log = value_log::of(&RoomKey::new("/", "lobby"), "score");
    let value = frames.iter().filter(|frame| frame.room == log).max_by_key(|frame| frame.n).unwrap();
    assert!(value.payload.ends_with(br#"42["score",3]"#) && !values::is_removal(value));
    assert_eq!(Stamp::of(value).time_us, value.time_ms * 1_000);
    assert_eq!(retained::index_of(&config, &value.payload), Some(0));

    let start = |config: &Replay| {
        let names = RetainedNames::default();
        names.open(config, Some(dir.path()), value.time_ms + 1);
        names
    };
    assert_eq!(start(&config).floor("score"), Some(0));
    assert_eq!(start(&Replay::default()).known(), ["score"], "the file of the floors names it");
}

#[test]
fn the_timestamps_and_deletions_of_stored_retained_events_are_read() {
    let (_dir, frames) = open(WITH_STAMPS);
    let [lobby, closed, everyone] = ["lobby", "closed", ""].map(|room| {
        let log = value_log::of(&RoomKey::new("/", room), "score");
        // Reverse the frames, so that only their timestamps can show which is the newest.
        let reversed = Vec::from_iter(frames.iter().rev().filter(|frame| frame.room == log).cloned().map(Arc::new));
        assert!(reversed.len() > 1 && reversed[0].n > reversed[1].n);
        values::newest(&reversed).unwrap().clone()
    });
    assert!(lobby.payload.ends_with(br#"42["score",3]"#));
    assert!(values::is_removal(&closed) && values::is_removal(&everyone));
}
