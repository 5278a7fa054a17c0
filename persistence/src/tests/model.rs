//! Random writes, reads and restarts against a sorted map. The store is small, so compaction runs all the time.

use super::*;
use crate::{Kind, write::Write};

#[derive(Default)]
struct Model {
    records: BTreeMap<(u16, u64, Bytes), Record>,
    markers: BTreeMap<u16, Bytes>,
    heads: BTreeMap<u16, u64>,
    random: u64,
}

impl Model {
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % bound
    }

    fn count(&mut self, bound: u64) -> usize {
        self.below(bound).try_into().unwrap()
    }

    fn step(&mut self, store: &Store) {
        let slot = [0, 7, u16::MAX][self.count(3)];
        let room = Bytes::from(format!("/\0{}", self.below(3)));
        match self.below(100) {
            0 => {
                store.forget_slot(slot).unwrap();
                self.records.retain(|key, _| key.0 != slot);
                self.markers.remove(&slot);
            }
            1..=2 => {
                store.forget(slot, room.clone()).unwrap();
                self.records.retain(|key, _| key.0 != slot || key.2 != room);
            }
            3..=10 => {
                let marker = Bytes::from(self.random.to_string());
                store.put_marker(slot, marker.clone()).unwrap();
                self.markers.insert(slot, marker);
            }
            11..=15 => assert!(confirm(store)),
            16..=35 => self.check_read(store, slot, room),
            36..=40 => self.check_scan(store, slot),
            _ => (0..self.below(30)).for_each(|_| self.append(store, slot, &room)),
        }
    }

    fn append(&mut self, store: &Store, slot: u16, room: &Bytes) {
        let (n, body) = (self.below(80) + 1, self.random.to_be_bytes().repeat(self.count(120)).into());
        let record = Record { slot, room: room.clone(), n, time_ms: NOW + self.below(5000), body };
        store.append(vec![record.clone()]).unwrap();
        self.records.insert((slot, n, room.clone()), record);
        self.heads.insert(slot, n.max(self.heads.get(&slot).copied().unwrap_or(0)));
    }

    fn check_read(&mut self, store: &Store, slot: u16, room: Bytes) {
        let (after, upto, newest) = (self.below(50), self.below(120), self.below(2) == 0);
        let (limit, keep, max_bytes) = (self.count(40), self.count(90), self.count(20_000));
        let kept = self.records.values().rev().filter(|it| it.slot == slot && it.room == room).take(keep);
        let mut all: Vec<_> = kept.filter(|it| after < it.n && it.n <= upto).cloned().collect();
        if !newest {
            all.reverse();
        }
        let fits =
            |count: &usize| *count <= 1 || all[..*count].iter().map(|it| it.body.len()).sum::<usize>() <= max_bytes;
        let count = (0..=limit.min(all.len())).rfind(fits).unwrap();
        let more = count < all.len();
        all.truncate(count);
        all.sort_by_key(|record| record.n);
        let page = read(store, Query { slot, room, after, upto, limit, max_bytes, newest, keep }).unwrap();
        assert!(page.records == all && page.more == more);
    }

    fn check_scan(&mut self, store: &Store, slot: u16) {
        let (start, max_bytes, mut found) = (self.below(30), self.count(9000), Vec::new());
        let mut next = Some(start);
        while let Some(after) = next {
            let page = scan_slot(store, slot, after, max_bytes);
            next = page.next.map(u64::from);
            assert!(page.records.is_sorted_by_key(|record| record.n));
            assert!(next.is_none() || next == page.records.last().map(|record| record.n));
            found.extend(page.records);
        }
        found.sort_by_key(|record| (record.n, record.room.clone()));
        assert!(found.iter().eq(self.records.values().filter(|it| it.slot == slot && it.n > start)));
    }

    fn check_all(&self, store: &Store) {
        let mut found = everything(store);
        found.sort_by_key(|record| (record.slot, record.n, record.room.clone()));
        assert!(found.iter().eq(self.records.values()));
        let live: u64 = found.into_iter().map(|record| Write::Record(record).item().size()).sum();
        assert_eq!(store.stats().live_bytes, live);
    }

    fn check_opened(&self, opened: &Opened) {
        self.check_all(&opened.store);
        assert_eq!(opened.heads.as_ref(), Some(&self.heads));
        let mut expected: BTreeMap<u16, crate::SlotInventory> = BTreeMap::new();
        self.records.keys().for_each(|(slot, n, _)| expected.entry(*slot).or_default().last = *n);
        self.markers.iter().for_each(|(slot, it)| expected.entry(*slot).or_default().marker = Some(it.clone()));
        assert_eq!(opened.store.inventory(), expected);
    }
}

#[test]
fn files_behave_like_a_sorted_map_across_stops_and_kills() {
    let mut rig = Rig::with(|it| it.budget = Budget::new(NEVER, MIB));
    let (mut model, mut deleted) = (Model::default(), 0);
    for round in 0..5 {
        let opened = rig.open();
        model.check_opened(&opened);
        assert!(!opened.store.was_rebuilt(), "a kill is not damage");
        let store = opened.store;
        (0..120).for_each(|_| model.step(&store));
        assert!(confirm(&store));
        model.check_all(&store);
        deleted += store.stats().dropped_buckets;
        if round % 3 == 0 {
            store.close().unwrap();
        } else {
            // The crash comes before a checkpoint, or between it and the deletion of the segments that it drops.
            let _stuck = rig.block(["save", "truncate"][round % 2]);
            let closing = thread::spawn(move || store.close());
            until(|| rig.is_blocked() || closing.is_finished());
            rig = rig.killed();
        }
    }
    model.check_opened(&rig.open());
    assert!(deleted > 20, "only {deleted} segments were reclaimed");
}

#[test]
fn memory_behaves_like_a_sorted_map() {
    let kind = Kind::Memory { retention: NEVER, max_bytes: MIB };
    let (store, mut model) = (crate::open(kind, NOW).unwrap().store, Model { random: 1, ..Model::default() });
    (0..800).for_each(|_| model.step(&store));
    assert!(confirm(&store) && store.stats().dropped_buckets > 0 && store.inventory().is_empty());
    model.check_all(&store);
}
