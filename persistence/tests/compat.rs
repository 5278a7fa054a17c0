//! Data directories written by real nodes must open without loss, including the metadata that preserves room epochs.
//!
//! Each fixture is the data directory of one node after SIGTERM, one file per line as `path hex`. The node had received
//! the messages `"<room> 1"` to `"<room> 4"` for each of [`ROOMS`]. A new schema adds a fixture; existing fixtures
//! never change.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::{fs, path::Path, sync::mpsc};

use persistence::{Config, Cursor, Kind, Opened, Record, Store, open};

const ROOMS: [&str; 3] = ["lobby", "news", "team:7"];

#[test]
fn a_store_of_schema_3_opens_without_loss() {
    check(include_str!("fixtures/schema-3.txt"));
}

#[test]
fn a_store_of_schema_4_opens_without_loss() {
    check(include_str!("fixtures/schema-4.txt"));
}

fn check(fixture: &str) {
    let dir = tempfile::tempdir().unwrap();
    unpack(fixture, dir.path());
    // The generation is the time at which the node started, so nothing has expired by this clock.
    let recorded = fs::read_to_string(dir.path().join("generation")).unwrap();
    let written_ms: u64 = recorded.split_whitespace().next().unwrap().parse().unwrap();
    let start = || open(Kind::Sled(Config::new(dir.path())), written_ms).unwrap();

    let Opened { store, generation, clean, heads, meta, quarantined } = start();
    assert_eq!((generation, clean, quarantined), (written_ms + 1, true, None));
    let records = scan(&store);
    assert_eq!(records.len(), 4 * ROOMS.len());
    for room in ROOMS {
        let of_room: Vec<_> = records.iter().filter(|record| record.room == format!("/\0{room}")).collect();
        for (record, number) in of_room.iter().zip(1..) {
            assert!(String::from_utf8_lossy(&record.body).contains(&format!("\"{room} {number}\"")), "{record:?}");
        }
        let Record { slot, n, .. } = of_room[3];
        assert_eq!((heads.as_ref().unwrap()[slot], store.inventory()[slot].last), (*n, *n));
        assert!(!meta[slot].is_empty(), "the epoch of {room} is in this value");
    }
    store.close().unwrap();
    let again = start();
    assert!(again.clean && scan(&again.store) == records);
}

fn unpack(fixture: &str, dir: &Path) {
    for line in fixture.lines() {
        let (name, hex) = line.split_once(' ').unwrap_or((line, ""));
        let bytes: Vec<u8> =
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        fs::write(dir.join(name), bytes).unwrap();
    }
}

fn scan(store: &Store) -> Vec<Record> {
    let (reply, page) = mpsc::channel();
    store.scan(|_| true, Cursor::default(), usize::MAX, move |page| reply.send(page).unwrap()).unwrap();
    page.recv().unwrap().unwrap().records
}
