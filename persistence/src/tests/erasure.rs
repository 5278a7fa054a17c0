//! The bodies of deleted records leave the files.

use std::fs;

use super::*;

/// A store that sweeps four times a second. Open it at [`EARLY`], so that nothing expires.
pub(super) fn sweeping() -> Rig {
    Rig::with(|it| it.budget = Budget::new(Duration::from_secs(2), 16 * MIB))
}

pub(super) const EARLY: u64 = NOW - 3_600_000;

pub(super) fn secret(n: u64) -> Record {
    Record { room: "/\0b".into(), body: "secret".into(), ..record(n) }
}

/// A record so large that no deletion beside it makes its segment worth compacting.
pub(super) fn ballast() -> Record {
    Record { body: vec![7; 50_000].into(), ..record(1) }
}

pub(super) fn secrets_in(rig: &Rig) -> usize {
    let count = |bytes: Vec<u8>| bytes.windows(6).filter(|it| it == b"secret").count();
    rig.files("bodies").iter().flat_map(fs::read).map(count).sum()
}

#[test]
fn a_deletion_erases_every_copy_even_after_a_kill_and_holds_without_the_catalog() {
    let rig = sweeping();
    let store = rig.open_on(EARLY).store;
    store.append(vec![secret(2), ballast(), secret(2), secret(3), Record { slot: 2, ..secret(1) }]).unwrap();
    store.close().unwrap();
    assert_eq!(secrets_in(&rig), 4);

    let stuck = rig.block("overwrite");
    let store = rig.open_on(EARLY).store;
    store.forget(1, secret(0).room).unwrap();
    store.forget_slot(2).unwrap();
    assert!(confirm(&store));
    until(|| rig.is_blocked());
    let killed = rig.killed();
    drop(stuck);
    for (rig, store) in [(&rig, store), (&killed, killed.open_on(EARLY).store)] {
        // The segment that holds the deletions themselves is deleted too.
        until(|| secrets_in(rig) == 0 && rig.files("log").len() == 1);
        store.close().unwrap();
        crate::fsutil::remove(&rig.catalog()).unwrap();
        let store = rig.open_on(EARLY).store;
        assert!(everything(&store) == [ballast()] && store.damaged_slots().is_empty());
    }
}
