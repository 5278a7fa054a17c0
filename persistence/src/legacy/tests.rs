//! Migration tests on schema 3 stores that the tests generate. `tests/compat.rs` covers a store written by a released
//! version.

use std::{path::PathBuf, time::Duration};

use bytes::{BufMut, Bytes};

use super::*;
use crate::{
    Config, Kind, OpenError, Opened, Record,
    checkpoint::Rows,
    codec::checksum,
    sled_engine::DEFAULT_SEGMENT_BYTES,
    tests::{NOW, everything},
};

const OPTIONS: Options =
    Options { segment_bytes: DEFAULT_SEGMENT_BYTES, cache_bytes: 1 << 20, timeout: Duration::from_secs(60) };
const GENERATION: u64 = NOW + 5;
const BLOCKS: u64 = 60;

fn record(n: u64) -> Record {
    let body = vec![n.to_be_bytes()[7]; [10, 20_000, 2 * PIECE_BYTES - 46][usize::try_from(n % 3).unwrap()]].into();
    Record { slot: 1, room: Bytes::from_static(b"/\0a"), n, time_ms: NOW, body }
}

/// A block with one section of slot 1: a record, or the mark that forgets the slot.
fn block(number: u64, record: Option<Record>) -> Vec<u8> {
    let room = record.as_ref().map_or(Bytes::new(), |record| record.room.clone());
    let len = 19 + room.len() + record.as_ref().map_or(0, |record| 24 + record.body.len());
    let mut out = vec![format::BLOCK_VERSION];
    out.put_u32(len.try_into().unwrap());
    let seed = checksum(0, &[&number.to_be_bytes(), &out]);
    out.put_u32(seed);
    let mut put = |seed, head: &[u8], bytes: &[u8]| {
        let crc = checksum(seed, &[head, bytes]);
        out.extend([head, &crc.to_be_bytes(), bytes].concat());
        crc
    };
    let seed = put(seed, &[0, 1, 0, room.len().try_into().unwrap(), 0, record.is_some().into()], &room);
    if let Some(Record { n, time_ms, body, .. }) = record {
        let len = u32::try_from(body.len()).unwrap();
        put(seed, &[&n.to_be_bytes()[..], &time_ms.to_be_bytes(), &len.to_be_bytes()].concat(), &body);
    }
    out
}

/// A store whose block `n` holds record `n`. Blocks 1 and 2 are dropped, and block 5 forgets the slot.
fn old_store(change: impl FnOnce(&mut Rows), missing: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::open(&dir.path().join("history"), OPTIONS).unwrap();
    for number in (2..=BLOCKS).filter(|number| *number != missing) {
        let value = block(number, (number != 5).then(|| record(number)));
        let pieces = value.chunks(PIECE_BYTES).chain(value.len().is_multiple_of(PIECE_BYTES).then_some(&[][..]));
        for (at, piece) in (0_u32..).zip(pieces) {
            let key = [&number.to_be_bytes()[..], &at.to_be_bytes()].concat();
            db.insert(&format!("h{:016x}-{NOW:016x}", number / 40), &[(&key, piece)]).unwrap();
        }
    }
    let numbers = [("schema", 3), ("generation", GENERATION), ("clean", BLOCKS), ("dropped", 2), ("t\0\0\x09", 77)];
    let mut rows: Rows = numbers.map(|(key, number)| (key.into(), number.to_be_bytes().into())).into();
    rows.insert(b"m\0\0\x01".into(), b"epoch".into());
    change(&mut rows);
    let mut seal = [9, BLOCKS].map(u64::to_be_bytes).concat();
    seal.put_u32(rows.iter().fold(checksum(0, &[&seal]), |crc, (key, value)| {
        checksum(crc, &[&key.len().to_be_bytes(), &value.len().to_be_bytes(), key, value])
    }));
    db.insert(schema::TREE, &rows.iter().map(|(key, value)| (&key[..], &value[..])).collect::<Vec<_>>()).unwrap();
    db.insert(SEAL, &[(SEAL.as_bytes(), &seal)]).unwrap();
    db.close().unwrap();
    fs::write(dir.path().join("history/synced"), 9_u64.to_be_bytes()).unwrap();
    fs::write(dir.path().join("generation"), format!("{GENERATION}\n")).unwrap();
    dir
}

fn open(dir: &Path) -> Result<Opened, OpenError> {
    crate::open(Kind::Sled(Config::new(dir)), NOW)
}

