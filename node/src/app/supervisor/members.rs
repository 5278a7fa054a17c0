//! The workers of one execution that have a control connection, and what the supervisor requests of them.
//!
//! Invariant: a request is state, so a worker that connects later gets it too.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rustix::process::Signal;
use tokio::sync::watch;

use super::{adoption::ServerOptions, claims::Claims, group::Processes, reservation::Reservation, site::Site};
use crate::state::application::{lingering::Load, sharing::AdapterUse};

/// The limit on the distinct warnings of the kind "the application would give wrong results" that are reported for one
/// run of its command.
const OBJECTIONS_MAX: usize = 16;

/// A worker with an open control connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) pid: Option<u32>,
    pub(super) options: ServerOptions,
    pub(super) adapter: Option<AdapterUse>,
    pub(super) kind: Kind,
    pub(super) handlers: Handlers,
    /// Whether the application has loaded a Socket.IO adapter's package, and so may still set that adapter.
    pub(super) expects_adapter: bool,
    /// The worker's reply to the control request `settle`: whether it is ready for its stop signal.
    pub(super) settled: Option<bool>,
    pub(super) drained: bool,
    /// The numbers of clients and `workers.route_by` keys that the worker last reported. A worker reports them while it
    /// serves its remaining clients before a stop.
    pub(super) load: Option<Load>,
}

impl Member {
    pub(super) fn lacks_adapter(&self) -> bool {
        self.adapter.as_ref().is_some_and(|adapter| adapter.name.is_none())
    }
}

/// The stop signals that the application handles itself.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Handlers {
    terminate: bool,
    interrupt: bool,
}

impl Handlers {
    /// From the flags of the control line `handles`.
    pub(super) fn from_flags([terminate, interrupt]: [u64; 2]) -> Handlers {
        Handlers { terminate: terminate == 1, interrupt: interrupt == 1 }
    }

    pub(super) fn has(self, signal: Signal) -> bool {
        if signal == Signal::INT { self.interrupt } else { self.terminate }
    }
}

/// How closely a worker resembles a standalone Socket.IO server. `Shared` is the default: its broadcasts reach the
/// clients of all workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Shared,
    /// The worker can limit its broadcasts to its own clients.
    Isolable,
    /// Like `Isolable`, and a single process needs no handler to get its stop signal while its clients are still
    /// connected, as a stock server does.
    Plain,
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

/// Whether the workers keep serving their existing clients before they stop, and why.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Linger {
    #[default]
    No,
    /// A replacement process is starting. The old workers already keep their `workers.route_by` keys, so that a key
    /// does not pass to the new process when a client reconnects.
    Soon,
    /// A replacement process has taken over the new clients and the HTTP requests.
    Replaced,
    /// The instance is about to stop. The workers also serve the new clients that a balancer still sends to it.
    Stopping,
}

impl Linger {
    /// The arguments (0 or 1) of two control requests in this state: `keep` (hold on to the `workers.route_by` keys)
    /// and `linger` (keep serving the connected clients).
    fn flags(self) -> [u8; 2] {
        match self {
            Linger::No => [0, 0],
            Linger::Soon => [1, 0],
            Linger::Replaced | Linger::Stopping => [1, 1],
        }
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Requests {
    /// Whether old and new processes run side by side, and must not reach each other's clients.
    is_isolated: bool,
    /// Whether this run of the command has several workers whose broadcasts must each reach only their own clients.
    is_divided: bool,
    /// Whether an old process from before a reload still serves its own clients separately. The broadcasts of every
    /// process must then reach only its own clients.
    is_beside_lingering: bool,
    is_leaving: bool,
    linger: Linger,
    settle: Settle,
    drain: Option<Drain>,
}

impl Requests {
    /// Returns the control lines that change a worker's state from `self` to `wanted`, and stores `wanted`.
    pub(super) fn advance(&mut self, wanted: Requests) -> String {
        let sent = std::mem::replace(self, wanted);
        let Settle { responses, needs_handler, .. } = wanted.settle;
        let [was_isolated, is_isolated] =
            [sent, wanted].map(|it| it.is_isolated || it.is_divided || it.is_beside_lingering);
        let [[kept, lingered], [keeps, lingers]] = [sent, wanted].map(|it| it.linger.flags());
        let lines = [
            (is_isolated != was_isolated, format!("isolate {}\n", u8::from(is_isolated))),
            (keeps != kept, format!("keep {keeps}\n")),
            (lingers != lingered, format!("linger {lingers}\n")),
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
    is_on_trial: AtomicBool,
    /// The reasons already reported for why this run of the application would give wrong results.
    objections: Mutex<Vec<String>>,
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

    /// The process group of this run of the application's command, once it has started.
    pub(super) fn processes(&self) -> Option<Processes> {
        self.processes.get().copied()
    }

    pub(super) fn set_processes(&self, processes: Processes) {
        self.processes.get_or_init(|| processes);
    }

    pub(super) fn site(&self) -> &Site {
        &self.site
    }

    /// The `Kind` of the only worker of this run of the command. `Kind::Shared` if it has no worker, or several.
    pub(super) fn kind(&self) -> Kind {
        let all = self.by_id.borrow();
        all.values().next().filter(|_| all.len() == 1).map(|member| member.kind).unwrap_or_default()
    }

    pub(super) fn is_plain(&self) -> bool {
        self.kind() == Kind::Plain
    }

    /// Whether the supervisor may still reject this run of the application's command, because stopping it would
    /// interrupt no service.
    pub(super) fn is_on_trial(&self) -> bool {
        self.is_on_trial.load(Relaxed)
    }

    pub(super) fn set_on_trial(&self, is_on_trial: bool) {
        self.is_on_trial.store(is_on_trial, Relaxed);
    }

    /// Records a reason why the application would give wrong results. Returns whether to report it: true if it is new
    /// and fewer than `OBJECTIONS_MAX` are recorded.
    pub(super) fn note_objection(&self, reason: &str) -> bool {
        let mut all = self.objections.lock();
        let is_new = all.len() < OBJECTIONS_MAX && all.iter().all(|known| known != reason);
        all.extend(is_new.then(|| reason.to_owned()));
        is_new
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
        self.until(|members| members.values().all(&condition)).await;
    }

    /// Completes when `condition` holds for the workers.
    pub(super) async fn until(&self, condition: impl FnMut(&BTreeMap<String, Member>) -> bool) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.by_id.subscribe().wait_for(condition).await;
    }

    pub(super) fn requests(&self) -> watch::Receiver<Requests> {
        self.requests.subscribe()
    }

    pub(super) fn isolate(&self, is_isolated: bool) {
        self.requests.send_modify(|requests| requests.is_isolated = is_isolated);
    }

    pub(super) fn linger(&self, linger: Linger) {
        self.requests.send_if_modified(|requests| std::mem::replace(&mut requests.linger, linger) != linger);
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.requests.borrow().linger == Linger::Replaced
    }

    /// Limits the broadcasts of all `executions` (runs of the application's command) to their own clients, or lifts
    /// that limit. It applies while an old, replaced run that has the same limit still serves clients.
    pub(super) fn review_isolation(executions: &[Arc<Members>]) {
        let is_needed = executions.iter().any(|members| members.is_replaced() && members.requests.borrow().is_isolated);
        for members in executions {
            members.requests.send_modify(|requests| requests.is_beside_lingering = is_needed);
        }
    }

    /// If this run of the command has several workers, makes each limit its broadcasts to its own clients.
    pub(super) fn divide(&self) {
        let is_divided = self.by_id.borrow().len() > 1;
        self.requests.send_modify(|requests| requests.is_divided = is_divided);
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
