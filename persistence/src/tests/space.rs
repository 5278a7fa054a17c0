//! Tests of expiry, eviction and compaction: which records are removed first, which remain, and how large the files
//! are.

use super::*;
use crate::{
    budget::{Demand, Trigger},
    checkpoint::Run,
    compaction,
    disk::Disk,
    opening::Opener,
    write::Write,
};

const MAX_BYTES: u64 = 16 * MIB;
const DAY_MS: u64 = 86_400_000;

/// A record of 10 KB in the only room of `slot`.
fn large(slot: u16, n: u64, time_ms: u64) -> Record {
    Record { slot, time_ms, body: vec![7; 10_000].into(), ..record(n) }
}

fn write(rig: &Rig, store: &Store, records: impl IntoIterator<Item = Record>) {
    store.append(records.into_iter().collect()).unwrap();
    let durable = confirmation(store);
    until(|| {
        assert!(rig.file_bytes() <= MAX_BYTES);
        durable.try_recv() == Ok(true)
    });
}

fn by_slot(store: &Store) -> BTreeMap<u16, Vec<u64>> {
    let mut slots: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
    everything(store).into_iter().for_each(|record| slots.entry(record.slot).or_default().push(record.n));
    slots
}

#[test]
fn forgotten_and_superseded_records_make_room_before_any_live_one_is_evicted() {
    let (rig, store) = Rig::started();
    write(&rig, &store, (1..=110).flat_map(|n| (0..12).map(move |slot| large(slot, n, NOW + n))));
    let live = store.stats().live_bytes;
    for slot in 0..12 {
        if slot % 2 == 0 {
            store.forget_slot(slot).unwrap();
            assert!(confirm(&store));
            assert_eq!(store.stats().live_bytes, live / 12 * 11);
        }
        write(&rig, &store, (1..=110).map(|n| large(slot, n, NOW + n)));
    }
    assert_eq!(store.stats().live_bytes, live);
    assert!(live > MAX_BYTES / 4 * 3 && by_slot(&store).values().all(|offsets| offsets.len() == 110));
}

#[test]
fn eviction_takes_the_oldest_by_time_whatever_the_order_of_arrival() {
    let (rig, store) = Rig::started();
    // The clock of every third message is two seconds behind.
    let time = |n: u64| NOW + n * 1000 - if n.is_multiple_of(3) { 2000 } else { 0 };
    write(&rig, &store, (101..=130).flat_map(|n| (0..10).map(move |slot| large(slot, n, time(n)))));
    write(&rig, &store, (0..10).flat_map(|slot| (1..=100).map(move |n| large(slot, n, time(n)))));
    write(&rig, &store, (131..=200).flat_map(|n| (0..10).map(move |slot| large(slot, n, time(n)))));
    write(&rig, &store, (1..=5).map(|n| large(0, n, time(n))));
    for rig_after in [None, Some(&rig)] {
        let store = rig_after.map_or(store.clone(), |rig| (store.close().unwrap(), rig.open().store).1);
        let slots = by_slot(&store);
        let firsts: Vec<u64> = slots.values().map(|offsets| offsets[0]).collect();
        assert!(slots.values().all(|offsets| offsets.iter().copied().eq(offsets[0]..=200)), "{slots:?}");
        assert!(
            firsts.len() == 10
                && firsts.iter().all(|first| (40..=80).contains(first) && first.abs_diff(firsts[0]) <= 8)
        );
        assert!(read(&store, query()).unwrap().trimmed_through >= firsts[1] - 1);
    }
}

#[test]
fn records_with_one_time_are_evicted_by_offset() {
    let (rig, store) = Rig::started();
    write(&rig, &store, (1..=1800).map(|n| large(1, n, NOW)));
    let kept = offsets(&store);
    assert!(kept.len() > 1250 && kept.iter().copied().eq(kept[0]..=1800));
}

#[test]
fn a_batch_with_one_time_and_one_offset_is_not_evicted_whole() {
    let (rig, store) = Rig::started();
    write(&rig, &store, (0..20).map(|slot| Record { body: vec![7; 900_000].into(), ..large(slot, 1, NOW) }));
    assert!(by_slot(&store).len() >= 14);
}

#[test]
fn expired_records_return_their_space_although_live_ones_share_their_segments() {
    let retention = 30 * DAY_MS;
    let rig = Rig::with(|it| it.budget = Budget::new(Duration::from_millis(retention), MAX_BYTES));
    let store = rig.open().store;
    let time = |n: u64| if n <= 4 { NOW - retention + 2000 } else { NOW };
    write(&rig, &store, (0..200).flat_map(|slot| (1..=5).map(move |n| large(slot, n, time(n)))));
    until(|| rig.file_bytes() < 3 * MIB);
    let slots = by_slot(&store);
    assert!(slots.len() == 200 && slots.values().all(|offsets| *offsets == [5]));
    store.close().unwrap();

    let later = rig.open_on(NOW + retention + 1);
    assert!(later.store.inventory().is_empty() && later.heads.unwrap()[&0] == 5 && rig.file_bytes() < MIB);
}

#[test]
fn expiry_leaves_no_gap_and_is_not_held_up_by_a_wrong_clock() {
    let (rig, store) = Rig::started();
    let (old, young, future) = (NOW - 1000, NOW + 1000, NOW + 999 * DAY_MS);
    let other = |n, time_ms| Record { room: Bytes::from_static(b"/\0b"), ..large(1, n, time_ms) };
    write(&rig, &store, [large(1, 1, old), large(1, 2, young), large(1, 3, old), other(4, future), other(5, old)]);
    store.close().unwrap();
    assert_eq!(by_slot(&rig.open_on(NOW + 3_600_000).store)[&1], [2, 3]);
}