fn assert_migrated(dir: &Path) {
    let Opened { store, generation, clean, heads, meta, quarantined } = open(dir).unwrap();
    assert_eq!((generation, clean, quarantined), (GENERATION + 1, true, None));
    assert_eq!((heads, meta), (Some([(1, BLOCKS), (9, 77)].into()), [(1, Bytes::from("epoch"))].into()));
    assert!(everything(&store).into_iter().eq((6..=BLOCKS).map(record)));
    store.close().unwrap();
    let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["generation", "history", "lock"]);
}

#[test]
fn schemas_2_and_3_are_migrated_with_their_epochs() {
    for schema in [2_u64, 3] {
        assert_migrated(old_store(|rows| drop(rows.insert(b"schema".into(), schema.to_be_bytes().into())), 0).path());
    }
}

#[test]
fn a_migration_survives_a_crash_at_each_of_its_steps() {
    let migrated = |to: PathBuf| {
        let source = old_store(|_| (), 0);
        crate::volume::Location::attach(&mut crate::directory::Directory::new(Config::new(source.path()))).unwrap();
        fs::rename(source.path().join("history"), to).unwrap();
    };
    for step in ["copying", "copied", "old one renamed", "new one renamed"] {
        let dir = old_store(|_| (), 0);
        let [root, new, old] = ["history", "migration-new", "migration-old"].map(|name| dir.path().join(name));
        migrated(new.clone());
        match step {
            "copying" => fs::remove_dir_all(new.join("catalog-1")).unwrap(),
            "copied" => {}
            _ => fs::rename(&root, old).unwrap(),
        }
        if step == "new one renamed" {
            fs::rename(new, root).unwrap();
        }
        assert_migrated(dir.path());
    }
}

#[test]
fn the_journal_of_a_killed_process_is_migrated_too() {
    let dir = old_store(|rows| drop(rows.remove(&b"clean"[..])), 0);
    let entry = |turn: u64, after: u64, n| {
        let block = block(after, Some(record(n)));
        let head = [&turn.to_be_bytes()[..], &after.to_be_bytes(), &u32::try_from(block.len()).unwrap().to_be_bytes()]
            .concat();
        [&head[..], &checksum(0, &[&head, &block]).to_be_bytes(), &block].concat()
    };
    let torn = &entry(4, BLOCKS, 62)[..50];
    fs::write(dir.path().join("history/journal-0"), [&entry(4, 3, 4), &entry(4, BLOCKS, 61), torn].concat()).unwrap();
    fs::write(dir.path().join("history/journal-1"), entry(3, BLOCKS, 99)).unwrap();
    let opened = open(dir.path()).unwrap();
    assert!(!opened.clean && everything(&opened.store).into_iter().eq((6..=61).map(record)));
}

#[test]
fn an_old_store_that_lacks_a_block_or_a_sync_is_quarantined() {
    for missing in [3, 30, BLOCKS, 0] {
        let dir = old_store(|_| (), missing);
        if missing == 0 {
            fs::write(dir.path().join("history/synced"), 10_u64.to_be_bytes()).unwrap();
        }
        let opened = open(dir.path()).unwrap();
        assert!(opened.quarantined.is_some() && everything(&opened.store).is_empty() && opened.generation > GENERATION);
    }
}

#[test]
fn a_flipped_digit_in_the_old_generation_file_costs_nothing() {
    for wrong in [GENERATION + 8_000_000_000_000, GENERATION + 4, GENERATION - 4] {
        let dir = old_store(|_| (), 0);
        fs::write(dir.path().join("generation"), format!("{wrong}\n")).unwrap();
        assert_migrated(dir.path());
    }
}

#[test]
fn older_versions_find_a_newer_schema_and_this_one_refuses_a_newer_one() {
    let dir = old_store(|_| (), 0);
    assert_migrated(dir.path());
    for (written, is_refused) in [(schema::SCHEMA, false), (schema::SCHEMA + 1, true)] {
        let db = Database::open(&dir.path().join("history"), OPTIONS).unwrap();
        assert_eq!(db.rows(schema::TREE).unwrap()[schema::KEY], schema::SCHEMA.to_be_bytes());
        db.insert(schema::TREE, &[(schema::KEY, &written.to_be_bytes())]).unwrap();
        db.close().unwrap();
        match open(dir.path()) {
            Ok(Opened { store, .. }) => assert!(!is_refused && !everything(&store).is_empty() && store.close().is_ok()),
            Err(error) => assert!(is_refused && matches!(error, OpenError::Schema { found: 5, supported: 4, .. })),
        }
    }
}
