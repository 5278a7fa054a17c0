//! Writes unpaced bursts into a store and monitors the size of its files. Shared by the `burst` example and its
//! integration test.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use persistence::{Config, Cursor, Kind, Record, Store, open};

pub(crate) const SLOTS: u64 = 4096;
pub(crate) const MIXED: [usize; 5] = [200, 10_000, 900_000, 1_500, 100_000];
/// The time of the first record, and of every open.
pub(crate) const START_MS: u64 = 1_790_000_000_000;
const QUEUE_BYTES: usize = 8 << 20;
const HANG: Duration = Duration::from_secs(30);

/// The parameters of a write load.
pub(crate) struct Load<'a> {
    pub(crate) max_bytes: u64,
    /// The total size of all bodies.
    pub(crate) total: u64,
    /// Body sizes. Each burst uses the next one.
    pub(crate) sizes: &'a [usize],
    pub(crate) rooms: u64,
}

/// The measurements from one load.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) peak_file_bytes: u64,
    /// Bytes of bodies that could be read back.
    pub(crate) retained: u64,
    pub(crate) writing: Duration,
}

pub(crate) fn config(dir: &Path, max_bytes: u64) -> Config {
    Config { max_bytes, retention: Duration::from_secs(30 * 86_400), ..Config::new(dir) }
}

impl Load<'_> {
    /// Writes into a new store, reopens it and reads it back. Panics on a hang, an error or a wrong record.
    pub(crate) fn run(&self) -> Outcome {
        let dir = tempfile::tempdir().unwrap();
        let start = |max_bytes| open(Kind::Sled(config(dir.path(), max_bytes)), START_MS).unwrap();
        let (store, began) = (start(self.max_bytes).store, Instant::now());
        let (peak_file_bytes, records) = thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let records = self.write(&store);
                store.close().unwrap();
                records
            });
            let mut most = 0;
            while !writer.is_finished() {
                most = file_bytes(dir.path()).max(most);
                thread::sleep(Duration::from_millis(10));
            }
            (most, writer.join().unwrap())
        });
        let writing = began.elapsed();
        assert_eq!((store.stats().errors, store.losses()), (0, 0));
        // Reopen with twice the space, so that nothing is evicted during verification.
        let again = start(2 * self.max_bytes);
        assert!(again.clean && again.quarantined.is_none());
        let retained = self.verify(&again.store, records);
        again.store.close().unwrap();
        Outcome { peak_file_bytes, retained, writing }
    }

    /// Writes as fast as the store accepts, with a marker after every eleventh record. Returns the number of records.
    pub(crate) fn write(&self, store: &Store) -> u64 {
        let filling: Bytes = (0..1_000_000_u32).map(|at| at.wrapping_mul(2_654_435_761).to_be_bytes()[0]).collect();
        let (mut count, mut written) = (0, 0);
        for size in self.sizes.iter().cycle() {
            let end = self.total.min(written + self.max_bytes / 5);
            while written < end {
                let began = Instant::now();
                while store.queued_bytes() > QUEUE_BYTES {
                    assert!(began.elapsed() < HANG, "the store hangs: {:?}", store.status());
                    thread::sleep(Duration::from_millis(1));
                }
                let record = self.record(count, filling.slice(usize::try_from(count % 1000).unwrap()..).slice(..size));
                let slot = record.slot;
                store.append(vec![record]).unwrap();
                if count % 11 == 0 {
                    store.put_marker(slot, filling.slice(..24)).unwrap();
                }
                (count, written) = (count + 1, written + *size as u64);
            }
            if written >= self.total {
                break;
            }
        }
        count
    }

    /// Record number `count`. Ten records share a millisecond, and the rooms take turns.
    pub(crate) fn record(&self, count: u64, body: Bytes) -> Record {
        let (round, room) = (count / self.rooms, count % self.rooms);
        let (slot, n) = (u16::try_from(room % SLOTS).unwrap(), round * self.rooms.div_ceil(SLOTS) + room / SLOTS + 1);
        Record { slot, room: format!("/\0room-{room}").into(), n, time_ms: START_MS + count / 10, body }
    }

    /// Checks that the store holds the newest records without a gap, and returns the bytes of their bodies.
    fn verify(&self, store: &Store, records: u64) -> u64 {
        let (mut bytes, mut found, mut oldest, mut next) = (0, 0, records, Some(Cursor::default()));
        while let Some(cursor) = next {
            let (reply, page) = std::sync::mpsc::channel();
            store.scan(|_| true, cursor, 4 << 20, move |page| reply.send(page).unwrap()).unwrap();
            let page = page.recv_timeout(HANG).unwrap().unwrap();
            assert_eq!(page.damaged, 0);
            for record in page.records {
                let per_round = self.rooms.div_ceil(SLOTS);
                let count = (record.n - 1) / per_round * self.rooms
                    + (record.n - 1) % per_round * SLOTS
                    + u64::from(record.slot);
                assert_eq!(record, self.record(count, record.body.clone()));
                (bytes, found, oldest) = (bytes + record.body.len() as u64, found + 1, oldest.min(count));
            }
            next = page.next;
        }
        // Within the millisecond of the cutoff, eviction goes by offset.
        assert!(found > 0 && (found..found + 10).contains(&(records - oldest)), "{found} from {oldest} of {records}");
        bytes
    }
}

/// The apparent size of everything below `path`.
pub(crate) fn file_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().collect::<Vec<_>>().iter().map(|entry| file_bytes(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}
