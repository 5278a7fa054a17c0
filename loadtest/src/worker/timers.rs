//! A worker's timed work: connecting and replacing members, timeouts, slow reading and progress reports.

use super::alerts::{SILENCE_MAX_NS, SILENCE_WARNING_NS};
use super::churn::ChurnAction;
use super::messages::{Alert, PublisherTotals, Tick, WorkerEvent};
use super::peer::{Reason, State};
use super::publishing::Publishing;
use super::ramp::{Ramp, RampAction};
use super::users::Users;
use super::{Worker, link};
use crate::util::clock;

/// Interval for checking timeouts, serving slow readers, and detecting that members have finished joining or that
/// publishing has ended.
const HOUSEKEEPING_NS: u64 = 50_000_000;
/// Interval of progress reports.
const TICK_NS: u64 = 1_000_000_000;
/// A handshake that takes longer than this is retried.
const HANDSHAKE_NS: u64 = 10_000_000_000;
/// An unacked join is resent after this long.
const JOIN_RESEND_NS: u64 = 2_000_000_000;
/// Maximum number of random picks to find a joined member to replace; after that, the replacement is skipped.
const PICKS_MAX: usize = 16;
/// The most reconnects and replacements between two polls of the sockets. When a server fails, thousands are due at
/// once, and their handshakes would time out before any of them was served.
const CHURN_ACTIONS_MAX: usize = 32;

impl Worker {
    pub(super) fn next_due(&self) -> u64 {
        let ramp = self.ramp.as_ref().map_or(u64::MAX, Ramp::next_due);
        let publishing = self.publishing.as_ref().map_or(u64::MAX, Publishing::next_due);
        let moves = self.churn.next_due();
        let users = self.users.as_ref().map_or(u64::MAX, Users::next_due);
        ramp.min(publishing).min(moves).min(users).min(self.next_tick_ns).min(self.next_housekeeping_ns)
    }

    /// Runs the work that is due at `now_ns`.
    pub(super) fn run_due(&mut self, now_ns: u64) -> anyhow::Result<()> {
        self.publish_due();
        while let Some(step) = self.ramp.as_mut().and_then(|ramp| ramp.poll_action(now_ns)) {
            match step {
                RampAction::Connect(index) if index < self.own_publishers && self.spec.publishers_join => {
                    self.join_publisher(index);
                }
                RampAction::Connect(index) => {
                    self.peers[index].wanted = true;
                    self.connect(index, Reason::Planned);
                }
                RampAction::Leave(index) => {
                    self.peers[index].wanted = false;
                    self.users.iter_mut().for_each(|users| users.leave(index));
                    self.peers[index].close();
                }
            }
            self.publish_due();
        }
        for _ in 0..CHURN_ACTIONS_MAX {
            let Some(step) = self.churn.poll_action(self.present, now_ns) else { break };
            self.apply_churn(step, now_ns);
            self.publish_due();
        }
        if now_ns >= self.next_housekeeping_ns {
            self.next_housekeeping_ns = now_ns + HOUSEKEEPING_NS;
            self.housekeeping(now_ns)?;
        }
        if self.ramp.as_ref().is_some_and(Ramp::is_done) {
            self.finish_ramp(now_ns)?;
        }
        if now_ns >= self.next_tick_ns {
            self.next_tick_ns = now_ns + TICK_NS;
            link::send(&WorkerEvent::Tick(Box::new(self.tick(now_ns))))?;
        }
        Ok(())
    }

    fn apply_churn(&mut self, step: ChurnAction, now_ns: u64) {
        match step {
            ChurnAction::Replace => {
                let members = self.peers.len() - self.own_publishers;
                let picks = (0..PICKS_MAX).map(|_| self.own_publishers + self.churn.pick(members));
                // Collect first, to end the mutable borrow of the random number generator.
                let picks: Vec<usize> = picks.collect();
                let is_ready = |index: &usize| self.peers.get(*index).is_some_and(|peer| peer.state == State::Ready);
                if let Some(index) = picks.into_iter().find(is_ready) {
                    self.churn.handle_replaced();
                    self.users.iter_mut().for_each(|users| users.handle_dropped(index, now_ns));
                    self.peers[index].close();
                    self.connect(index, Reason::Replacement);
                }
            }
            ChurnAction::Storm => {
                for index in self.own_publishers..self.peers.len() {
                    if self.peers[index].state == State::Ready && self.churn.storm_hits() {
                        self.peers[index].handle_lost(now_ns);
                        self.users.iter_mut().for_each(|users| users.handle_dropped(index, now_ns));
                        self.churn.handle_lost(index, 0, now_ns);
                    }
                }
            }
            ChurnAction::Reconnect(index) => {
                let reason = self.peers[index].reason;
                if let Some(users) = &mut self.users {
                    users.reconnect(index, now_ns);
                } else if self.peers[index].wanted && self.peers[index].state == State::Disconnected {
                    self.connect(index, reason);
                }
            }
        }
    }

