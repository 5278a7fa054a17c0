//! The sans-I/O state of one ramp, a gradual change in the number of clients: when each peer connects, retries or
//! leaves, and when the ramp is complete.
//!
//! Peers are indexed with a worker's publishers first, then its members. At most [`HANDSHAKES_MAX`] handshakes run at a
//! time, even if that delays the ramp, because an overflowing listen queue would measure the kernel instead of the
//! server.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::messages::RampResult;
use crate::client::advice;
use crate::util::format::printable;

/// Maximum number of concurrent handshakes.
const HANDSHAKES_MAX: usize = 256;
/// Connection attempts per peer before it gives up.
pub(super) const ATTEMPTS_MAX: u32 = 5;
/// The delay after failed attempt `n` is `n` times this.
const RETRY_NS: u64 = 300_000_000;
/// Maximum number of distinct failure reasons; further ones are counted as `other`.
const REASONS_MAX: usize = 16;

/// An action that the ramp requires of the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RampAction {
    /// Start connecting this peer.
    Connect(usize),
    /// Close this peer.
    Leave(usize),
}

/// One worker's progress in connecting or closing peers to reach a new number of members.
#[derive(Debug, Default)]
pub(super) struct Ramp {
    from: usize,
    to: usize,
    start_ns: u64,
    over_ns: u64,
    /// The number of peers that have started to connect or have left.
    done: usize,
    handshakes: usize,
    /// The users whose arrival has paused. They do not count towards the limit, or a large group could never meet.
    paused: BTreeSet<usize>,
    retry_queue: BinaryHeap<Reverse<(u64, usize)>>,
    result: RampResult,
    abandoned: bool,
}

impl Ramp {
    /// A ramp from `from` to `to` peers that begins at `now_ns`.
    pub(super) fn new(from: usize, to: usize, over_ns: u64, now_ns: u64) -> Ramp {
        Ramp { from, to, start_ns: now_ns, over_ns, ..Ramp::default() }
    }

    /// When [`Ramp::poll_action`] next returns an action; `u64::MAX` if none is scheduled or the handshake limit
    /// is reached.
    pub(super) fn next_due(&self) -> u64 {
        if self.handshakes >= HANDSHAKES_MAX + self.paused.len() || self.abandoned {
            return u64::MAX;
        }
        let again = self.retry_queue.peek().map_or(u64::MAX, |Reverse((due, _))| *due);
        let total = self.total() as u64;
        let scheduled = match (self.done as u64) < total {
            true => self.start_ns.saturating_add((self.over_ns / total).saturating_mul(self.done as u64)),
            false => u64::MAX,
        };
        again.min(scheduled)
    }

    /// The next action, if one is due at `now_ns`.
    pub(super) fn poll_action(&mut self, now_ns: u64) -> Option<RampAction> {
        if self.next_due() > now_ns {
            return None;
        }
        if self.retry_queue.peek().is_some_and(|Reverse((due, _))| *due <= now_ns) {
            let Reverse((_, peer)) = self.retry_queue.pop()?;
            self.handshakes += 1;
            return Some(RampAction::Connect(peer));
        }
        self.done += 1;
        if self.to < self.from {
            return Some(RampAction::Leave(self.from - self.done));
        }
        self.handshakes += 1;
        Some(RampAction::Connect(self.from + self.done - 1))
    }

    /// Records that a peer connected to its namespace after `elapsed_ns`.
    pub(super) fn handle_connected(&mut self, elapsed_ns: u64) {
        self.result.connect.record_ns(elapsed_ns);
    }

    /// Records a join that was acked after `elapsed_ns` with `history` items.
    pub(super) fn handle_joined(&mut self, elapsed_ns: u64, history: u32) {
        self.result.join.record_ns(elapsed_ns);
        let (fewest, most) = self.result.history.unwrap_or((history, history));
        self.result.history = Some((fewest.min(history), most.max(history)));
    }

    /// Counts a resent join request.
    pub(super) fn handle_join_resent(&mut self) {
        self.result.joins_resent += 1;
    }

    /// Records that a peer completed its handshake.
    pub(super) fn handle_ready(&mut self) {
        self.handshakes = self.handshakes.saturating_sub(1);
    }

    /// Records that attempt number `attempts` (from 1) failed, and schedules a retry if any remain. If no client has
    /// succeeded and none is likely to, the ramp ends.
    pub(super) fn handle_failed(&mut self, peer: usize, attempts: u32, reason: &str, now_ns: u64) {
        self.handshakes = self.handshakes.saturating_sub(1);
        count_reason(&mut self.result.reasons, reason);
        if attempts < ATTEMPTS_MAX {
            self.result.retries += 1;
            self.retry_queue.push(Reverse((now_ns + RETRY_NS * u64::from(attempts), peer)));
        } else {
            self.result.failed += 1;
        }
        let is_unreachable = attempts >= ATTEMPTS_MAX && self.result.connect.count() == 0;
        self.abandoned |= self.awaits_first_join() && (is_unreachable || advice::is_permanent(reason));
    }

    /// Records that the arrival of a journey's user has paused, or is over.
    pub(super) fn set_paused(&mut self, peer: usize, is_paused: bool) {
        if is_paused {
            self.paused.insert(peer);
        } else {
            self.paused.remove(&peer);
        }
    }

