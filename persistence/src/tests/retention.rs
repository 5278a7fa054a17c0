//! The retention of single rooms: unreadable records go first, and deleted ones at once.

use super::{
    erasure::{EARLY, ballast, secret, secrets_in, sweeping},
    *,
};
use crate::{Retention, Window};

const MINUTE: Duration = Duration::from_secs(60);

struct Rules;

impl Retention for Rules {
    fn readable(&self, room: &[u8]) -> Vec<Window> {
        match room {
            b"brief" => vec![Window::new(usize::MAX, MINUTE)],
            _ => vec![Window::new(10, NEVER), Window::new(300, 10 * MINUTE)],
        }
    }

    fn deleted_before(&self) -> Vec<(u16, Bytes, u64)> {
        vec![(1, secret(0).room, secret(4).time_ms)]
    }

    fn is_swept(&self, room: &[u8]) -> bool {
        self.is_expendable(room)
    }

    fn is_expendable(&self, room: &[u8]) -> bool {
        room.starts_with(b"board")
    }
}

#[test]
fn a_full_store_removes_unreadable_records_before_those_of_a_quiet_room() {
    for (room, age_ms, readable) in [("busy", 0, 300), ("busy", 900_000, 10), ("brief", 900_000, 0)] {
        let (_rig, store) = Rig::started();
        store.set_retention(Arc::new(Rules));
        store.append((1..=5).map(|n| Record { time_ms: NOW - 1_800_000, ..record(n) }).collect()).unwrap();
        let large = Record { room: room.into(), time_ms: NOW - age_ms, body: vec![7; 20_000].into(), ..record(0) };
        store.append((6..=900).map(|n| Record { n, ..large.clone() }).collect()).unwrap();
        assert!(confirm(&store));
        assert_eq!(offsets(&store), [1, 2, 3, 4, 5], "{room}");
        let kept = read(&store, Query { room: room.into(), ..query() }).unwrap().records;
        assert!((readable..readable + 250).contains(&kept.len()), "{} of {room}", kept.len());
        assert!(kept.iter().rev().zip((0..=900).rev()).all(|(record, n)| record.n == n));
    }
}

#[test]
fn old_records_at_high_offsets_do_not_displace_newer_ones() {
    let excluded = |size, times: &[u64]| Window::new(size, NEVER).excluded(times, 9);
    assert_eq!([excluded(2, &[1, 2, 3, 4]), excluded(2, &[5; 4]), excluded(0, &[1, 2])], [2; 3]);
    assert_eq!(excluded(2, &[3, 8, 9, 1, 2]), 1);
}

#[test]
fn records_before_a_deletion_are_erased_whenever_they_arrive() {
    let rig = sweeping();
    let store = rig.open_on(EARLY).store;
    store.set_retention(Arc::new(Rules));
    store.append(vec![ballast(), secret(4)]).unwrap();
    for n in [3, 2] {
        store.append(vec![secret(n)]).unwrap();
        assert!(confirm(&store));
        until(|| secrets_in(&rig) == 1);
        assert!(everything(&store) == [ballast(), secret(4)]);
    }
}

#[test]
fn a_raised_ttl_applies_without_a_restart() {
    struct Raised;

    impl Retention for Raised {
        fn readable(&self, _: &[u8]) -> Vec<Window> {
            Vec::new()
        }

        fn longest_ttl(&self) -> Duration {
            10 * MINUTE
        }
    }

    let dir = tempfile::tempdir().unwrap();
    let kind = crate::Kind::Sled(Config { retention: Duration::from_secs(1), ..Config::new(dir.path()) });
    let store = crate::open_with(kind, Arc::new(Raised), NOW).unwrap().store;
    let aged = |n, age_ms| Record { time_ms: NOW - age_ms, ..record(n) };
    store.append(vec![aged(1, 1_800_000), aged(2, 60_000)]).unwrap();
    assert!(confirm(&store));
    until(|| !offsets(&store).contains(&1));
    assert_eq!(offsets(&store), [2]);
}

fn count(store: &Store, room: &'static str) -> usize {
    read(store, Query { room: room.into(), ..query() }).unwrap().records.len()
}

#[test]
fn a_full_store_in_memory_shortens_its_largest_expendable_rooms_before_it_evicts_a_quiet_one() {
    let kind = crate::Kind::Memory { retention: NEVER, max_bytes: 8 * MIB };
    let store = crate::open_with(kind, Arc::new(Rules), NOW).unwrap().store;
    let picture = |room: &'static str, n| Record { room: room.into(), body: vec![7; 100_000].into(), ..record(n) };
    let quiet = (1..=5).map(record).chain((6..=8).map(|n| picture("archive", n))).chain([picture("board 0", 9)]);
    store.append(quiet.collect()).unwrap();
    for n in 10..300 {
        store.append(vec![picture(if n % 2 == 0 { "board 1" } else { "board 2" }, n)]).unwrap();
        assert!(confirm(&store));
    }
    assert_eq!((offsets(&store).len(), count(&store, "archive"), count(&store, "board 0")), (5, 3, 1));
    let kept = read(&store, Query { room: "board 2".into(), ..query() }).unwrap().records;
    assert!((20..45).contains(&kept.len()) && count(&store, "board 1") >= 20, "{}", kept.len());
    assert!(kept.iter().rev().zip((0..300).rev().step_by(2)).all(|(record, n)| record.n == n));
    assert!(store.evicted_bytes() > 20 * MIB && store.held_bytes() <= 8 * MIB);
}

#[test]
fn a_store_in_memory_counts_the_keys_of_its_rooms() {
    let kind = crate::Kind::Memory { retention: NEVER, max_bytes: MIB };
    let store = crate::open(kind, NOW).unwrap().store;
    for first in (0..30_000).step_by(100) {
        let batch = (first..first + 100).map(|n| Record { room: format!("/\0job:{n:034}").into(), ..record(n + 1) });
        store.append(batch.collect()).unwrap();
        assert!(confirm(&store) && store.held_bytes() <= MIB + MIB / 16, "{}", store.held_bytes());
    }
    let rooms = everything(&store).len() as u64;
    assert!(rooms > 3_000 && (80..110).contains(&(store.index_bytes() / rooms)), "{rooms}, {}", store.index_bytes());
}

#[test]
fn a_sweep_removes_only_the_unreadable_records_of_the_selected_rooms() {
    let rig = sweeping();
    let store = rig.open_on(EARLY).store;
    store.set_retention(Arc::new(Rules));
    let records = (1..=1_000).map(|n| Record { room: if n % 2 == 0 { "board" } else { "other" }.into(), ..record(n) });
    store.append(records.collect()).unwrap();
    assert!(confirm(&store) && store.indexes(1, b"board") && !store.indexes(1, b"unknown"));
    assert!(store.index_bytes() >= 1_000 * 16);
    store.sweep_rooms();
    until(|| count(&store, "board") == 300);
    assert_eq!((count(&store, "other"), store.index_bytes() / 1_000), (500, 12));
}