#[test]
fn metas_and_markers_fit_into_a_full_store() {
    let (rig, store) = Rig::started();
    write(&rig, &store, (1..=1650).map(|n| large(1, n, NOW + n)));
    for slot in 0..4096 {
        store.put_marker(slot, vec![1; 64].into()).unwrap();
        store.put_meta(slot, vec![2; 500].into()).unwrap();
    }
    write(&rig, &store, []);
    store.close().unwrap();
    assert!(rig.file_bytes() <= MAX_BYTES);
    let again = rig.open();
    assert_eq!((again.meta.len(), again.store.inventory().len()), (4096, 4096));
    assert!(offsets(&again.store).len() > 500);

    (0..6).for_each(|slot| again.store.put_meta(slot, vec![3; 4 << 20].into()).unwrap());
    again.store.close().unwrap();
    let third = rig.open();
    assert_eq!(third.meta.len(), 6, "metas are kept even if they exceed the store, and are returned once");
    assert!(rig.file_bytes() <= MAX_BYTES && !offsets(&third.store).is_empty());
}

#[test]
fn a_record_of_128_mib_is_stored_if_it_fits_and_evicts_only_its_room_if_not() {
    let huge = Record { body: vec![9; 128 << 20].into(), ..record(2) };
    for (max_bytes, expected) in [(256 * MIB, vec![1, 2, 3]), (MAX_BYTES, vec![3])] {
        let rig = Rig::with(|it| it.budget = Budget::new(NEVER, max_bytes));
        let store = rig.open().store;
        store.append(vec![record(1), large(2, 1, NOW), huge.clone(), record(3)]).unwrap();
        store.close().unwrap();
        assert!(rig.file_bytes() <= max_bytes);
        assert_eq!(by_slot(&rig.open().store), BTreeMap::from([(1, expected), (2, vec![1])]));
    }
}

#[test]
fn a_quarantined_store_gives_way_to_history() {
    let (rig, store) = Rig::started();
    write(&rig, &store, (1..=1000).map(|n| large(1, n, NOW)));
    store.close().unwrap();
    for name in ["history/db", "history/schema"] {
        std::fs::write(rig.dir.path().join(name), b"").unwrap();
    }
    let Opened { store, quarantined, .. } = rig.open();
    assert!(quarantined.as_ref().unwrap().exists());
    write(&rig, &store, (1..=1000).map(|n| large(1, n, NOW)));
    assert!(!quarantined.unwrap().exists() && offsets(&store).len() == 1000);
}

#[test]
fn a_scan_reads_only_what_it_returns_and_an_open_reads_few_bodies() {
    let rig = Rig::with(|it| it.budget = Budget::new(NEVER, 512 * MIB));
    let store = rig.open().store;
    store.append((1..=3).flat_map(|n| (0..4096).map(move |slot| large(slot, n, NOW + n))).collect()).unwrap();
    store.close().unwrap();
    let store = rig.open().store;
    assert!(rig.faults.bytes_read.swap(0, SeqCst) < 34 * MIB);
    let page = scan_slot(&store, 77, 1, 1);
    assert_eq!((page.records, page.next), (vec![large(77, 2, NOW + 2)], Some(Cursor::from(2))));
    assert_eq!(rig.faults.bytes_read.load(SeqCst), 10_004);
}

#[test]
fn records_that_a_wrong_clock_expired_can_be_stored_again() {
    let (rig, store) = Rig::started();
    write(&rig, &store, (1..=3).map(record));
    store.close().unwrap();
    let store = rig.open_on(NOW + DAY_MS).store;
    assert!(offsets(&store).is_empty());
    store.close().unwrap();
    let store = rig.open().store;
    write(&rig, &store, (1..=3).map(record));
    assert_eq!(offsets(&store), [1, 2, 3]);
}

/// A disk without threads, with 40 segments that each hold one live record and a long log of dead ones.
fn sparse_disk(rig: &Rig) -> Disk {
    let location = Faulty(Directory::new(Config::new(rig.dir.path())), Arc::clone(&rig.faults));
    let (disk, _) = Opener::new(Box::new(location), rig.settings.budget, Arc::default()).open(NOW).unwrap();
    for n in 1..=40_u8 {
        let dead = (0..100).map(|at| Record { slot: 2, room: vec![at + 1; 200].into(), ..record(at.into()) });
        let writes: Vec<_> = dead.chain([record(n.into())]).map(Write::Record).collect();
        disk.append(&writes, NOW + u64::from(n) * DAY_MS, |_| ()).unwrap();
    }
    disk.append(&[Write::Forget(2, Bytes::new())], NOW, |_| ()).unwrap();
    disk
}

#[test]
fn a_round_of_compaction_reads_a_bounded_amount_and_frees_its_space_in_one_step() {
    let rig = Rig::new();
    let disk = sparse_disk(&rig);
    let used = || disk.space().unwrap().shortfall(Demand { bytes: MAX_BYTES, meta_bytes: 0 });
    let victims = disk.budget().victims(disk.index().unwrap().segments(), Trigger::Pressure, u64::MAX);
    compaction::compact(&disk, &victims).unwrap();
    assert!(victims.len() > 2 && rig.faults.bytes_read.load(SeqCst) <= disk.budget().reserve() + 1000);

    thread::scope(|scope| {
        let mut stuck = rig.block("truncate");
        scope.spawn(|| disk.checkpoint(Run::default(), || Ok(())).unwrap());
        until(|| rig.is_blocked());
        let before = used();
        for _ in 0..4 {
            stuck = rig.block("truncate");
            until(|| rig.is_blocked());
            assert_eq!(used(), before);
        }
        drop(stuck);
    });
}
