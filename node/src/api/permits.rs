//! Places for connections to the admin port: when all are taken, whoever has been silent longest makes room.
//!
//! Invariants: somebody whose request is being answered is never sent away; a probe finds a place however many others say
//! nothing.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use tokio_util::sync::CancellationToken;

/// See the module.
pub(super) struct Places {
    size: usize,
    /// Counts connections and the ends of their answers: who is silent since an earlier one is so for longer.
    moment: AtomicU64,
    guests: Mutex<BTreeMap<u64, Arc<Guest>>>,
}

struct Guest {
    /// Requests that are being answered.
    open: AtomicUsize,
    silent_since: AtomicU64,
    leave: CancellationToken,
}

/// Kept by a connection for as long as it is one.
pub(super) struct Place {
    number: u64,
    guest: Arc<Guest>,
    places: Arc<Places>,
}

/// Kept while a request is answered, to the last byte of its answer.
pub(super) struct Talk {
    guest: Arc<Guest>,
    places: Arc<Places>,
}

impl Places {
    pub(super) fn new(size: usize) -> Arc<Places> {
        Arc::new(Places { size, moment: AtomicU64::new(0), guests: Mutex::default() })
    }

    /// A place, if one is free or somebody is silent who had one.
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
    /// Completes when somebody else needs the place. Cancel safe.
    pub(super) async fn needed(&self) {
        self.guest.leave.cancelled().await;
    }

    /// Whether a request has come.
    pub(super) fn has_spoken(&self) -> bool {
        self.guest.open.load(Ordering::Relaxed) > 0 || self.guest.silent_since.load(Ordering::Relaxed) != self.number
    }

    /// A request begins.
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
        // The first is being answered, the second spoke after the third came.
        let fourth = places.take().unwrap();
        let gone = |place: &Place| place.guest.leave.is_cancelled();
        assert_eq!([&first, &second, &third].map(gone), [false, false, true]);
        let talks = [second.talk(), fourth.talk()];
        assert!(places.take().is_none(), "everybody is being answered");
        drop((talk, talks));
        drop(fourth);
        assert!(places.take().is_some());
        assert!(!gone(&first), "a place was free");
    }
}
