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
}

#[test]
fn a_full_store_removes_unreadable_records_before_those_of_a_quiet_room() {
    for (room, age_ms, readable) in [("busy", 0, 300), ("busy", 900_000, 10), ("brief", 900_000, 0)] {
        let (_rig, store) = Rig::started();
        store.set_retention(Arc::new(Rules));
        store.append((1..=5).map(|n| Record { time_ms: NOW - 1_800_000, ..record(n) }).collect()).unwrap();
        let large = Record { room: room.into(), time_ms: NOW - age_ms, body: vec![7; 20_000].into(), ..record(0) };
        store.append_unbounded((6..=900).map(|n| Record { n, ..large.clone() }).collect()).unwrap();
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
