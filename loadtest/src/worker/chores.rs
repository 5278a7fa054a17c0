//! A worker's timed work: ramps, churn, timeouts, slow reading, the final count of a phase and progress ticks.

use super::growth::{Growth, Step};
use super::peer::{Peer, Reason, State};
use super::publishing::Publishing;
use super::receiving::{Presence, Receiving, owed};
use super::turnover::Move;
use super::{Worker, link};
use crate::clock;
use crate::wire::{Notice, Tick};

/// Interval for checking timeouts, serving slow readers and detecting the end of a ramp or phase.
const CHORE_NS: u64 = 50_000_000;
/// Interval of progress reports.
const TICK_NS: u64 = 1_000_000_000;
/// A handshake that takes longer than this is retried.
const HANDSHAKE_NS: u64 = 10_000_000_000;
/// An unacked join is resent after this long.
const JOIN_AGAIN_NS: u64 = 2_000_000_000;
/// If no join at all is acked within this time, the server is assumed not to support the join event.
const FIRST_JOIN_NS: u64 = 5_000_000_000;
/// Idle time to wait for duplicates once all messages have arrived.
const QUIET_COMPLETE_NS: u64 = 150_000_000;
/// Idle time after which missing messages count as lost.
const QUIET_INCOMPLETE_NS: u64 = 2_000_000_000;
/// After this long, the final count no longer waits for duplicates.
const SETTLE_MAX_NS: u64 = 60_000_000_000;
/// Maximum number of random picks to find a joined member to replace; after that, the replacement is skipped.
const PICKS_MAX: usize = 16;

impl Worker {
    pub(super) fn next_due(&self) -> u64 {
        let growth = self.growth.as_ref().map_or(u64::MAX, Growth::next_due);
        let publishing = self.publishing.as_ref().map_or(u64::MAX, Publishing::next_due);
        let moves = self.turnover.next_due();
        growth.min(publishing).min(moves).min(self.next_tick_ns).min(self.next_chore_ns)
    }

    /// Runs all work that is due at `now_ns`.
    pub(super) fn run_due(&mut self, now_ns: u64) -> anyhow::Result<()> {
        self.publish_due();
        while let Some(step) = self.growth.as_mut().and_then(|growth| growth.poll_step(now_ns)) {
            match step {
                Step::Connect(index) => {
                    self.peers[index].wanted = true;
                    self.connect(index, Reason::Planned);
                }
                Step::Leave(index) => {
                    self.peers[index].wanted = false;
                    self.peers[index].close();
                }
            }
            self.publish_due();
        }
        while let Some(step) = self.turnover.poll_move(self.present, now_ns) {
            self.turn_over(step, now_ns);
            self.publish_due();
        }
        if now_ns >= self.next_chore_ns {
            self.next_chore_ns = now_ns + CHORE_NS;
            self.do_chores(now_ns)?;
        }
        if now_ns >= self.next_tick_ns {
            self.next_tick_ns = now_ns + TICK_NS;
            link::send(&Notice::Tick(Box::new(self.tick(now_ns))))?;
        }
        Ok(())
    }

    fn turn_over(&mut self, step: Move, now_ns: u64) {
        match step {
            Move::Replace => {
                let members = self.peers.len() - self.own_publishers;
                let picks = (0..PICKS_MAX).map(|_| self.own_publishers + self.turnover.pick(members));
                // Collect first, to end the mutable borrow of the random number generator.
                let picks: Vec<usize> = picks.collect();
                let there = |index: &usize| self.peers.get(*index).is_some_and(|peer| peer.state == State::Ready);
                if let Some(index) = picks.into_iter().find(there) {
                    self.turnover.handle_replaced();
                    self.peers[index].close();
                    self.connect(index, Reason::Replaces);
                }
            }
            Move::Strike => {
                for index in self.own_publishers..self.peers.len() {
                    if self.peers[index].state == State::Ready && self.turnover.is_struck() {
                        self.peers[index].lose(now_ns);
                        self.turnover.handle_lost(index, 0, now_ns);
                    }
                }
            }
            Move::Return(index) => {
                let reason = self.peers[index].reason;
                if self.peers[index].wanted && self.peers[index].state == State::Away {
                    self.connect(index, reason);
                }
            }
        }
    }

    fn connect(&mut self, index: usize, reason: Reason) {
        let peer = &mut self.peers[index];
        peer.reason = reason;
        if let Err(error) = peer.connect(&self.epoll) {
            self.handle_gone(index, &error.to_string(), clock::now_ns());
        }
    }

