//! The rate at which the connections of a worker that stops or is gone are moved or closed.
//!
//! A connection's input waits during its move, so it is best left with the old worker until the next one is free. Moves
//! therefore start in batches, as fast as earlier ones complete.
//!
//! Invariant: however slow the workers are, every connection is due within the window plus [`OVERRUN_MAX`].

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{formats::conn_key::ConnKey, runtime::pace::Pace, worker::link::LinkId};

/// How long moves follow only the workers' speed. The rest is then spread over the window. A worker waits for 5 s
/// beyond its window, of which the last handlers need one.
const OVERRUN_MAX: Duration = Duration::from_secs(3);
/// The bounds of the number of moves in progress.
const BATCH_MIN: usize = 16;
const BATCH_MAX: usize = 256;

/// The connections that remain to be moved or closed, for each worker that stops or is gone.
#[derive(Default)]
pub(crate) struct Evacuations(BTreeMap<LinkId, Evacuation<ConnKey>>);

impl Evacuations {
    pub(crate) fn insert(&mut self, link: LinkId, evacuation: Evacuation<ConnKey>) {
        self.0.insert(link, evacuation);
    }

    pub(crate) fn contains(&self, link: LinkId) -> bool {
        self.0.contains_key(&link)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// As [`Evacuation::take_due`], for all workers.
    pub(crate) fn take_due(&mut self, busy: usize, now: Instant) -> Vec<ConnKey> {
        let due = self.0.values_mut().flat_map(|evacuation| evacuation.take_due(busy, now)).collect();
        self.0.retain(|_, evacuation| !evacuation.is_empty());
        due
    }
}

/// The connections that remain with one worker.
pub(crate) struct Evacuation<K> {
    keys: Vec<K>,
    window: Duration,
    /// The number of moves that may be in progress; `None` if the connections are closed instead.
    batch: Option<usize>,
    paced_from: Instant,
    pace: Option<Pace>,
}

impl<K> Evacuation<K> {
    /// Closes connections evenly over `window`.
    pub(crate) fn closing(keys: Vec<K>, window: Duration, now: Instant) -> Evacuation<K> {
        Evacuation { keys, window, batch: None, paced_from: now, pace: None }
    }

    /// Moves connections as fast as the workers can take them.
    pub(crate) fn moving(keys: Vec<K>, window: Duration, now: Instant) -> Evacuation<K> {
        Evacuation { keys, window, batch: Some(BATCH_MIN), paced_from: now + window.min(OVERRUN_MAX), pace: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Takes the connections that are due in this tick, while the workers are `busy` with so many earlier moves.
    pub(crate) fn take_due(&mut self, busy: usize, now: Instant) -> Vec<K> {
        if self.pace.is_none() && self.paced_from <= now {
            self.pace = Some(Pace::new(self.keys.len(), self.window, self.paced_from));
        }
        match &mut self.batch {
            Some(batch) if busy == 0 => *batch = (*batch * 2).min(BATCH_MAX),
            Some(batch) if *batch > BATCH_MIN && busy > *batch / 2 => *batch /= 2,
            Some(_) | None => {}
        }
        let free = self.batch.map_or(0, |batch| batch.saturating_sub(busy));
        let count = free.max(self.pace.as_mut().map_or(0, |pace| pace.due(now)));
        self.keys.split_off(self.keys.len().saturating_sub(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    const WINDOW: Duration = Duration::from_secs(5);
    const TICK: Duration = Duration::from_millis(50);

    type Start = fn(Vec<()>, Duration, Instant) -> Evacuation<()>;

    /// The ticks that `count` moves take if the workers complete `speed` per tick, and the longest backlog.
    fn run(start: Start, count: usize, speed: usize) -> (u32, usize) {
        let begin = clock::now();
        let (mut evacuation, mut ticks, mut busy, mut longest) = (start(vec![(); count], WINDOW, begin), 0, 0, 0);
        while !evacuation.is_empty() {
            ticks += 1;
            busy += evacuation.take_due(busy, begin + TICK * ticks).len();
            longest = longest.max(busy);
            busy = busy.saturating_sub(speed);
        }
        (ticks, longest)
    }

    #[test]
    fn moves_follow_the_speed_of_the_workers() {
        assert_eq!(run(Evacuation::moving, 30, 1_000), (1, 30));
        assert_eq!(run(Evacuation::moving, 10_000, 1_000), (42, BATCH_MAX));
        // Spread evenly over the window, 33 moves a tick would leave these workers 800 behind.
        assert!(run(Evacuation::moving, 3_300, 25).1 <= 64);
    }

    #[test]
    fn workers_that_complete_no_move_get_every_connection_by_the_deadline() {
        assert!(TICK * run(Evacuation::moving, 3_300, 0).0 <= WINDOW + OVERRUN_MAX + TICK);
        let now = clock::now();
        assert_eq!(Evacuation::moving(vec![(); 3_300], Duration::ZERO, now).take_due(500, now).len(), 3_300);
    }

    #[test]
    fn closing_takes_the_whole_window() {
        assert_eq!(run(Evacuation::closing, 1_000, 1_000), (100, 10));
    }
}
