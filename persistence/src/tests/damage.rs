//! Damage to bodies, logs and the catalog: what it costs, how it is found, and how it is repaired.

use std::fs;

use super::*;
use crate::{Status, fsutil};

/// The size of the stored body of [`record`].
const STORED: usize = 14;

/// Opens a store and writes the records 1 to 9, in three frames.
fn filled(rig: &Rig) -> Store {
    let store = rig.open().store;
    for first in [1, 4, 7] {
        store.append((first..first + 3).map(record).collect()).unwrap();
        assert!(confirm(&store));
    }
    store
}

fn repair(store: &Store, copies: Vec<Record>) -> usize {
    let (reply, repaired) = mpsc::channel();
    store.repair(copies, move |count| reply.send(count).unwrap()).unwrap();
    repaired.recv_timeout(TIMEOUT).unwrap().unwrap()
}

fn is_whole(store: &Store) -> bool {
    everything(store).into_iter().eq((1..=9).map(record))
}

#[test]
fn a_repair_replaces_only_a_damaged_record_that_still_exists() {
    let rig = Rig::new();
    filled(&rig).close().unwrap();
    [2, 8].into_iter().for_each(|ordinal| flip(&rig.files("bodies")[0], ordinal * STORED + 5));
    let store = rig.open().store;
    let listed: Vec<_> = store.damaged(1).iter().map(|it| (it.n, it.neighbor)).collect();
    assert_eq!(listed, [(3, Some(4)), (9, Some(8))]);
    assert_eq!(repair(&store, vec![record(1), record(10), Record { time_ms: NOW, ..record(3) }]), 0);

    let deleted = rig.killed();
    let other = deleted.open().store;
    other.forget_slot(1).unwrap();
    repair(&other, vec![record(3)]);
    assert!(confirm(&other) && everything(&other).is_empty() && other.damaged_slots().is_empty());

    assert_eq!(repair(&store, (1..=9).map(record).collect()), 2);
    assert!(is_whole(&store) && store.damaged_slots().is_empty());
    store.close().unwrap();
    let again = rig.open();
    assert!(again.clean && is_whole(&again.store));
}

#[test]
fn the_scrub_finds_a_damaged_body_and_replaces_a_damaged_log_without_a_read() {
    let rigs = [Rig::new(), Rig::new()];
    let stores = rigs.each_ref().map(filled);
    rigs.iter().for_each(|rig| flip(&rig.files("bodies")[0], 5));
    let log = rigs[1].files("log").remove(0);
    flip(&log, 20);
    until(|| !log.exists() && stores.iter().all(|store| store.stats().damaged == 1));
    for (rig, store) in rigs.iter().zip(stores) {
        assert_eq!((repair(&store, vec![record(1)]), store.losses()), (1, 0));
        store.close().unwrap();
        let again = rig.open();
        assert!(again.clean && is_whole(&again.store));
    }
}

#[test]
fn damage_after_the_last_checkpoint_does_not_end_the_log() {
    let rig = Rig::new();
    let _store = filled(&rig);
    let _no_checkpoint = rig.block("save");
    for extension in ["log", "bodies"] {
        for at in (0..fs::read(&rig.files(extension)[0]).unwrap().len()).step_by(13) {
            let killed = rig.killed();
            flip(&killed.files(extension)[0], at);
            let store = killed.open().store;
            let found = everything(&store);
            assert!(found.len() >= 8 && found.iter().all(|it| *it == record(it.n)), "byte {at} of the {extension}");
            assert!(store.was_rebuilt() || store.damaged(1).len() == 1);
        }
    }
}

#[test]
fn a_lost_or_outdated_catalog_is_rebuilt_without_markers_and_without_deleted_records() {
    for is_outdated in [false, true] {
        let (rig, store) = Rig::started();
        let earlier = rig.killed();
        store.append(vec![record(20), Record { slot: 2, ..record(1) }]).unwrap();
        store.forget(1, record(0).room).unwrap();
        store.forget_slot(2).unwrap();
        store.append((1..=9).map(record).collect()).unwrap();
        store.put_marker(1, "marker".into()).unwrap();
        store.close().unwrap();
        rig.open().store.close().unwrap();

        fsutil::remove(&rig.catalog()).unwrap();
        if is_outdated {
            fs::rename(earlier.catalog(), rig.dir.path().join("history/catalog-1")).unwrap();
        }
        let Opened { store, clean, quarantined, heads, .. } = rig.open();
        assert!(store.was_rebuilt() && !clean && quarantined.is_none() && is_whole(&store));
        assert_eq!((heads.unwrap()[&1], &store.inventory()[&1].marker), (20, &None));
    }
}

#[test]
fn a_store_that_starts_on_a_full_disk_serves_reads_and_writes_later() {
    let rig = Rig::new();
    filled(&rig).close().unwrap();
    rig.faults.exhausted.store(true, SeqCst);
    let store = rig.open().store;
    assert!(store.status() != Status::Ok && is_whole(&store));
    store.append(vec![record(10)]).unwrap();
    rig.faults.exhausted.store(false, SeqCst);
    until(|| store.status() == Status::Ok);
    assert_eq!((offsets(&store), store.losses()), ((1..=10).collect(), 0));
}
