//! The clock and the deadlines of one shard: the tick, the heartbeat, the sweep, and the slots that wait for a retry.
//!
//! Ticks and heartbeats are gradually aligned to multiples of their intervals on the wall clock. Nodes whose clocks
//! agree then send and receive heartbeats in one wake-up, and those packets carry the ACKs for each other. The
//! alignment only makes a tick or a heartbeat earlier, so a wrong clock cannot delay one.
//!
//! Invariant: ticks begin with the first membership view, so a node outside a cluster never ticks.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::SLOTS;

/// The interval between checks of the slots' terms.
const TICK: Duration = Duration::from_millis(TICK_MS);
const TICK_MS: u64 = 100;
/// The most by which a tick comes early to approach a multiple of `TICK`.
const TICK_SHIFT_MAX: Duration = Duration::from_millis(10);
/// The longest interval between heartbeats, rounded up to the next tick. A heartbeat goes out earlier if the wall clock
/// has passed a multiple of this interval, so that all nodes send theirs at about the same time.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(HEARTBEAT_PERIOD_MS);
const HEARTBEAT_PERIOD_MS: u64 = 250;
/// A longer interval between two ticks means that this node was paused.
const LATE_TICK: Duration = Duration::from_millis(500);
/// During a pause of this length, another node may have started a new epoch.
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(3);
/// The interval between retries for a slot with pending work.
pub(crate) const RETRY: Duration = Duration::from_millis(250);
/// The interval between sweeps, each of which evicts expired data from a share of the slots.
const SWEEP: Duration = Duration::from_secs(1);
/// The number of shares into which the slots are divided. Each slot is swept once in this many seconds.
const SWEEP_TURNS: u16 = 16;

/// Each slot is audited in one of this many sweeps. A multiple of `SWEEP_TURNS`.
const AUDIT_TURNS: u16 = 64;

/// The number of whole ticks in `time`.
pub(crate) fn ticks_in(time: Duration) -> u32 {
    u32::try_from(time.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX)
}

/// The periodic deadlines of one shard.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The time of the last tick or view change.
    now: Option<Instant>,
    now_ms: u64,
    ticked: Option<Instant>,
    /// How early the next tick is.
    shift: Duration,
    ticks: u32,
    idle_pace: IdlePace,
    /// When a periodic tick last came more than `LATE_TICK` after the previous one, a sign that the node was paused.
    late_at: Option<Instant>,
    long_pause_ended: Option<Instant>,
    heartbeat_at: Option<Instant>,
    heartbeat_period: u64,
    sweep_at: Option<Instant>,
    sweep_turn: u16,
    /// The next retry of each slot in which a request waits for the owner, or an unused subscription will expire.
    retries: BTreeSet<(Instant, u16)>,
}

/// When a shard's next periodic tick is due if none of its slots gets work in the meantime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IdlePace {
    /// Tick at the normal interval even without work, because a peer may be failing.
    #[default]
    Usual,
    /// Skip ticks until the next heartbeat, which is due at this time.
    Heartbeat(Instant),
    /// Skip ticks until the next input or the next sweep for expired data. Another shard sends the heartbeats, and
    /// wakes this shard if a peer falls silent.
    Asleep,
}

/// A tick that has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tick {
    /// The timer fired so late that this node must have been paused.
    pub(crate) is_late: bool,
    pub(crate) heartbeat_due: bool,
}

/// The share of a shard's slots that one sweep visits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sweep {
    turn: u16,
    shards: u16,
}

impl Sweep {
    pub(crate) fn includes(self, slot: u16) -> bool {
        (slot / self.shards) % SWEEP_TURNS == self.turn % SWEEP_TURNS
    }

    /// The slots that are checked although they are at rest, including those of other shards.
    pub(crate) fn audited(self) -> impl Iterator<Item = u16> {
        let firsts = (self.turn * self.shards..SLOTS).step_by(usize::from(AUDIT_TURNS * self.shards));
        firsts.flat_map(move |first| first..SLOTS.min(first + self.shards))
    }
}

impl Timers {
    /// The time of the last tick or view change, for handlers that are not given the current time.
    pub(crate) fn now(&self) -> Option<Instant> {
        self.now
    }

