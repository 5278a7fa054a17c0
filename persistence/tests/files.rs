//! Tests of the store on real files: restarts, damaged files and the directory lock.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::{
    fs,
    path::{Path, PathBuf},
    sync::mpsc,
    time::Duration,
};

use bytes::Bytes;
use persistence::{Config, Kind, OpenError, Opened, Page, Query, Record, Status, Store, open};

#[test]
fn records_metas_heads_and_the_generation_survive_a_close() {
    let dir = tempfile::tempdir().unwrap();
    let first = start(dir.path());
    assert!(!first.clean && first.heads.as_ref().unwrap().is_empty() && first.generation == 1000);
    first.store.append((1..=100).map(|n| record(3, n)).collect()).unwrap();
    first.store.append((101..=105).map(|n| record(9, n)).collect()).unwrap();
    first.store.put_meta(3, Bytes::from_static(b"old")).unwrap();
    first.store.put_meta(3, Bytes::from_static(b"lineage 3")).unwrap();
    first.store.close().unwrap();

    let second = start(dir.path());
    assert!(second.clean && second.quarantined.is_none());
    assert_eq!(second.generation, 1001);
    assert_eq!(second.heads.unwrap().into_iter().collect::<Vec<_>>(), [(3, 100), (9, 105)]);
    assert_eq!(second.meta.into_iter().collect::<Vec<_>>(), [(3, Bytes::from_static(b"lineage 3"))]);
    let page = read(&second.store, 3, 10);
    assert_eq!(page.records, (91..=100).map(|n| record(3, n)).collect::<Vec<_>>());
    assert!(page.more && page.trimmed_through == 0);
}

#[test]
fn an_append_becomes_durable_without_a_confirmation() {
    let dir = tempfile::tempdir().unwrap();
    let first = start(dir.path());
    first.store.append(vec![record(1, 1)]).unwrap();
    until(|| first.store.stats().appended_records == 1);
    assert_eq!(first.store.stats().commits.iter().sum::<u64>(), 1);
    assert!(first.store.stats().live_bytes > 0);
    until(|| first.store.stats().free_bytes > 0);
    assert_eq!(first.store.status(), Status::Ok);
}

#[test]
fn a_second_store_in_the_same_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let first = start(dir.path());
    let second = open(Kind::Sled(Config::new(dir.path())), 1);
    assert!(matches!(second, Err(OpenError::Locked { .. })), "{second:?}");
    first.store.append(vec![record(1, 1)]).unwrap();
    first.store.close().unwrap();
    assert_eq!(start(dir.path()).heads.unwrap()[&1], 1, "the refused open must not affect the first store");
}

#[test]
fn a_directory_that_cannot_be_made_is_an_error_and_not_damage() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a file");
    fs::write(&file, b"not a directory").unwrap();
    let refused = open(Kind::Sled(Config::new(file.join("data"))), 1);
    assert!(matches!(refused, Err(OpenError::Directory { .. })), "{refused:?}");
}

#[test]
fn damage_to_any_file_costs_only_the_records_in_the_damaged_part() {
    let whole = tempfile::tempdir().unwrap();
    let catalog =
        fs::read_dir(filled(whole.path())).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let catalog = catalog.into_iter().find(|name| name.starts_with("catalog-")).unwrap();
    let segments = ["log", "bodies"].map(|extension| format!("segments/0000000001.{extension}"));
    let others = ["db", "conf", "ready"].map(|name| format!("{catalog}/{name}"));
    for name in segments.iter().chain(&others).map(String::as_str).chain(["db", "conf", "schema"]) {
        for (damage, tenth) in [("delete", 0), ("cut", 0), ("cut", 6), ("flip", 0), ("flip", 4), ("flip", 9)] {
            let dir = tempfile::tempdir().unwrap();
            persistence::copy_store(whole.path(), dir.path()).unwrap();
            let file = dir.path().join("history").join(name);
            let mut bytes = fs::read(&file).unwrap();
            let at = bytes.len() * tenth / 10;
            match damage {
                "cut" => bytes.truncate(at),
                _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 0xA5),
            }
            if damage == "delete" { fs::remove_file(&file) } else { fs::write(&file, bytes) }.unwrap();
            let expected = match damage {
                _ if !name.starts_with("segments") => 1500,
                "flip" => 1499,
                _ => (150 * tenth).saturating_sub(10),
            };
            let kept = records_after_damage(dir.path());
            assert!(kept >= expected, "{kept} records after the {damage} of {name} at {tenth}");
        }
    }
}

#[test]
fn a_flipped_digit_in_the_generation_file_costs_nothing() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let file = dir.path().join("generation");
    fs::write(&file, fs::read_to_string(&file).unwrap().replacen('1', "9", 1)).unwrap();
    let opened = start(dir.path());
    assert_eq!((opened.generation, opened.clean, opened.quarantined), (1001, true, None));
}

#[test]
fn a_short_open_timeout_does_not_quarantine_a_store() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let opened = open(Kind::Sled(Config { open_timeout: Duration::ZERO, ..Config::new(dir.path()) }), 1000).unwrap();
    assert!(opened.clean && opened.store.inventory()[&1].last == 1500);
}

#[test]
fn an_emptied_store_is_quarantined_and_the_generation_still_rises() {
    let dir = tempfile::tempdir().unwrap();
    let files = filled(dir.path());
    fs::remove_dir_all(&files).unwrap();
    fs::create_dir(&files).unwrap();
    let Opened { generation, quarantined, clean, .. } = open(Kind::Sled(Config::new(dir.path())), 5).unwrap();
    assert!(quarantined.is_some() && !clean);
    assert_eq!(generation, 1001);
}

