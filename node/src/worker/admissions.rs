//! Whether a worker admits its new clients.
//!
//! A worker that refuses every client always has the fewest connections, and would get every new one. So a worker is
//! limited to an equal share until it has admitted a socket, and again after each refusal.
//!
//! An application refuses some clients in any case. A worker is therefore reported only if chance cannot explain its
//! refusals, given those of the other workers during the same time.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::route::RouteKey;

/// A worker is reported if its refusals in a row are less likely than this.
const CHANCE: f64 = 1e-6;
/// If no other worker admits clients: the refusals in a row for a worker that has never admitted one, and for any other.
const STREAK_UNPROVEN: u32 = 20;
const STREAK_ALONE: u32 = 100;
/// Refusals are forgotten after this time without another.
const STREAK_EXPIRY: Duration = Duration::from_secs(300);
/// A client that retries after a refusal does so within this time.
const RECENT: Duration = Duration::from_secs(10);

/// The decisions of all workers about this node's new clients.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    admitted: AtomicU64,
    refused: AtomicU64,
}

impl Totals {
    fn get(&self) -> (u64, u64) {
        (self.admitted.load(Relaxed), self.refused.load(Relaxed))
    }
}

/// A worker's refusals since it last admitted a socket.
#[derive(Clone, Copy, Debug)]
struct Streak {
    length: u32,
    totals_before: (u64, u64),
    first_at: Instant,
    last_at: Instant,
    last_key: Option<RouteKey>,
}

/// One worker's decisions about this node's new clients.
#[derive(Debug, Default)]
pub(crate) struct Admissions {
    own: Totals,
    last_refusal: Mutex<Option<Instant>>,
    admitted_last: AtomicBool,
    /// The handshakes that go to other workers before this one has had less than its share.
    turns_to_skip: AtomicUsize,
    streak: Mutex<Option<Streak>>,
}

impl Admissions {
    pub(crate) fn note_admitted(&self, totals: &Totals) {
        totals.admitted.fetch_add(1, Relaxed);
        self.own.admitted.fetch_add(1, Relaxed);
        self.admitted_last.store(true, Relaxed);
        *self.streak.lock() = None;
    }

    /// Refusals for one `key` of `workers.route_by` count once, because no other worker gets its clients.
    pub(crate) fn note_refused(&self, totals: &Totals, key: Option<RouteKey>, now: Instant) {
        self.own.refused.fetch_add(1, Relaxed);
        *self.last_refusal.lock() = Some(now);
        self.admitted_last.store(false, Relaxed);
        let mut streak = self.streak.lock();
        streak.take_if(|streak| streak.last_at + STREAK_EXPIRY <= now);
        let new = Streak { length: 0, totals_before: totals.get(), first_at: now, last_at: now, last_key: None };
        let streak = streak.get_or_insert(new);
        if key.is_none() || streak.last_key != key {
            totals.refused.fetch_add(1, Relaxed);
            (streak.length, streak.last_at, streak.last_key) = (streak.length.saturating_add(1), now, key);
            // At a fixed interval, one worker would get every bad login of clients that then retry with a good one.
            self.turns_to_skip.fetch_add(usize::from(streak.length.is_multiple_of(2)), Relaxed);
        }
    }

    /// Records the refusal of a connection that another worker has had.
    pub(crate) fn note_refused_move(&self) {
        self.own.refused.fetch_add(1, Relaxed);
    }

    /// All admissions and all refusals of this worker.
    pub(crate) fn counts(&self) -> (u64, u64) {
        self.own.get()
    }

    /// Whether the worker has refused a new client within `RECENT`.
    pub(crate) fn is_refusing(&self, now: Instant) -> bool {
        self.last_refusal.lock().is_some_and(|at| now < at + RECENT)
    }

    /// Records whether a handshake went to this worker, out of so many `workers`.
    pub(crate) fn note_turn(&self, is_chosen: bool, workers: usize) {
        let left = if is_chosen { workers } else { self.turns_to_skip.load(Relaxed) };
        self.turns_to_skip.store(left.saturating_sub(1), Relaxed);
    }

