//! The state that all clients of a round share: the endpoints, the recorder and the phase.
//!
//! Invariants: it is used on one thread; every unfinished operation is counted, so `pending() == 0` means that every
//! message has a final reply and every member is in its rooms.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::record::{Event, Recorder};
use crate::tls::Trust;

/// The phase of a round, which determines what clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Clients publish.
    Burst,
    /// Clients publish nothing new and complete their pending operations.
    Settle,
    /// Clients stop.
    Over,
}

/// How long clients wait before they reconnect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Backoff {
    /// A short fixed delay, so that clients observe as much of the fault as possible.
    #[default]
    Quick,
    /// The official client's default: 0.5 to 1.5 s, with exponential backoff.
    Official,
}

impl Backoff {
    /// The delay after `failed` consecutive failed attempts. `quick` is the delay of [`Backoff::Quick`].
    pub(crate) fn reconnect_delay(self, quick: Duration, failed: u32, rng: &mut Rng) -> Duration {
        match self {
            Backoff::Quick => quick,
            Backoff::Official => {
                let base = (1_000 << failed.min(3)).min(5_000);
                Duration::from_millis(rng.u64(base / 2..base * 3 / 2).min(5_000))
            }
        }
    }
}

/// An endpoint to which clients connect: a node or a load balancer.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// The endpoint's name in the record.
    pub(crate) name: String,
    /// The address of the client port.
    pub(crate) address: SocketAddr,
    /// The certificate that clients trust; `None` if the endpoint does not use TLS.
    pub(crate) trust: Option<Trust>,
}

impl Endpoint {
    /// The URL for official clients.
    pub(crate) fn url(&self) -> String {
        let scheme = if self.trust.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

/// The state shared by the clients of one round.
pub(crate) struct RoundState {
    pub(crate) recorder: Rc<Recorder>,
    pub(crate) tasks: TaskTracker,
    /// The prefix of every message id in this round.
    pub(crate) prefix: String,
    /// The reconnect policy of the clients.
    pub(crate) backoff: Backoff,
    /// Cancelled when the subscribers marked with `leaves_early` must leave.
    pub(crate) leave_signal: CancellationToken,
    /// Counts the clients that are still joining: each holds a clone until it has joined all of its rooms.
    joining: Rc<()>,
    endpoints: RefCell<Vec<Endpoint>>,
    phase: watch::Sender<Phase>,
    pending: RefCell<Vec<Rc<Cell<usize>>>>,
}

impl RoundState {
    /// Creates the state of a round in phase [`Phase::Burst`].
    pub(crate) fn new(
        recorder: Rc<Recorder>,
        prefix: String,
        endpoints: Vec<Endpoint>,
        backoff: Backoff,
    ) -> Rc<RoundState> {
        let (phase, _) = watch::channel(Phase::Burst);
        let (endpoints, pending) = (RefCell::new(endpoints), RefCell::default());
        let (leave_signal, joining) = (CancellationToken::new(), Rc::default());
        Rc::new(RoundState {
            recorder,
            tasks: TaskTracker::new(),
            prefix,
            backoff,
            leave_signal,
            joining,
            endpoints,
            phase,
            pending,
        })
    }

    /// Returns a guard that a client holds until it has joined all of its rooms.
    pub(crate) fn joining_guard(&self) -> Rc<()> {
        self.joining.clone()
    }

    /// The number of clients that have not yet joined all of their rooms.
    pub(crate) fn joining(&self) -> usize {
        Rc::strong_count(&self.joining) - 1
    }

    /// The endpoint for a client's connection attempt. Attempts cycle through the endpoints, starting at `home`.
    pub(crate) fn endpoint(&self, home: usize, attempt: usize) -> Option<Endpoint> {
        let endpoints = self.endpoints.borrow();
        endpoints.get((home + attempt) % endpoints.len().max(1)).cloned()
    }

    /// All endpoints as `(name, URL)`, starting at `home`.
    pub(crate) fn endpoints_from(&self, home: usize) -> Vec<(String, String)> {
        let endpoints = self.endpoints.borrow();
        let named = |endpoint: &Endpoint| (endpoint.name.clone(), endpoint.url());
        endpoints.iter().cycle().skip(home % endpoints.len().max(1)).take(endpoints.len()).map(named).collect()
    }

    /// Replaces the endpoints after nodes were added or removed.
    pub(crate) fn set_endpoints(&self, endpoints: Vec<Endpoint>) {
        *self.endpoints.borrow_mut() = endpoints;
    }

    pub(crate) fn phase(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    pub(crate) fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    /// Registers a counter for one client's pending operations.
    pub(crate) fn counter(&self) -> Rc<Cell<usize>> {
        let counter = Rc::new(Cell::new(0));
        self.pending.borrow_mut().push(counter.clone());
        counter
    }

    /// The number of pending operations of all clients.
    pub(crate) fn pending(&self) -> usize {
        self.pending.borrow().iter().map(|counter| counter.get()).sum()
    }

    /// Records an action of the test, such as a kill.
    pub(crate) fn mark(&self, what: &str) {
        self.recorder.add("test", Event::Mark { what: what.to_owned() });
    }
}
