//! The queue, crashes, and disks that are slow, stalled, full, broken or damaged.

use std::fs;

use super::*;
use crate::{AppendError, CloseError, Status, write::Write};

fn marker(n: u64) -> Bytes {
    n.to_string().into()
}

fn is_degraded(store: &Store, reason: &str) -> bool {
    matches!(store.status(), Status::Degraded(found) if found.contains(reason))
}

#[test]
fn a_call_that_never_returns_is_reported_and_the_store_recovers_without_it() {
    for call in ["write", "sync", "read", "save"] {
        let budget = Budget::new(Duration::from_secs(2), 16 * MIB);
        let rig = Rig::with(|it| (it.tick, it.budget) = (Duration::from_millis(100), budget));
        let store = rig.open_on(NOW - 3_600_000).store;
        store.append(vec![record(1)]).unwrap();
        until(|| store.queued_bytes() == 0);
        let (stalls, stuck) = (store.stalls(), rig.block(call));
        store.append(vec![record(2)]).unwrap();
        store.read(query(), drop).unwrap();
        let waiting = confirmation(&store);
        until(|| is_degraded(&store, "stalled") && store.stalls() > stalls);
        assert!(!confirm(&store), "{call}");
        assert!(!waiting.recv().unwrap() || ["read", "save"].contains(&call), "{call}");
        store.append(vec![record(3)]).unwrap();
        until(|| store.stats().reopens > 0 && store.status() == Status::Ok);
        assert_eq!(offsets(&store), [1, 2, 3], "{call}");

        drop(stuck);
        store.append(vec![record(4)]).unwrap();
        store.close().unwrap();
        let again = rig.open_on(NOW);
        assert!(again.clean && store.losses() == 0, "{call}");
        assert_eq!(offsets(&again.store), [1, 2, 3, 4], "{call}: the call that returned late did no harm");
    }
}

#[test]
fn a_stall_is_detected_with_the_real_interval_and_ends_when_the_call_returns() {
    let rig = Rig::with(|it| it.tick = crate::supervisor::TICK);
    let store = rig.open().store;
    let stuck = rig.block("sync");
    store.append(vec![record(1)]).unwrap();
    until(|| is_degraded(&store, "a sync does not return"));
    assert_eq!(offsets(&store), [1], "reads do not wait for the sync");
    drop(stuck);
    until(|| store.status() == Status::Ok);
    assert_eq!((store.stalls(), store.stats().reopens, confirm(&store)), (1, 0, true));
}

#[test]
fn a_kill_during_a_slow_sync_keeps_what_was_accepted_and_any_cut_keeps_a_prefix() {
    let (rig, store) = Rig::started();
    let _stuck = rig.block("sync");
    for n in 1..=6 {
        let before = store.stats().live_bytes;
        store.append(vec![record(n)]).unwrap();
        until(|| store.stats().live_bytes > before);
        store.put_marker(1, marker(n)).unwrap();
    }
    until(|| fs::read(&rig.files("log")[0]).unwrap().ends_with(&[3, 1, 1, b'6']));
    assert_eq!(store.stats().appended_records, 0);
    for (extension, tenth) in ["log", "bodies"].into_iter().flat_map(|it| [0, 3, 5, 8, 10].map(|tenth| (it, tenth))) {
        let killed = rig.killed();
        let file = fs::File::options().write(true).open(&killed.files(extension)[0]).unwrap();
        file.set_len(file.metadata().unwrap().len() * tenth / 10).unwrap();
        let Opened { store, clean, quarantined, .. } = killed.open();
        let found = store.inventory().remove(&1).unwrap_or_default();
        assert!(!clean && quarantined.is_none());
        assert_eq!(offsets(&store), (1..=found.last).collect::<Vec<_>>());
        let marked = found.marker.map_or(0, |marker| u64::from(marker[0] - b'0'));
        assert!(marked == found.last || marked + 1 == found.last, "marker {marked} with {} records", found.last);
        assert_eq!(marked == 6, tenth == 10);
    }
}

#[test]
fn confirmations_do_not_wait_for_the_interval_and_share_syncs() {
    let rig = Rig::with(|it| it.commit_interval = NEVER);
    let store = rig.open().store;
    assert!(confirm(&store));
    let stuck = rig.block("sync");
    let confirmations: Vec<_> =
        (1..=200).map(|n| (store.append(vec![record(n)]).unwrap(), confirmation(&store)).1).collect();
    let size = |n| Write::Record(record(n)).item().size();
    until(|| rig.is_blocked() && store.stats().live_bytes == (1..=200).map(size).sum());
    assert!(confirmations[0].try_recv().is_err());
    drop(stuck);
    assert!(confirmations.iter().all(|confirmed| confirmed.recv_timeout(TIMEOUT).unwrap()));
    assert!(store.stats().commits.iter().sum::<u64>() <= 2);
    store.close().unwrap();
    assert!(!confirm(&store));
}

