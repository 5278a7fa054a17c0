//! A short version of `cargo xtask trial store-burst`: unpaced bursts into a store of the smallest supported size.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

#[path = "../examples/burst/load.rs"]
mod load;

use load::{Load, MIXED};

const MAX_BYTES: u64 = 16 << 20;

fn check(sizes: &[usize], total: u64, percent: u64) {
    let outcome = Load { max_bytes: MAX_BYTES, total, sizes, rooms: 500 }.run();
    assert!(outcome.peak_file_bytes <= MAX_BYTES, "{outcome:?} after {:?}", outcome.writing);
    assert!(outcome.retained >= MAX_BYTES * percent / 100, "{outcome:?}");
}

#[test]
fn bursts_of_mixed_sizes_stay_within_max_bytes() {
    check(&MIXED, MAX_BYTES / 5 * 7, 70);
}

#[test]
fn most_of_max_bytes_holds_small_messages() {
    check(&[200], MAX_BYTES, 70);
}

#[test]
fn most_of_max_bytes_holds_large_messages() {
    check(&[900_000], 3 * MAX_BYTES, 75);
}
