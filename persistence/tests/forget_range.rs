//! Removing a range of a room's records, while the removal is queued and after a restart.

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use persistence::{Config, Cursor, Kind, Record, Store, open};

    fn offsets(store: &Store) -> Vec<u64> {
        let (reply, replied) = mpsc::sync_channel(1);
        store.scan_slot(7, Cursor::default(), usize::MAX, move |page| reply.send(page).unwrap()).unwrap();
        replied.recv().unwrap().unwrap().records.iter().map(|record| record.n).collect()
    }

    #[test]
    fn only_the_earlier_records_of_the_room_within_the_range_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let start = || open(Kind::Sled(Config::new(folder.path())), 1_000).unwrap().store;
        let record =
            |(room, n): (&'static str, u64)| Record { slot: 7, room: room.into(), n, time_ms: 1_000, body: "x".into() };
        let store = start();
        store.append([("a", 1), ("a", 2), ("b", 3), ("a", 5), ("a", 6)].map(record).into()).unwrap();
        store.forget_range(7, b"a", &(2..=5)).unwrap();
        store.append(vec![record(("a", 4))]).unwrap();
        assert_eq!(offsets(&store), [1, 3, 4, 6]);
        store.close().unwrap();
        drop(store);
        assert_eq!(offsets(&start()), [1, 3, 4, 6]);
    }
}
