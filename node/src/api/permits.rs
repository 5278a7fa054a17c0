//! The connection limit of the admin port. At the limit, a new connection evicts the one that has been idle longest.
//!
//! Invariants:
//! - A connection with a request in progress is never evicted.
//! - A probe can connect regardless of how many idle connections exist.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use tokio_util::sync::CancellationToken;

/// The open connections of the admin port, up to a fixed number.
pub(super) struct Places {
    size: usize,
    /// A logical clock that advances when a connection opens or a response ends. It orders connections by idle time.
    moment: AtomicU64,
    guests: Mutex<BTreeMap<u64, Arc<Guest>>>,
}

struct Guest {
    /// The number of requests in progress.
    open: AtomicUsize,
    silent_since: AtomicU64,
    leave: CancellationToken,
}

/// A connection's entry in the table, held until the connection closes.
pub(super) struct Place {
    number: u64,
    guest: Arc<Guest>,
    places: Arc<Places>,
}

/// Marks a connection as busy until the last byte of a response is sent.
pub(super) struct Talk {
    guest: Arc<Guest>,
    places: Arc<Places>,
}

impl Places {
    pub(super) fn new(size: usize) -> Arc<Places> {
        Arc::new(Places { size, moment: AtomicU64::new(0), guests: Mutex::default() })
    }

    /// Acquires a permit, evicting the longest idle connection if necessary. `None` if all connections are busy.
    pub(super) fn take(self: &Arc<Self>) -> Option<Place> {
        let mut guests = self.guests();
        if guests.len() >= self.size {
            let silent = guests.iter().filter(|(_, guest)| guest.open.load(Ordering::Acquire) == 0);
            let (oldest, guest) = silent.min_by_key(|(_, guest)| guest.silent_since.load(Ordering::Relaxed))?;
            guest.leave.cancel();
            let oldest = *oldest;
            guests.remove(&oldest);
        }
        let number = self.next_moment();
        let guest = Guest { open: AtomicUsize::new(0), silent_since: number.into(), leave: CancellationToken::new() };
        let guest = Arc::new(guest);
        guests.insert(number, guest.clone());
        Some(Place { number, guest, places: self.clone() })
    }

    fn next_moment(&self) -> u64 {
        self.moment.fetch_add(1, Ordering::Relaxed)
    }

    fn guests(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Guest>>> {
        self.guests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    /// Completes when this connection is evicted. Cancel safe.
    pub(super) async fn needed(&self) {
        self.guest.leave.cancelled().await;
    }

    /// Whether the connection has received a request.
    pub(super) fn has_spoken(&self) -> bool {
        self.guest.open.load(Ordering::Relaxed) > 0 || self.guest.silent_since.load(Ordering::Relaxed) != self.number
    }

    /// Marks the start of a request.
    pub(super) fn talk(&self) -> Talk {
        self.guest.open.fetch_add(1, Ordering::AcqRel);
        Talk { guest: self.guest.clone(), places: self.places.clone() }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.guests().remove(&self.number);
    }
}

impl Drop for Talk {
    fn drop(&mut self) {
        self.guest.silent_since.store(self.places.next_moment(), Ordering::Relaxed);
        self.guest.open.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_is_silent_longest_makes_room_and_nobody_who_is_being_answered() {
        let places = Places::new(3);
        let [first, second, third] = [(); 3].map(|()| places.take().unwrap());
        let talk = first.talk();
        drop(second.talk());
        // The first connection is busy, and the second was active after the third connected.
        let fourth = places.take().unwrap();
        let gone = |place: &Place| place.guest.leave.is_cancelled();
        assert_eq!([&first, &second, &third].map(gone), [false, false, true]);
        let talks = [second.talk(), fourth.talk()];
        assert!(places.take().is_none(), "all connections are busy");
        drop((talk, talks));
        drop(fourth);
        assert!(places.take().is_some());
        assert!(!gone(&first), "a permit was free");
    }
}
