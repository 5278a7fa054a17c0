//! The events that a released version has stored must still be replayed.

use std::{fs, sync::mpsc};

use persistence::{Config, Cursor, Kind};

use super::*;
use crate::{config::Replay, worker::replay};

/// The folder of `starling start --replay said` 0.6.0 after SIGTERM, one file per line as `path hex`. The namespace and
/// the room `lobby` each have three events. A fixture never changes.
const FIXTURE: &str = include_str!("../../../../tests/fixtures/replay-0.6.0.txt");

#[test]
fn the_events_that_version_0_6_0_has_stored_are_replayed() {
    let dir = tempfile::tempdir().unwrap();
    for (name, hex) in FIXTURE.lines().map(|line| line.split_once(' ').unwrap_or((line, ""))) {
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
        fs::write(dir.path().join(name), Vec::from_iter(bytes)).unwrap();
    }
    // The generation is the time at which the node started, so nothing has expired by this clock.
    let generation = fs::read_to_string(dir.path().join("generation")).unwrap();
    let written_ms = generation.split_whitespace().next().unwrap().parse().unwrap();
    let opened = persistence::open(Kind::Sled(Config::new(dir.path())), written_ms).unwrap();
    let (reply, page) = mpsc::channel();
    opened.store.scan(|_| true, Cursor::default(), usize::MAX, move |page| reply.send(page).unwrap()).unwrap();
    let frames = page.recv().unwrap().unwrap().records.into_iter().map(|record| Frame::decode(record.body).unwrap());

    let config = Replay { events: vec!["said".to_owned()], ..Replay::default() };
    let replayed =
        frames.filter(|frame| is_for_whole_room(frame) && replay::index_of(&config, &frame.payload).is_some());
    let mut rooms = Vec::from_iter(replayed.map(|frame| frame.room.room().to_owned()));
    rooms.sort();
    assert!(opened.clean);
    assert_eq!(rooms, ["", "", "", "lobby", "lobby", "lobby"]);
}
