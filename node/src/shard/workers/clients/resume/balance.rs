//! When the workers' loads are compared, and the trials that precede a move for balance.
//!
//! Invariant: a worker that takes no connection is tried less and less often, and finally no more.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    formats::{conn_key::ConnKey, maps::OwnMap},
    worker::{
        ConnId,
        link::{Link, LinkId},
    },
};

/// The load is evened out when no worker has come or gone for this long.
const DELAY: Duration = Duration::from_secs(5);
/// The pause after a round of trials from which no connection has moved. It doubles with each such round.
const PAUSE: Duration = Duration::from_secs(1);
const FAILED_ROUNDS_MAX: u32 = 8;

/// A new worker's middleware runs on a copy of a connection.
pub(crate) struct Trial {
    pub(crate) key: ConnKey,
    pub(crate) from: LinkId,
    pub(crate) to: Arc<Link>,
    /// The sockets that the worker has not decided on; `None` before it has accepted the handshake.
    pub(crate) undecided: Option<usize>,
    pub(crate) deadline: Instant,
}

/// One shard's progress in evening out the load.
#[derive(Default)]
pub(crate) struct Balance {
    due: Option<Instant>,
    trials: OwnMap<ConnId, Trial>,
    /// For each worker, the rounds since a connection last moved to it, and when the next one may begin.
    rounds: BTreeMap<LinkId, (u32, Instant)>,
}

impl Balance {
    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_none() && self.trials.is_empty()
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.trials.is_empty() && self.due.is_some_and(|at| at <= now)
    }

    pub(crate) fn note_workers_changed(&mut self, is_linked: impl Fn(LinkId) -> bool, now: Instant) {
        self.due = Some(now + DELAY);
        self.rounds.retain(|link, _| is_linked(*link));
    }

    /// Pauses because a worker has kept a connection, whose input was held in vain.
    pub(crate) fn pause(&mut self, now: Instant) {
        self.due = self.due.max(Some(now + PAUSE));
    }

    /// Ends the comparisons, unless a worker is to be tried again later.
    pub(crate) fn finish(&mut self, now: Instant) {
        self.due.take_if(|_| self.rounds.values().all(|(rounds, at)| *rounds >= FAILED_ROUNDS_MAX || *at <= now));
    }

    pub(crate) fn may_try(&self, link: LinkId, now: Instant) -> bool {
        self.rounds.get(&link).is_none_or(|(rounds, at)| *rounds < FAILED_ROUNDS_MAX && *at <= now)
    }

    pub(crate) fn begin_round(&mut self, link: LinkId, now: Instant) {
        let (rounds, at) = self.rounds.entry(link).or_insert((0, now));
        (*rounds, *at) = (*rounds + 1, now + PAUSE * (1 << *rounds));
    }

    pub(crate) fn note_moved_to(&mut self, link: LinkId) {
        self.rounds.remove(&link);
    }

    pub(crate) fn insert(&mut self, conn: ConnId, trial: Trial) {
        self.trials.insert(conn, trial);
    }

    pub(crate) fn trial_mut(&mut self, link: LinkId, conn: ConnId) -> Option<&mut Trial> {
        self.trials.get_mut(&conn).filter(|trial| trial.to.id() == link)
    }

    pub(crate) fn remove(&mut self, conn: ConnId) -> Option<Trial> {
        self.trials.remove(&conn)
    }

    /// The trials whose worker is late, stops or is gone.
    pub(crate) fn overdue(&self, now: Instant) -> Vec<ConnId> {
        let overdue = self.trials.iter().filter(|(_, trial)| trial.deadline <= now || !trial.to.is_open());
        overdue.map(|(conn, _)| *conn).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn a_worker_that_takes_no_connection_is_tried_ever_less_often_and_then_no_more() {
        let (mut balance, start, mut tried) = (Balance::default(), clock::now(), Vec::new());
        balance.note_workers_changed(|_| true, start);
        for (second, now) in (0..1_000).map(|second| (second, start + DELAY + Duration::from_secs(second))) {
            if balance.is_due(now) && balance.may_try(LinkId(1), now) {
                balance.begin_round(LinkId(1), now);
                tried.push(second);
            }
            balance.finish(now);
        }
        assert_eq!(tried, [0, 1, 3, 7, 15, 31, 63, 127]);
        assert!(balance.is_idle());
        balance.note_moved_to(LinkId(1));
        assert!(balance.may_try(LinkId(1), start));
    }
}
