//! The call of the store whose instructions `cargo xtask instructions` counts and which `cargo xtask micro` times.

use std::time::Duration;

use bytes::Bytes;

use crate::{Record, disk::Disk, memory::MemoryEngine, pending::Pending, retention::Policy};

/// Records that become durable together.
const COMMIT: u64 = 100;

fn commit_a_hundred() -> impl FnMut() {
    let mut disk =
        Disk::load(Box::new(MemoryEngine::default()), Policy::new(Duration::from_secs(600), 1 << 30)).unwrap();
    let mut pending = Pending::default();
    let body = Bytes::from_static(&[b'x'; 200]);
    let mut call = 0;
    move || {
        call += 1;
        for n in 1..=COMMIT {
            let room = Bytes::from(format!("/\0room-{}", n % 10));
            pending.push(Record { slot: 7, room, n: call * COMMIT + n, time_ms: 1_000_000, body: body.clone() });
        }
        disk.commit(&pending, 1_000_000).unwrap();
        assert!(std::mem::take(&mut pending).cost() > 0);
    }
}

/// Makes the call as often as `COUNTED_CALLS` says.
fn repeat(mut call: impl FnMut()) {
    (0..std::env::var("COUNTED_CALLS").ok().and_then(|calls| calls.parse().ok()).unwrap_or(1)).for_each(|_| call());
}

#[test]
fn a_hundred_records_are_appended_and_committed() {
    repeat(commit_a_hundred());
}

#[divan::bench(name = "commit_a_hundred")]
fn time_commit_a_hundred(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(commit_a_hundred());
}

#[test]
#[ignore = "a measurement: `cargo xtask micro`"]
fn timed() {
    divan::Divan::default().sample_count(1_000).run_benches();
}