#[test]
fn a_confirmed_write_survives_a_kill_and_triggers_no_early_sync() {
    let rig = Rig::with(|it| it.commit_interval = NEVER);
    let store = rig.open().store;
    let written = |n| {
        let (reply, confirmed) = mpsc::channel();
        store.append(vec![record(n)]).unwrap();
        store.confirm_written(move |is_written| reply.send(is_written).unwrap());
        confirmed
    };
    // The sync thread commits once when it starts. Wait for that here, so that it cannot commit the later writes.
    assert!(written(1).recv_timeout(TIMEOUT).unwrap() && confirm(&store));
    assert!((2..=50).all(|n| written(n).recv_timeout(TIMEOUT).unwrap()));
    assert_eq!((offsets(&rig.killed().open().store).len(), store.stats().appended_records), (50, 1));
    assert!(confirm(&store), "a later confirmation syncs what is already written");

    let stuck = rig.block("write");
    let waiting = written(51);
    until(|| rig.is_blocked());
    assert!(waiting.try_recv().is_err());
    drop(stuck);
    assert!(waiting.recv_timeout(TIMEOUT).unwrap());
}

#[test]
fn reads_see_queued_writes_without_a_sync_and_not_a_later_forget() {
    let rig = Rig::with(|it| it.commit_interval = NEVER);
    let store = rig.open().store;
    store.append(vec![record(2), record(1)]).unwrap();
    let syncs = rig.faults.syncs.load(SeqCst);
    assert_eq!((offsets(&store), scan_slot(&store, 1, 0, 999).records.len()), (vec![1, 2], 2));
    assert_eq!((rig.faults.syncs.load(SeqCst), store.stats().appended_records), (syncs, 0));

    assert!(confirm(&store));
    let (stuck, (reply, page)) = (rig.block("read"), mpsc::channel());
    store.read(query(), drop).unwrap();
    store.read(query(), move |page| reply.send(page).unwrap()).unwrap();
    store.forget_slot(1).unwrap();
    assert!(confirmation(&store).recv_timeout(Duration::from_millis(100)).is_err());
    drop(stuck);
    assert_eq!((page.recv().unwrap().unwrap().records.len(), offsets(&store)), (2, vec![]));
}

#[test]
fn a_stuck_store_refuses_only_invalid_writes() {
    let (rig, store) = Rig::started();
    let stuck = rig.block("write");
    store.append(vec![record(1), record(2)]).unwrap();
    let large = Record { body: vec![0; 5_000_000].into(), ..record(4) };
    store.forget_slot(1).unwrap();
    store.append(vec![large.clone()]).unwrap();
    store.put_marker(1, marker(4)).unwrap();
    store.put_meta(1, large.body.clone()).unwrap();
    assert_eq!(store.put_marker(1, vec![0; 65].into()), Err(AppendError::TooLarge));
    assert_eq!(store.append(vec![Record { room: Bytes::new(), ..record(5) }]), Err(AppendError::Unnamed));
    assert_eq!(store.forget(1, vec![1; crate::ROOM_BYTES_MAX + 1].into()), Err(AppendError::TooLarge));
    drop(stuck);
    store.close().unwrap();
    assert_eq!((store.queued_bytes(), store.forget_slot(1)), (0, Err(AppendError::Closed)));
    assert_eq!((store.close(), read(&store, query())), (Err(CloseError::AlreadyClosed), Err(ReadError::Closed)));
    let again = rig.open();
    assert!(again.meta[&1] == large.body && everything(&again.store) == [large]);
}

#[test]
fn waiting_reads_are_bounded() {
    let rig = Rig::new();
    let (store, (release, released), (reply, replies)) = (rig.open().store, mpsc::channel::<()>(), mpsc::channel());
    store.read(query(), move |_| assert!(released.recv().is_err())).unwrap();
    until(|| store.stats().reads == 1);
    for reply in vec![reply; crate::QUEUED_READS_MAX] {
        store.read(query(), move |page| reply.send(page).unwrap()).unwrap();
    }
    assert_eq!(store.read(query(), |_| panic!("a refused read gets no reply")), Err(ReadError::QueueFull));
    let (reply, scanned) = mpsc::channel();
    store.scan_slot(1, Cursor::from(0), 1, move |page| reply.send(page).unwrap()).unwrap();
    drop(release);
    assert_eq!(replies.iter().count(), crate::QUEUED_READS_MAX);
    assert!(scanned.recv().unwrap().is_ok(), "a scan is accepted although reads fill the queue");
}