    /// Whether the worker may be one that refuses every client, and has had its share of them.
    pub(crate) fn has_had_its_share(&self) -> bool {
        !self.admitted_last.load(Relaxed) && self.turns_to_skip.load(Relaxed) > 0
    }

    /// The number of clients that the worker has refused in a row, if it evidently refuses all.
    pub(crate) fn refuses_all(&self, totals: &Totals, now: Instant) -> Option<u32> {
        let Streak { length, totals_before, first_at, .. } =
            self.streak.lock().filter(|it| now < it.last_at + STREAK_EXPIRY)?;
        let count = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
        let (admitted, refused) = totals.get();
        let (admitted, refused) =
            (admitted - totals_before.0, (refused - totals_before.1).saturating_sub(length.into()));
        let is_evident = if admitted > 0 {
            ((count(refused) + 1.0) / (count(admitted + refused) + 2.0)).powf(length.into()) < CHANCE
        } else if self.own.admitted.load(Relaxed) > 0 {
            // One client that retries with bad credentials does so less than once a second.
            length >= STREAK_ALONE && u64::from(length) >= now.saturating_duration_since(first_at).as_secs()
        } else {
            length >= STREAK_UNPROVEN
        };
        is_evident.then_some(length)
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::runtime::clock;

    /// The number of clients after which a worker is first reported, if workers refuse these percentages in turn.
    fn reported_after(percentages: &[u64], clients: u64) -> Option<(usize, u64)> {
        let (totals, now) = (Totals::default(), clock::now());
        let workers: Vec<Admissions> = percentages.iter().map(|_| Admissions::default()).collect();
        (1..=clients).zip(workers.iter().zip(percentages).cycle()).find_map(|(client, (worker, percentage))| {
            if xxh3_64(&client.to_be_bytes()) % 100 < *percentage {
                worker.note_refused(&totals, None, now);
            } else {
                worker.note_admitted(&totals);
            }
            Some((workers.iter().position(|it| it.refuses_all(&totals, now).is_some())?, client))
        })
    }

    #[test]
    fn a_worker_that_refuses_everybody_is_reported_soon() {
        assert_eq!(reported_after(&[0, 0, 100], 100), Some((2, 18)));
        assert!(matches!(reported_after(&[30, 100], 100), Some((1, _))));
        assert_eq!(reported_after(&[100], 100), Some((0, 20)));
    }

    #[test]
    fn an_application_that_refuses_some_clients_is_not_reported() {
        for percentages in [&[5, 5, 5][..], &[30, 30], &[50]] {
            assert_eq!(reported_after(percentages, 20_000), None, "{percentages:?}");
        }
    }

    #[test]
    fn one_client_that_retries_and_one_forbidden_key_are_not_reported() {
        let (totals, start, worker) = (Totals::default(), clock::now(), Admissions::default());
        worker.note_admitted(&totals);
        for retry in 0..500 {
            let now = start + Duration::from_secs(5 * retry);
            worker.note_refused(&totals, None, now);
            assert_eq!(worker.refuses_all(&totals, now), None);
        }
        let worker = Admissions::default();
        (0..500).for_each(|_| worker.note_refused(&totals, Some(RouteKey::of(b"secret")), start));
        assert_eq!(worker.refuses_all(&totals, start), None);
    }

    #[test]
    fn a_report_ends_with_an_admission_or_expires() {
        let (totals, now, worker) = (Totals::default(), clock::now(), Admissions::default());
        (0..20).for_each(|_| worker.note_refused(&totals, None, now));
        assert_eq!([now, now + STREAK_EXPIRY].map(|at| worker.refuses_all(&totals, at)), [Some(20), None]);
        worker.note_admitted(&totals);
        assert_eq!(worker.refuses_all(&totals, now), None);
    }
}
