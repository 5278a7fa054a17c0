//! Notices that several processes each send the same broadcasts, as the subscribers of one message bus do.
//!
//! Invariant: it keeps the hashes of at most one batch of broadcasts, and reports once.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

const BATCH: usize = 1_024;
/// The longest time between two copies of a broadcast.
const WINDOW: Duration = Duration::from_millis(500);
/// Handlers in two processes can send the same event by chance. A finding therefore needs so many different events.
const REPEATED_MIN: usize = 10;
/// At least one in so many broadcasts of the batch must be repeated.
const SHARE: usize = 20;

#[derive(Default)]
pub(crate) struct Repeats(Mutex<State>);

#[derive(Default)]
struct State {
    batch: Batch,
    is_found: bool,
}

#[derive(Default)]
struct Batch {
    size: usize,
    /// The sender and the time of each broadcast's first copy.
    first: HashMap<u64, (u64, Instant)>,
    repeated: HashSet<u64>,
}

impl Repeats {
    /// Records a worker's broadcast. Returns true for the one that shows that the workers repeat each other.
    pub(crate) fn note(&self, worker: &str, broadcast: impl Hash, now: Instant) -> bool {
        let (worker, broadcast) = (hash(worker), hash(broadcast));
        let State { batch, is_found } = &mut *self.0.lock();
        if *is_found {
            return false;
        }
        batch.size += 1;
        let (sender, sent) = *batch.first.entry(broadcast).or_insert((worker, now));
        if sender != worker && now <= sent + WINDOW {
            batch.repeated.insert(broadcast);
        }
        *is_found = batch.repeated.len() >= REPEATED_MIN.max(batch.size / SHARE);
        if *is_found || batch.size == BATCH {
            *batch = Batch::default();
        }
        *is_found
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