#[test]
fn overdue_reads_make_way_for_later_ones() {
    let rig = Rig::new();
    let (store, (release, released), (reply, replies)) = (rig.open().store, mpsc::channel::<()>(), mpsc::channel());
    store.read(query(), move |_| assert!(released.recv().is_err())).unwrap();
    until(|| store.stats().reads == 1);
    for reply in vec![reply; 100] {
        store.read(query(), move |page| reply.send(page.is_ok()).unwrap()).unwrap();
    }
    thread::sleep(crate::queue::READ_WAIT_MAX);
    drop(release);
    let served = crate::queue::CONGESTED;
    assert_eq!(replies.iter().collect::<Vec<_>>(), [vec![false; 100 - served], vec![true; served]].concat());
    assert_eq!(store.stats().reads, 1 + served as u64);
}

#[test]
fn a_disk_that_fails_is_reopened_and_gets_what_was_accepted_meanwhile() {
    let (rig, store) = Rig::started();
    store.append(vec![record(1)]).unwrap();
    assert!(confirm(&store));
    let stuck = rig.block("sync");
    store.append(vec![record(2)]).unwrap();
    let waiting = confirmation(&store);
    until(|| rig.is_blocked());
    rig.faults.broken.store(true, SeqCst);
    drop(stuck);
    assert!(!waiting.recv().unwrap());
    store.append(vec![record(3)]).unwrap();
    assert!(matches!(read(&store, query()), Err(ReadError::Failed { .. })));
    rig.faults.broken.store(false, SeqCst);
    until(|| store.status() == Status::Ok);
    assert_eq!((offsets(&store), store.stats().appended_records, store.losses()), (vec![1, 2, 3], 3, 0));
    assert_eq!(offsets(&rig.killed().open().store), [1, 2, 3]);

    rig.faults.broken.store(true, SeqCst);
    store.append(vec![record(4)]).unwrap();
    assert!(matches!(store.close(), Err(CloseError::Unwritten { records: 1, .. })));
    rig.faults.broken.store(false, SeqCst);
    assert!(!rig.open().clean);
}

#[test]
fn a_full_disk_serves_reads_and_recovers_when_there_is_space() {
    let (rig, store) = Rig::started();
    store.append(vec![record(1)]).unwrap();
    assert!(confirm(&store));
    rig.faults.full.store(true, SeqCst);
    store.append(vec![record(2)]).unwrap();
    until(|| is_degraded(&store, "full"));
    assert_eq!((offsets(&store), store.stats().appended_records), (vec![1, 2], 1));
    rig.faults.full.store(false, SeqCst);
    until(|| store.stats().appended_records == 2);
    assert_eq!((store.status(), store.stats().errors, store.stats().reopens), (Status::Ok, 1, 0));
    rig.faults.full.store(true, SeqCst);
    store.append(vec![record(3)]).unwrap();
    assert!(matches!(store.close(), Err(CloseError::Unwritten { records: 1, .. })));
}

#[test]
fn a_store_starts_without_its_disk_and_opens_it_later() {
    let (rig, first) = Rig::started();
    first.append(vec![record(1)]).unwrap();
    first.put_meta(1, marker(1)).unwrap();
    first.close().unwrap();
    rig.faults.broken.store(true, SeqCst);
    let Opened { store, generation, clean, heads, meta, .. } = rig.open();
    assert!(!clean && heads.is_none() && meta.is_empty() && store.status() != Status::Ok);
    store.append(vec![record(9)]).unwrap();
    rig.faults.broken.store(false, SeqCst);
    until(|| store.status() == Status::Ok);
    store.append(vec![record(10)]).unwrap();
    drop(store);
    until(|| !crate::is_in_use(rig.dir.path()).unwrap());
    let third = rig.open();
    assert!(third.generation > generation && !third.clean && third.meta.is_empty());
    assert_eq!(offsets(&third.store), [1, 9, 10], "a store that is dropped writes what it accepted");
}

#[test]
fn files_that_are_deleted_at_runtime_count_as_a_loss_and_take_the_markers_along() {
    for whole_directory in [true, false] {
        let rig = Rig::new();
        rig.faults.syncs_files.store(true, SeqCst);
        let Opened { store, generation, .. } = rig.open();
        store.append(vec![record(1), record(2)]).unwrap();
        assert!(confirm(&store));
        let stuck = rig.block("write");
        store.append(vec![record(3)]).unwrap();
        store.put_marker(1, marker(3)).unwrap();
        until(|| rig.is_blocked());
        crate::fsutil::remove(&if whole_directory { rig.dir.path().into() } else { rig.files("bodies").remove(0) })
            .unwrap();
        drop(stuck);
        until(|| store.losses() == 1 && store.status() == Status::Ok);
        let page = read(&store, query()).unwrap();
        assert_eq!((page.records, page.trimmed_through), (vec![record(3)], if whole_directory { 2 } else { 0 }));
        assert_eq!((store.damaged(1).len(), store.stats().quarantines), (if whole_directory { 0 } else { 2 }, 0));
        store.close().unwrap();
        let again = rig.open();
        assert!(again.generation > generation && again.store.inventory()[&1].marker.is_none());
    }
}

