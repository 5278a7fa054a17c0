//! Paces the handshakes that go to workers, so that returning clients do not overload the application.
//!
//! The random delays of stock clients spread their return after an outage. A node that holds their handshakes bypasses
//! those delays, so it imitates them with [`Retries`]. `workers.connect_rate` replaces that with one queue.
//!
//! Invariant: only a handshake that reaches a worker uses up a rate.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::{sync, time::sleep};

use crate::runtime::{
    clock, random,
    rate::{Bucket, Rate},
};

/// If no more handshakes than this are held, they go to a new worker at once, so a restart with few users is instant.
pub(crate) const EARLY_BURST: u64 = 20;
const EARLY_PER_SECOND: u64 = 4;
/// The JavaScript client's mean delay after its first failed attempt, and its `reconnectionDelayMax`.
const FIRST_DELAY: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// `workers.connect_rate` allows a burst of one in this many of a second's clients, to make up for late timers.
const BURST_SHARE: u64 = 20;
/// After an outage, how long the first process waits for the others. It would otherwise get all clients.
const GATHER_TIME: Duration = Duration::from_secs(2);

/// The times at which a stock client would try again, had its handshake failed.
pub(crate) struct Retries {
    next: Instant,
    mean_delay: Duration,
}

impl Retries {
    /// The first attempt is due at `arrival`.
    pub(crate) fn new(arrival: Instant) -> Retries {
        Retries { next: arrival, mean_delay: FIRST_DELAY }
    }

    pub(crate) fn next(&self) -> Instant {
        self.next
    }

    /// Skips the attempts up to `now`.
    pub(crate) fn advance(&mut self, now: Instant) {
        while self.next <= now {
            let thousandths = 500 + u32::try_from(random::unique() % 1_000).unwrap_or(0);
            self.next += (self.mean_delay * thousandths / 1_000).min(DELAY_MAX);
            self.mean_delay = self.mean_delay.min(DELAY_MAX) * 2;
        }
    }
}

#[derive(Debug, Default)]
struct Outage {
    early: Bucket,
    /// When a handshake last found no process.
    seen_at: Option<Instant>,
}

/// The pace of all shards' handshakes.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    outage: Mutex<Outage>,
    /// Queues the handshakes that wait for `workers.connect_rate`. Tokio's mutex is fair, so they proceed in order of
    /// arrival.
    queue: sync::Mutex<()>,
    /// The token bucket that limits handshakes to `workers.connect_rate`. Only the first handshake in `queue`, and
    /// those that bypass `queue`, compete for this lock.
    bucket: sync::Mutex<Bucket>,
}

/// The head of the queue of `workers.connect_rate`. Dropping it passes the turn on unused.
pub(crate) struct Turn<'a> {
    bucket: sync::MutexGuard<'a, Bucket>,
    rate: Rate,
}

impl Turn<'_> {
    pub(crate) fn spend(mut self, now: Instant) {
        self.bucket.charge(self.rate, 1, now);
    }
}

impl Pacing {
    /// Waits in the queue until the rate `per_second` allows another handshake. Returns `None` if the rate is 0, which
    /// means no limit.
    pub(crate) async fn turn(&self, per_second: u64) -> Option<Turn<'_>> {
        let _head = self.queue.lock().await;
        self.next_turn(per_second).await
    }

    /// Waits until the rate limit allows another handshake, like [`Pacing::turn`], but bypasses the queue of waiting
    /// handshakes. It competes only with the first of those, and with other callers of this method.
    pub(crate) async fn next_turn(&self, per_second: u64) -> Option<Turn<'_>> {
        let rate = Rate::per_second(per_second, 1 + per_second.div_ceil(BURST_SHARE))?;
        let bucket = self.bucket.lock().await;
        let wait = bucket.wait(rate, 1, clock::now());
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Some(Turn { bucket, rate })
    }

    /// Whether a held handshake may go to a worker before its next retry.
    pub(crate) fn allows_early(&self, now: Instant) -> bool {
        early_rate().is_some_and(|rate| self.outage.lock().early.wait(rate, 1, now).is_zero())
    }

    pub(crate) fn note_early(&self, now: Instant) {
        if let Some(rate) = early_rate() {
            self.outage.lock().early.charge(rate, 1, now);
        }
    }

    /// Whether handshakes should wait, because only `ready` of the `expected` processes are back from an outage.
    pub(crate) fn awaits_processes(&self, ready: usize, expected: usize, now: Instant) -> bool {
        let seen_at = &mut self.outage.lock().seen_at;
        if ready == 0 {
            *seen_at = Some(now);
        }
        (1..expected).contains(&ready) && seen_at.is_some_and(|at| now < at + GATHER_TIME)
    }
}

fn early_rate() -> Option<Rate> {
    Rate::per_second(EARLY_PER_SECOND, EARLY_BURST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_have_the_delays_of_the_javascript_client() {
        for _ in 0..100 {
            let mut retries = Retries::new(clock::now());
            for millis in [1_000..=3_000, 2_000..=5_000, 4_000..=5_000, 5_000..=5_000, 5_000..=5_000] {
                let before = retries.next();
                retries.advance(before);
                assert!(millis.contains(&(retries.next() - before).as_millis()));
            }
        }
    }

    #[test]
    fn a_missing_process_delays_clients_only_just_after_an_outage() {
        let (pacing, now) = (Pacing::default(), clock::now());
        assert_eq!([2, 0, 1, 3].map(|ready| pacing.awaits_processes(ready, 3, now)), [false, false, true, false]);
        assert!(!pacing.awaits_processes(2, 3, now + GATHER_TIME));
    }
}