    fn do_chores(&mut self, now_ns: u64) -> anyhow::Result<()> {
        // Scanning ten thousand peers takes half a millisecond, so skip it when no handshake can be pending.
        if self.growth.is_some() || now_ns.saturating_sub(self.turnover.last_ns()) < 2 * HANDSHAKE_NS {
            self.hurry(now_ns);
        }
        self.read_slowly(CHORE_NS);
        if let Some(growth) = self.growth.take_if(|growth| growth.is_done()) {
            link::send(&Notice::Grown(Box::new(growth.finish(self.joined()))))?;
        }
        if let Some(publishing) = &mut self.publishing {
            publishing.handle_timeout(now_ns);
        }
        if let Some(publishing) = self.publishing.take_if(|publishing| publishing.is_finished(now_ns)) {
            let cpu_ns = clock::cpu_ns().saturating_sub(self.cpu_at_start_ns);
            let published = publishing.finish(cpu_ns, self.receiving.delivered(), now_ns);
            link::send(&Notice::Published(Box::new(published)))?;
        }
        self.settle_when_quiet(now_ns)
    }

    /// Retries handshakes and resends joins that have timed out.
    fn hurry(&mut self, now_ns: u64) {
        for index in 0..self.peers.len() {
            let peer = &mut self.peers[index];
            let waited = now_ns.saturating_sub(peer.since_ns);
            if peer.state == State::Joining
                && waited > FIRST_JOIN_NS
                && let Some(growth) = self.growth.as_mut().filter(|growth| growth.awaits_first_join())
            {
                return growth.abandon(&self.spec.dialect.unanswered_join());
            }
            match peer.state {
                State::Connecting | State::Joining if waited > HANDSHAKE_NS => {
                    self.handle_gone(index, "handshake took too long", now_ns);
                }
                State::Joining if waited > JOIN_AGAIN_NS * u64::from(peer.joins_resent + 1) => {
                    match peer.join_again(&self.epoll) {
                        Ok(true) => self.growth.iter_mut().for_each(Growth::handle_join_resent),
                        Ok(false) => {}
                        Err(error) => self.handle_gone(index, &error.to_string(), now_ns),
                    }
                }
                State::Away | State::Connecting | State::Joining | State::Ready => {}
            }
        }
    }

    fn settle_when_quiet(&mut self, now_ns: u64) -> anyhow::Result<()> {
        let Some(settling) = &self.settling else { return Ok(()) };
        let quiet = now_ns.saturating_sub(self.receiving.last_ns().max(settling.since_ns));
        if quiet < QUIET_COMPLETE_NS && now_ns.saturating_sub(settling.since_ns) < SETTLE_MAX_NS {
            return Ok(());
        }
        // A disconnected member may still recover its session, so it counts as away instead of as having lost messages.
        let there = |peer: &&Peer| peer.stayed && peer.state == State::Ready;
        let stayed = || self.peers.iter().filter(there).map(|peer| (peer.seat, &peer.tracker));
        let complete = stayed().all(|(seat, tracker)| owed(&self.spec, seat, tracker, &settling.accounts) == 0);
        if !complete && quiet < QUIET_INCOMPLETE_NS {
            return Ok(());
        }
        let away = self.peers.iter().skip(self.own_publishers).filter(|peer| peer.wanted && peer.state != State::Ready);
        let presence = Presence {
            present: self.present,
            away: u32::try_from(away.count()).unwrap_or(u32::MAX),
            slow: u32::try_from(self.slow.iter().filter(|index| self.peers[**index].wanted).count())
                .unwrap_or(u32::MAX),
            moves: self.turnover.take_moves(),
        };
        let receiving = std::mem::replace(&mut self.receiving, Receiving::new(None, false));
        let settled = receiving.settle(&self.spec, stayed(), &settling.accounts, presence);
        self.settling = None;
        link::send(&Notice::Settled(Box::new(settled)))?;
        Ok(())
    }

    fn tick(&mut self, now_ns: u64) -> Tick {
        Tick {
            at_ns: now_ns,
            joined: self.joined(),
            published: self.publishing.as_ref().map_or(0, Publishing::published),
            delivered: self.receiving.delivered(),
            disconnects: self.disconnects,
            duplicated: self.receiving.duplicated(),
            reordered: self.receiving.reordered(),
            deliver: self.receiving.take_recent(),
        }
    }
}