#[test]
fn a_quarantined_directory_stays_readable_and_only_two_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut last = PathBuf::new();
    for _ in 0..3 {
        let files = filled(dir.path());
        ["db", "schema"].iter().for_each(|name| fs::write(files.join(name), b"").unwrap());
        last = start(dir.path()).quarantined.unwrap();
        until(|| is_unlocked(dir.path()));
    }
    assert_eq!(last, dir.path().join("quarantine-3"));
    assert!(last.join("db").exists() && dir.path().join("quarantine-2").exists());
    assert!(!dir.path().join("quarantine-1").exists());
}

#[test]
fn eviction_is_reported_in_trimmed_through() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { max_bytes: 1 << 20, ..Config::new(dir.path()) };
    let Opened { store, .. } = open(Kind::Sled(config.clone()), 1).unwrap();
    let mut n = 0;
    while store.stats().dropped_buckets < 3 {
        let batch = (n + 1..=n + 20).map(|n| Record { body: vec![7; 1000].into(), ..record(1, n) }).collect();
        store.append(batch).unwrap();
        n += 20;
        until(|| store.stats().queue_bytes == 0);
    }
    store.close().unwrap();
    let again = open(Kind::Sled(config), 1).unwrap();
    let page = read(&again.store, 1, usize::MAX);
    let numbers: Vec<u64> = page.records.iter().map(|record| record.n).collect();
    assert!(page.trimmed_through > 0);
    assert_eq!(numbers, (page.trimmed_through + 1..=n).collect::<Vec<_>>());
}

#[test]
fn a_store_in_memory_forgets_everything() {
    let kind = Kind::Memory { retention: Duration::from_secs(600), max_bytes: 1 << 20 };
    let first = open(kind.clone(), 77).unwrap();
    first.store.append(vec![record(1, 1)]).unwrap();
    assert_eq!(read(&first.store, 1, 10).records, [record(1, 1)]);
    first.store.close().unwrap();
    let second = open(kind, 78).unwrap();
    assert!(!second.clean && second.heads.unwrap().is_empty() && second.generation == 78);
}

/// Creates and closes a store with a few segments, and returns the directory of its files.
fn filled(dir: &Path) -> PathBuf {
    let config = Config { commit_interval: Duration::from_millis(1), ..Config::new(dir) };
    let Opened { store, .. } = open(Kind::Sled(config), 1000).unwrap();
    for batch in 0..30 {
        let records = (batch * 50 + 1..=batch * 50 + 50).map(|n| Record { body: body(n), ..record(1, n) });
        store.append(records.collect()).unwrap();
        until(|| store.stats().queue_bytes == 0);
    }
    store.close().unwrap();
    dir.join("history")
}

/// Opens and uses a damaged store, and returns the number of its intact records. Any loss must be reported, and a write
/// made after the damage must survive a restart.
fn records_after_damage(dir: &Path) -> usize {
    let Opened { store, quarantined, clean, .. } = start(dir);
    let records = scan(&store);
    assert!(quarantined.is_none() && records.iter().all(|record| record.body == body(record.n)));
    assert!(records.len() + store.damaged(1).len() == 1500 || store.was_rebuilt() && !clean);
    store.append(vec![record(2, 1)]).unwrap();
    store.close().unwrap();
    let next = start(dir);
    assert!(next.clean && next.quarantined.is_none());
    assert_eq!(next.heads.unwrap()[&2], 1);
    assert!(scan(&next.store) == records);
    records.len()
}

fn scan(store: &Store) -> Vec<Record> {
    let (reply, page) = mpsc::channel();
    store.scan_slot(1, 0.into(), usize::MAX, move |page| reply.send(page).unwrap()).unwrap();
    page.recv().unwrap().unwrap().records
}

fn body(n: u64) -> Bytes {
    vec![n.to_be_bytes()[7]; 800].into()
}

fn is_unlocked(dir: &Path) -> bool {
    fs::File::create(dir.join("lock")).unwrap().try_lock().is_ok()
}

/// Opens a store, waiting for an earlier one that was dropped without a close.
fn start(dir: &Path) -> Opened {
    let opened = std::cell::RefCell::new(None);
    until(|| match open(Kind::Sled(Config::new(dir)), 1000) {
        Err(OpenError::Locked { .. }) => false,
        other => opened.replace(Some(other.unwrap())).is_none(),
    });
    opened.into_inner().unwrap()
}

fn record(slot: u16, n: u64) -> Record {
    let body = Bytes::from(format!("body {n}"));
    Record { slot, room: Bytes::from_static(b"/\0lobby"), n, time_ms: n * 10, body }
}

fn read(store: &Store, slot: u16, limit: usize) -> Page {
    let room = Bytes::from_static(b"/\0lobby");
    let query =
        Query { slot, room, after: 0, upto: u64::MAX, limit, max_bytes: usize::MAX, newest: true, keep: usize::MAX };
    let (reply, page) = mpsc::channel();
    store.read(query, move |page| reply.send(page).unwrap()).unwrap();
    page.recv_timeout(Duration::from_secs(10)).unwrap().unwrap()
}

fn until(condition: impl Fn() -> bool) {
    for _ in 0..5000 {
        if condition() {
            return;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    panic!("the condition never became true");
}