#[test]
fn a_damaged_body_is_never_returned_and_stays_known_after_a_restart() {
    let (rig, store) = Rig::started();
    store.append((1..=5).map(record).collect()).unwrap();
    assert!(confirm(&store));
    flip(&rig.files("bodies")[0], 2 * 14 + 7);
    let page = |upto, newest| {
        let page = read(&store, Query { upto, newest, ..query() }).unwrap();
        (page.records.iter().map(|record| record.n).collect::<Vec<_>>(), page.more, page.damaged)
    };
    assert_eq!(page(9, true), (vec![4, 5], true, 1));
    assert_eq!(page(3, true), (vec![1, 2], false, 1), "paging continues after it");
    assert_eq!(page(9, false), (vec![1, 2], true, 1));
    let scanned = scan_slot(&store, 1, 0, 999);
    assert_eq!((scanned.records.len(), scanned.damaged, store.losses()), (4, 1, 0));
    store.close().unwrap();
    let again = rig.open();
    assert!(again.clean && again.store.damaged_slots() == [(1, 1)].into());
    assert_eq!(everything(&again.store), [1, 2, 4, 5].map(record));
}

#[test]
fn close_waits_longer_than_ten_seconds_while_the_disk_makes_progress() {
    let (rig, store) = Rig::started();
    let mut stuck = rig.block("write");
    store.append((1..=20).map(|n| Record { body: vec![0; 200_000].into(), ..record(n) }).collect()).unwrap();
    let closing = thread::spawn(move || store.close());
    for _ in 0..4 {
        until(|| rig.is_blocked());
        thread::sleep(Duration::from_secs(3));
        stuck = rig.block("write");
    }
    drop(stuck);
    assert_eq!(closing.join().unwrap(), Ok(()));
}

#[test]
fn a_read_that_blocks_or_panics_gets_a_failure_as_its_reply() {
    let rig = Rig::with(|it| it.tick = Duration::from_millis(100));
    let store = rig.open().store;
    store.append(vec![record(1)]).unwrap();
    until(|| store.queued_bytes() == 0);
    let (reply, page) = mpsc::channel();
    store.scan(|_| panic!("a faulty filter"), Cursor::default(), 999, move |page| reply.send(page).unwrap()).unwrap();
    assert!(matches!(page.recv_timeout(TIMEOUT), Ok(Err(ReadError::Failed { .. }))));

    let _stuck = rig.block("read");
    assert!(matches!(read(&store, query()), Err(ReadError::Failed { .. })));
    until(|| store.status() == Status::Ok);
    assert_eq!(offsets(&store), [1]);
}

#[test]
fn a_catalog_that_cannot_be_examined_is_not_taken_to_be_missing() {
    let (rig, store) = Rig::started();
    store.append(vec![record(1)]).unwrap();
    store.close().unwrap();
    let catalog = rig.catalog();
    let (ready, aside) = (catalog.join("ready"), catalog.join("aside"));
    fs::rename(&ready, &aside).unwrap();
    // A symlink loop causes an I/O error even for root, which ignores missing permissions.
    std::os::unix::fs::symlink(&ready, &ready).unwrap();
    let Opened { store, quarantined, .. } = rig.open();
    assert!(quarantined.is_none() && store.status() != Status::Ok);
    fs::rename(aside, ready).unwrap();
    until(|| store.status() == Status::Ok);
    assert_eq!(offsets(&store), [1]);
}

#[test]
fn a_thread_that_panics_is_restarted_or_reported() {
    let (rig, store) = Rig::started();
    // A blocked call panics when it receives a message.
    rig.block("write").send(()).unwrap();
    store.append(vec![record(1)]).unwrap();
    until(|| store.stats().reopens == 1 && store.status() == Status::Ok);
    assert_eq!((offsets(&store), store.has_crashed()), (vec![1], false));

    rig.block("attach").send(()).unwrap();
    rig.faults.broken.store(true, SeqCst);
    store.append(vec![record(2)]).unwrap();
    until(|| store.has_crashed());
    assert!(!confirm(&store) && matches!(store.close(), Err(CloseError::Unwritten { records: 1, .. })));
}