    /// Makes a publisher join its room, on its present connection if it has one.
    fn join_publisher(&mut self, index: usize) {
        let script = self.publisher_script(self.peers[index].placement.room);
        let peer = &mut self.peers[index];
        peer.wanted = true;
        if peer.join(&self.epoll, &script).is_err() || peer.state == State::Disconnected {
            self.connect(index, Reason::Planned);
        }
    }

    fn connect(&mut self, index: usize, reason: Reason) {
        let peer = &mut self.peers[index];
        peer.reason = reason;
        if let Some(users) = &mut self.users {
            users.start(index, clock::now_ns());
        } else if let Err(error) = peer.connect(&self.epoll) {
            self.handle_closed(index, &error.to_string(), clock::now_ns());
        }
    }

    fn housekeeping(&mut self, now_ns: u64) -> anyhow::Result<()> {
        // Scanning ten thousand peers takes half a millisecond, so skip it when no handshake can be pending.
        let may_be_pending = self.ramp.is_some() || now_ns.saturating_sub(self.churn.last_ns()) < 2 * HANDSHAKE_NS;
        // The steps of a journey have their own timeouts.
        if may_be_pending && self.users.is_none() {
            self.check_handshakes(now_ns);
        }
        self.read_slowly(HOUSEKEEPING_NS);
        if let Some(publishing) = &mut self.publishing {
            publishing.handle_timeout(now_ns);
            if self.users.as_ref().is_some_and(Users::is_try_over) {
                publishing.halt(now_ns);
            }
            if self.alerts.watches_first_publish() && publishing.published() > 0 {
                let unanswered = publishing.is_unanswered(self.receiving.counts().delivered);
                let refused = publishing.has_refusals() || self.disconnects > 0;
                self.alerts.watch_first_publish(unanswered, refused, &self.spec.dialect, now_ns);
            }
        }
        for alert in self.alerts.take() {
            link::send(&WorkerEvent::Alert(alert))?;
        }
        let is_over = |it: &mut Publishing| it.is_finished(now_ns) && self.users.as_mut().is_none_or(Users::end_hold);
        if let Some(publishing) = self.publishing.take_if(is_over) {
            let cpu_ns = clock::cpu_ns().saturating_sub(self.cpu_at_start_ns);
            let mut published = publishing.finish(cpu_ns, self.receiving.counts().delivered, now_ns);
            if let Some(users) = &mut self.users {
                // The coordinator needs only the sum of the probes that stay within a group.
                let sent = u32::try_from(users.sent()).unwrap_or(u32::MAX);
                published.accounts = vec![PublisherTotals { sent, ..PublisherTotals::default() }];
                published.probes_for_all = users.probes_for_all();
                published.slip = users.take_slip();
            }
            link::send(&WorkerEvent::Published(Box::new(published)))?;
        }
        Ok(self.settle_when_quiet(now_ns)?)
    }

    /// Retries handshakes and resends joins that have timed out.
    fn check_handshakes(&mut self, now_ns: u64) {
        for index in 0..self.peers.len() {
            let peer = &mut self.peers[index];
            let waited = now_ns.saturating_sub(peer.since_ns);
            if peer.state == State::Joining
                && waited > SILENCE_WARNING_NS
                && let Some(ramp) = self.ramp.as_mut().filter(|ramp| ramp.awaits_first_join())
            {
                let error = self.spec.dialect.unacked_join_error();
                if waited > SILENCE_MAX_NS {
                    return ramp.abandon(&error);
                }
                self.alerts.raise(Alert::Warning(error));
            }
            match peer.state {
                State::Connecting | State::Joining if waited > HANDSHAKE_NS => {
                    self.handle_closed(index, "handshake took too long", now_ns);
                }
                State::Joining if waited > JOIN_RESEND_NS * u64::from(peer.joins_resent + 1) => {
                    match peer.resend_join(&self.epoll) {
                        Ok(true) => self.ramp.iter_mut().for_each(Ramp::handle_join_resent),
                        Ok(false) => {}
                        Err(error) => self.handle_closed(index, &error.to_string(), now_ns),
                    }
                }
                State::Disconnected | State::Connecting | State::Joining | State::Ready => {}
            }
        }
    }

    fn tick(&mut self, now_ns: u64) -> Tick {
        Tick {
            at_ns: now_ns,
            joined: self.joined(),
            published: self.publishing.as_ref().map_or(0, Publishing::published)
                + self.users.as_ref().map_or(0, Users::sent),
            delivered: self.receiving.counts().delivered,
            disconnects: self.disconnects,
            duplicated: self.receiving.counts().duplicated,
            reordered: self.receiving.counts().reordered,
            deliver: self.receiving.take_recent(),
        }
    }
}