    /// Records that the arrival of a journey's user has failed. The ramp ends if many fail before any succeeds.
    pub(super) fn handle_gave_up(&mut self, peer: usize, reason: &str) {
        self.set_paused(peer, false);
        self.handshakes = self.handshakes.saturating_sub(1);
        self.result.failed += 1;
        count_reason(&mut self.result.reasons, reason);
        self.abandoned |= self.awaits_first_join() && self.result.failed as usize >= HANDSHAKES_MAX;
    }

    /// Whether this is the first ramp and no join has been acknowledged yet.
    pub(super) fn awaits_first_join(&self) -> bool {
        self.from == 0 && self.result.history.is_none()
    }

    /// Ends the ramp early: every peer that is not ready yet fails for this reason.
    pub(super) fn abandon(&mut self, reason: &str) {
        let unfinished = self.total() - self.done + self.handshakes + self.retry_queue.len();
        self.result.failed += u32::try_from(unfinished).unwrap_or(u32::MAX);
        self.result.reasons.insert(reason.to_owned(), unfinished as u64);
        self.abandoned = true;
    }

    /// Whether every peer has become ready, left or given up.
    pub(super) fn is_done(&self) -> bool {
        self.abandoned || (self.done == self.total() && self.handshakes == 0 && self.retry_queue.is_empty())
    }

    /// Returns the results. `joined` is the worker's current number of joined members, and `cpu_ns` its processor time
    /// during the ramp.
    pub(super) fn finish(self, joined: u32, cpu_ns: u64, now_ns: u64) -> RampResult {
        RampResult { joined, elapsed_ns: now_ns.saturating_sub(self.start_ns), cpu_ns, ..self.result }
    }

    fn total(&self) -> usize {
        self.to.abs_diff(self.from)
    }
}

/// Counts a failure under its reason, or as `other` if there are too many reasons.
pub(super) fn count_reason(reasons: &mut BTreeMap<String, u64>, reason: &str) {
    let reason = printable(reason);
    let known = reasons.len() < REASONS_MAX || reasons.contains_key(&reason);
    *reasons.entry(if known { reason } else { "other".to_owned() }).or_default() += 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(ramp: &mut Ramp, now_ns: u64) -> Vec<RampAction> {
        std::iter::from_fn(|| ramp.poll_action(now_ns)).collect()
    }

    #[test]
    fn peers_connect_at_an_even_pace() {
        let mut ramp = Ramp::new(10, 14, 400, 1000);
        assert_eq!(steps(&mut ramp, 1000), [RampAction::Connect(10)]);
        assert_eq!(ramp.next_due(), 1100);
        assert_eq!(steps(&mut ramp, 1200), [RampAction::Connect(11), RampAction::Connect(12)]);
        assert_eq!(steps(&mut ramp, 9999), [RampAction::Connect(13)]);
        assert!(!ramp.is_done());
        (0..4).for_each(|_| ramp.handle_ready());
        assert!(ramp.is_done());
        assert_eq!(ramp.next_due(), u64::MAX);
    }

    #[test]
    fn peers_leave_from_the_last_one_down() {
        let mut ramp = Ramp::new(3, 1, 0, 0);
        assert_eq!(steps(&mut ramp, 0), [RampAction::Leave(2), RampAction::Leave(1)]);
        assert!(ramp.is_done());
    }

    #[test]
    fn the_ramp_pauses_at_the_handshake_limit() {
        let mut ramp = Ramp::new(0, 1000, 0, 0);
        assert_eq!(steps(&mut ramp, 0).len(), HANDSHAKES_MAX);
        assert_eq!(ramp.next_due(), u64::MAX);
        ramp.handle_ready();
        assert_eq!(steps(&mut ramp, 0).len(), 1);
    }

    #[test]
    fn a_permanent_failure_ends_the_ramp_only_before_the_first_join() {
        for has_joined in [false, true] {
            let mut ramp = Ramp::new(0, 1000, 1000, 0);
            steps(&mut ramp, 1);
            if has_joined {
                ramp.handle_joined(1, 0);
            }
            ramp.handle_failed(0, 1, "http: HTTP/1.1 404 Not Found", 1);
            assert_eq!((ramp.is_done(), steps(&mut ramp, 2).is_empty()), (!has_joined, !has_joined));
        }
    }

    #[test]
    fn a_peer_that_fails_tries_again_later_and_at_last_gives_up() {
        let mut ramp = Ramp::new(0, 1, 0, 0);
        let mut now_ns = 0;
        for attempt in 1..=ATTEMPTS_MAX {
            assert_eq!(steps(&mut ramp, now_ns), [RampAction::Connect(0)], "attempt {attempt}");
            ramp.handle_failed(0, attempt, "refused", now_ns);
            assert_eq!(steps(&mut ramp, now_ns), [], "not at once");
            now_ns += RETRY_NS * u64::from(ATTEMPTS_MAX);
        }
        assert!(ramp.is_done());
        let result = ramp.finish(0, 0, now_ns);
        assert_eq!((result.failed, result.retries), (1, u64::from(ATTEMPTS_MAX) - 1));
        assert_eq!(result.reasons["refused"], u64::from(ATTEMPTS_MAX));
    }
}