    /// The time of the last timeout or view, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub(crate) fn set_time(&mut self, now: Instant, now_ms: u64) {
        (self.now, self.now_ms) = (Some(now), now_ms);
    }

    /// Schedules the first tick, unless ticks have already begun.
    pub(crate) fn start_ticking(&mut self, now: Instant) {
        self.ticked.get_or_insert(now);
    }

    /// When the next tick, sweep or retry is due. `has_work` returns whether a slot needs the ticks.
    pub(crate) fn poll_timeout(&self, has_work: impl FnOnce() -> bool) -> Option<Instant> {
        let tick_at = self.next_tick().and_then(|usual| match self.idle_pace {
            IdlePace::Usual => Some(usual),
            _ if has_work() => Some(usual),
            IdlePace::Heartbeat(at) => Some(at.max(usual)),
            IdlePace::Asleep => None,
        });
        let retry_at = self.retries.first().map(|(at, _)| *at);
        [self.sweep_at, tick_at, retry_at].into_iter().flatten().min()
    }

    fn next_tick(&self) -> Option<Instant> {
        self.ticked.map(|at| at + TICK.saturating_sub(self.shift))
    }

    /// When the first skipped tick is due, if this shard skips all periodic ticks (`IdlePace::Asleep`). Otherwise
    /// `None`.
    pub(crate) fn skipped_tick(&self) -> Option<Instant> {
        self.next_tick().filter(|_| self.idle_pace == IdlePace::Asleep)
    }

    /// Moves the time of the last tick forward, so that the ticks skipped while idle are not mistaken for a pause of
    /// the process. Does nothing if the shard has also missed its periodic sweep, which is never skipped.
    pub(crate) fn forget_sleep(&mut self, now: Instant) {
        if self.ticked.is_some_and(|at| now <= at + SWEEP + LATE_TICK) {
            self.ticked = self.ticked.max(now.checked_sub(TICK));
        }
    }

    /// Whether the shard must tick at the normal interval even when idle, because its last tick found that a peer may
    /// be failing, or that this node was paused.
    pub(crate) fn is_alert(&self) -> bool {
        self.ticked.is_some() && self.idle_pace == IdlePace::Usual
    }

    /// When an idle shard must next wake up to send a heartbeat. `None` soon after this node was paused: the peers'
    /// failure timeouts were then restarted, so the shard cannot yet tell whether it may skip ticks.
    pub(crate) fn next_heartbeat(&self, now: Instant) -> Option<Instant> {
        let wait = Duration::from_millis(HEARTBEAT_PERIOD_MS - self.now_ms % HEARTBEAT_PERIOD_MS);
        let at = self.heartbeat_at?.min(now + wait);
        self.late_at.is_none_or(|late_at| late_at + LATE_TICK <= now).then_some(at)
    }

    pub(crate) fn set_idle_pace(&mut self, pace: IdlePace) {
        self.idle_pace = pace;
    }

    /// Whether the next tick is so late that this node must have been paused.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.ticked.is_some_and(|at| at + LATE_TICK < now)
    }

    /// Whether the messages that arrive now may have waited through a long pause of this node.
    pub(crate) fn follows_long_pause(&self, now: Instant) -> bool {
        self.ticked.is_some_and(|at| at + LONG_PAUSE < now) || self.long_pause_ended.is_some_and(|at| now < at + RETRY)
    }

    /// Begins a tick if one is due.
    pub(crate) fn begin_tick(&mut self, now: Instant) -> Option<Tick> {
        let before = self.ticked.filter(|at| *at + TICK <= now + self.shift)?;
        if before + LONG_PAUSE < now {
            self.long_pause_ended = Some(now);
        }
        let is_late = self.is_late(now);
        if is_late {
            self.late_at = Some(now);
        }
        self.ticked = Some(now);
        self.shift = Duration::from_millis(self.now_ms % TICK_MS).min(TICK_SHIFT_MAX);
        let period = self.now_ms / HEARTBEAT_PERIOD_MS;
        let is_new_period = std::mem::replace(&mut self.heartbeat_period, period) != period;
        let heartbeat_due = is_new_period || self.heartbeat_at.is_none_or(|at| at <= now);
        if heartbeat_due {
            self.heartbeat_at = Some(now + HEARTBEAT_INTERVAL);
        }
        Some(Tick { is_late, heartbeat_due })
    }

    pub(crate) fn end_tick(&mut self) {
        self.ticks = self.ticks.wrapping_add(1);
    }

    /// True in one of every `period` ticks. Different values of `phase` spread such work over the ticks.
    pub(crate) fn every(&self, period: u32, phase: u16) -> bool {
        self.ticks.wrapping_add(u32::from(phase)).is_multiple_of(period)
    }

    /// Begins a sweep if one is due, on a node with that many shards.
    pub(crate) fn begin_sweep(&mut self, shards: u8, now: Instant) -> Option<Sweep> {
        if self.sweep_at.is_some_and(|at| at > now) {
            return None;
        }
        // Align the next sweep to a whole wall-clock second, so that it shares a wake-up with the node's other timers.
        let shift = Duration::from_millis(self.now_ms % 1_000);
        self.sweep_at = Some(now + SWEEP.saturating_sub(shift));
        self.sweep_turn = (self.sweep_turn + 1) % AUDIT_TURNS;
        Some(Sweep { turn: self.sweep_turn, shards: u16::from(shards.max(1)) })
    }

    /// Takes the slots whose retry is due.
    pub(crate) fn take_retries(&mut self, now: Instant) -> BTreeSet<u16> {
        let mut due = BTreeSet::new();
        while self.retries.first().is_some_and(|(at, _)| *at <= now) {
            due.extend(self.retries.pop_first().map(|(_, slot)| slot));
        }
        due
    }

    pub(crate) fn add_retry(&mut self, slot: u16, at: Instant) {
        self.retries.insert((at, slot));
    }

    /// Schedules a sweep unless one is already scheduled.
    pub(crate) fn sweep_soon(&mut self, now: Instant) {
        self.sweep_at.get_or_insert(now + RETRY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds from the start to each heartbeat. `wall_ms` converts those to wall time.
    fn heartbeats(wall_ms: impl Fn(u64) -> u64) -> Vec<u64> {
        let (mut timers, start) = (Timers::default(), crate::clock::now());
        timers.start_ticking(start);
        let tick = |_| {
            let now = timers.poll_timeout(|| true).unwrap();
            let elapsed = u64::try_from((now - start).as_millis()).unwrap();
            timers.set_time(now, wall_ms(elapsed));
            timers.begin_tick(now).unwrap().heartbeat_due.then_some(elapsed)
        };
        (0..20).filter_map(tick).collect()
    }

    #[test]
    fn nodes_that_start_at_different_times_send_their_heartbeats_together() {
        for started in [0, 37, 199, 250] {
            let last = started + heartbeats(|elapsed| started + elapsed).pop().unwrap();
            assert!([0, 300].contains(&(last % 500)), "{last}");
        }
    }

    #[test]
    fn a_wrong_clock_delays_no_heartbeat() {
        for times in [heartbeats(|_| 42), heartbeats(|elapsed| 9_000 - elapsed)] {
            assert!(times.len() >= 7 && times.windows(2).all(|pair| pair[1] - pair[0] <= 300), "{times:?}");
        }
    }
}
