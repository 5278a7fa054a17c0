//! The workers of one execution that have a control connection, and what the supervisor requests of them.
//!
//! Invariant: a request is state, so a worker that connects later gets it too.

use std::{collections::BTreeMap, sync::OnceLock, time::Duration};

use tokio::sync::watch;

use super::{adoption::ServerOptions, claims::Claims, group::Processes, reservation::Reservation, site::Site};
use crate::state::application::sharing::AdapterUse;

/// A worker with an open control connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) pid: Option<u32>,
    pub(super) options: ServerOptions,
    pub(super) adapter: Option<AdapterUse>,
    pub(super) is_plain: bool,
    /// Its reply to `settle`: whether it is ready for its signal.
    pub(super) settled: Option<bool>,
    pub(super) drained: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Drain {
    /// The time over which the clients leave.
    pub(super) window: Duration,
    /// How long HTTP responses are waited for.
    pub(super) responses: Duration,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Settle {
    /// A failed reload leaves the process running, so there can be several requests.
    number: u32,
    responses: Duration,
    needs_handler: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Requests {
    is_isolated: bool,
    is_leaving: bool,
    settle: Settle,
    drain: Option<Drain>,
}

impl Requests {
    /// The lines that bring a worker from `self` to `wanted`.
    pub(super) fn advance(&mut self, wanted: Requests) -> String {
        let sent = std::mem::replace(self, wanted);
        let Settle { responses, needs_handler, .. } = wanted.settle;
        let lines = [
            (wanted.is_isolated != sent.is_isolated, format!("isolate {}\n", u8::from(wanted.is_isolated))),
            (wanted.is_leaving != sent.is_leaving, format!("leaving {}\n", u8::from(wanted.is_leaving))),
            (wanted.settle != sent.settle, format!("settle {} {}\n", responses.as_millis(), u8::from(needs_handler))),
        ];
        let drain = wanted
            .drain
            .filter(|_| wanted.drain != sent.drain)
            .map(|Drain { window, responses }| format!("drain {} {}\n", window.as_millis(), responses.as_millis()));
        lines.into_iter().filter(|(is_new, _)| *is_new).map(|(_, line)| line).chain(drain).collect()
    }
}

/// The workers of one execution. A server such as Gunicorn has several.
#[derive(Default)]
pub(super) struct Members {
    by_id: watch::Sender<BTreeMap<String, Member>>,
    requests: watch::Sender<Requests>,
    claims: Claims,
    site: Site,
    reservation: Reservation,
    processes: OnceLock<Processes>,
}

impl Members {
    pub(super) fn all(&self) -> BTreeMap<String, Member> {
        self.by_id.borrow().clone()
    }

    pub(super) fn claims(&self) -> &Claims {
        &self.claims
    }

    pub(super) fn reservation(&self) -> &Reservation {
        &self.reservation
    }

    /// The execution's processes, once it has started.
    pub(super) fn processes(&self) -> Option<Processes> {
        self.processes.get().copied()
    }

    pub(super) fn set_processes(&self, processes: Processes) {
        self.processes.get_or_init(|| processes);
    }

    pub(super) fn site(&self) -> &Site {
        &self.site
    }

    pub(super) fn is_plain(&self) -> bool {
        let all = self.by_id.borrow();
        all.len() == 1 && all.values().all(|member| member.is_plain)
    }

    /// Changes a worker, which is added if it is new.
    pub(super) fn update(&self, id: &str, change: impl FnOnce(&mut Member)) {
        self.by_id.send_modify(|all| change(all.entry(id.to_owned()).or_default()));
    }

    pub(super) fn remove(&self, id: &str) {
        self.by_id.send_modify(|all| _ = all.remove(id));
    }

    /// Completes when `condition` holds for every worker that is left.
    pub(super) async fn until_all(&self, condition: impl Fn(&Member) -> bool) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.by_id.subscribe().wait_for(|members| members.values().all(&condition)).await;
    }

    pub(super) fn requests(&self) -> watch::Receiver<Requests> {
        self.requests.subscribe()
    }

    pub(super) fn isolate(&self, is_isolated: bool) {
        self.requests.send_modify(|requests| requests.is_isolated = is_isolated);
    }

    pub(super) fn expect_closures(&self, is_leaving: bool) {
        self.requests.send_modify(|requests| requests.is_leaving = is_leaving);
    }

    pub(super) fn settle(&self, responses: Duration, needs_handler: bool) {
        self.by_id.send_modify(|all| all.values_mut().for_each(|member| member.settled = None));
        self.requests.send_modify(|it| it.settle = Settle { number: it.settle.number + 1, responses, needs_handler });
    }

    pub(super) fn drain(&self, drain: Drain) {
        self.requests.send_modify(|requests| requests.drain = Some(drain));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_gets_each_request_once() {
        let members = Members::default();
        members.isolate(true);
        members.drain(Drain { window: Duration::from_secs(5), responses: Duration::from_secs(2) });
        let (wanted, mut sent) = (*members.requests().borrow(), Requests::default());
        assert_eq!([sent.advance(wanted), sent.advance(wanted)], ["isolate 1\ndrain 5000 2000\n", ""]);
    }
}
