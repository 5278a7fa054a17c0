//! The end of a measurement: the worker waits for the deliveries that the server owes, and then reports its counts.

use super::losses::Losses;
use super::messages::{Alert, PublisherTotals, WorkerEvent};
use super::peer::State;
use super::users::Users;
use super::{Worker, link};

/// Idle time to wait for duplicates once all messages have arrived. It is also the interval between two counts.
const QUIET_NS: u64 = 150_000_000;
/// After this long without a delivery, a halted measurement ends, and another one warns that it still waits.
const BRIEF_WAIT_NS: u64 = 2_000_000_000;

/// The state of the wait.
pub(super) struct Settling {
    /// The publishers' totals for each room.
    rooms: Vec<Vec<PublisherTotals>>,
    /// The worker's count of deliveries, and when it last rose.
    delivered: u64,
    progress_ns: u64,
    counted_ns: u64,
}

impl Worker {
    pub(super) fn start_settling(&mut self, accounts: Vec<PublisherTotals>, now_ns: u64) {
        self.churn.halt();
        let mut rooms = vec![Vec::new(); self.spec.rooms.max(1) as usize];
        for account in accounts {
            rooms[self.spec.room_of_publisher(account.publisher) as usize].push(account);
        }
        self.settling = Some(Settling { rooms, delivered: 0, progress_ns: now_ns, counted_ns: now_ns });
    }

    /// Reports the measurement once nothing is owed, or nothing has arrived for the limit of the wait.
    pub(super) fn settle_when_quiet(&mut self, now_ns: u64) -> std::io::Result<()> {
        let Some(settling) = &mut self.settling else { return Ok(()) };
        let delivered = self.receiving.counts().delivered;
        if std::mem::replace(&mut settling.delivered, delivered) != delivered {
            settling.progress_ns = now_ns;
        }
        let limit_ns = if self.is_halted { self.spec.settle_ns.min(BRIEF_WAIT_NS) } else { self.spec.settle_ns };
        let waited_ns = now_ns.saturating_sub(settling.progress_ns);
        let is_over = waited_ns >= limit_ns.max(QUIET_NS);
        if !is_over && now_ns < self.receiving.last_ns().max(settling.counted_ns) + QUIET_NS {
            return Ok(());
        }
        settling.counted_ns = now_ns;
        let losses = self.count_losses();
        if is_over || losses.awaited() == 0 {
            return self.report_settled(losses, now_ns - waited_ns.saturating_sub(QUIET_NS));
        }
        if waited_ns >= BRIEF_WAIT_NS {
            let limit = humantime::format_duration(std::time::Duration::from_nanos(limit_ns));
            let text = format!("deliveries are missing; loadtest waits up to {limit} for them, which --settle changes");
            self.alerts.raise(Alert::Warning(text));
        }
        Ok(())
    }

    fn count_losses(&self) -> Losses {
        let mut losses = Losses::new(self.start_ns, self.receiving.slowest_ns());
        let members = self.peers.iter().enumerate().skip(self.own_publishers);
        for (index, peer) in members.filter(|(_, peer)| peer.wanted && !peer.placement.slow) {
            if let Some(users) = &self.users {
                users.count_losses(index, &peer.tracker, &mut losses);
                continue;
            }
            for account in self.settling.iter().flat_map(|settling| &settling.rooms[peer.placement.room as usize]) {
                losses.add(&peer.tracker, self.spec.rank_in_room(account.publisher), account);
            }
        }
        losses
    }

    fn report_settled(&mut self, losses: Losses, end_ns: u64) -> std::io::Result<()> {
        let stayed = self.peers.iter().filter(|peer| peer.stayed && peer.state == State::Ready);
        let away = self.peers.iter().skip(self.own_publishers).filter(|peer| peer.wanted && peer.state != State::Ready);
        let slow = self.slow.iter().filter(|index| self.peers[**index].wanted);
        let stayed = stayed.map(|peer| (peer.placement, &peer.tracker));
        let mut settled = std::mem::take(&mut self.receiving).settle(stayed, losses);
        settled.end_ns = end_ns;
        settled.journey = self.users.as_mut().map(Users::take_result).unwrap_or_default();
        settled.present = self.present;
        settled.away = u32::try_from(away.count()).unwrap_or(u32::MAX);
        settled.slow.members = u32::try_from(slow.count()).unwrap_or(u32::MAX);
        settled.moves = self.churn.take_stats();
        self.settling = None;
        link::send(&WorkerEvent::Settled(Box::new(settled)))
    }
}
