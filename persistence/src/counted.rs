//! A store benchmark: `cargo xtask instructions` counts its instructions, and `cargo xtask micro` times it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{Record, budget::Budget, memory::Memory, opening::Opener, write::Write};

/// The number of records per group commit.
const COMMIT: u64 = 100;

fn commit_a_hundred() -> impl FnMut() {
    let budget = Budget::new(Duration::from_secs(600), 1 << 30);
    let (disk, _) = Opener::new(Box::new(Memory::default()), budget, Arc::default()).open(1_000_000).unwrap();
    let body = Bytes::from_static(&[b'x'; 200]);
    let mut call = 0;
    move || {
        call += 1;
        let write = |n| {
            let room = Bytes::from(format!("/\0room-{}", n % 10));
            Write::Record(Record { slot: 7, room, n: call * COMMIT + n, time_ms: 1_000_000, body: body.clone() })
        };
        disk.append(&(1..=COMMIT).map(write).collect::<Vec<_>>(), 1_000_000, |_| ()).unwrap();
        assert_eq!(disk.sync(|| ()).unwrap().1, call + 1);
    }
}

/// Runs `call` as many times as the `COUNTED_CALLS` environment variable specifies, by default once.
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
