//! The state that all clients of a round share: the endpoints, the recorder and the phase.
//!
//! Invariants: it is used on one thread; every unfinished operation is counted, so `pending() == 0` means that every
//! message has a final reply and every member is in its rooms.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::dice::Dice;
use crate::record::{Recorder, What};
use crate::trust::Trust;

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
pub enum Manner {
    /// A short fixed delay, so that clients observe as much of the fault as possible.
    #[default]
    Quick,
    /// The official client's default: 0.5 to 1.5 s, with exponential backoff.
    Official,
}

impl Manner {
    /// The delay after `failed` consecutive failed attempts. `quick` is the delay of [`Manner::Quick`].
    pub(crate) fn pause(self, quick: Duration, failed: u32, dice: &mut Dice) -> Duration {
        match self {
            Manner::Quick => quick,
            Manner::Official => {
                let whole = (1_000 << failed.min(3)).min(5_000);
                Duration::from_millis(dice.between(whole / 2, whole * 3 / 2).min(5_000))
            }
        }
    }
}

/// An endpoint to which clients connect: a node or a load balancer.
#[derive(Clone, Debug)]
pub struct Door {
    /// The endpoint's name in the record.
    pub name: String,
    /// The address of the client port.
    pub address: SocketAddr,
    /// The certificate that clients trust; `None` if the endpoint does not use TLS.
    pub trust: Option<Trust>,
}

impl Door {
    /// The URL for official clients.
    pub(crate) fn url(&self) -> String {
        let scheme = if self.trust.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

/// The state shared by the clients of one round.
pub(crate) struct Stage {
    pub(crate) recorder: Rc<Recorder>,
    pub(crate) tasks: TaskTracker,
    /// The prefix of every message id in this round.
    pub(crate) prefix: String,
    /// The reconnect policy of the clients.
    pub(crate) manner: Manner,
    /// Cancelled when the subscribers marked with `leaves_early` must leave.
    pub(crate) farewell: CancellationToken,
    /// Each client holds a clone until it has joined all of its rooms.
    newcomers: Rc<()>,
    doors: RefCell<Vec<Door>>,
    phase: watch::Sender<Phase>,
    open: RefCell<Vec<Rc<Cell<usize>>>>,
}

impl Stage {
    /// Creates the state of a round in phase [`Phase::Burst`].
    pub(crate) fn new(recorder: Rc<Recorder>, prefix: String, doors: Vec<Door>, manner: Manner) -> Rc<Stage> {
        let (phase, _) = watch::channel(Phase::Burst);
        let (doors, open) = (RefCell::new(doors), RefCell::default());
        let (farewell, newcomers) = (CancellationToken::new(), Rc::default());
        Rc::new(Stage { recorder, tasks: TaskTracker::new(), prefix, manner, farewell, newcomers, doors, phase, open })
    }

    /// Returns a guard that a client holds until it has joined all of its rooms.
    pub(crate) fn newcomer(&self) -> Rc<()> {
        self.newcomers.clone()
    }

    /// The number of clients that have not yet joined all of their rooms.
    pub(crate) fn newcomers(&self) -> usize {
        Rc::strong_count(&self.newcomers) - 1
    }

    /// The endpoint for a client's connection attempt. Attempts cycle through the endpoints, starting at `home`.
    pub(crate) fn door(&self, home: usize, attempt: usize) -> Option<Door> {
        let doors = self.doors.borrow();
        doors.get((home + attempt) % doors.len().max(1)).cloned()
    }

    /// All endpoints as `(name, URL)`, starting at `home`.
    pub(crate) fn doors_from(&self, home: usize) -> Vec<(String, String)> {
        let doors = self.doors.borrow();
        let named = |door: &Door| (door.name.clone(), door.url());
        doors.iter().cycle().skip(home % doors.len().max(1)).take(doors.len()).map(named).collect()
    }

    /// Replaces the endpoints after nodes were added or removed.
    pub(crate) fn set_doors(&self, doors: Vec<Door>) {
        *self.doors.borrow_mut() = doors;
    }

    /// Subscribes to the phase.
    pub(crate) fn phase(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Changes the phase.
    pub(crate) fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    /// Registers a counter for one client's pending operations.
    pub(crate) fn counter(&self) -> Rc<Cell<usize>> {
        let counter = Rc::new(Cell::new(0));
        self.open.borrow_mut().push(counter.clone());
        counter
    }

    /// The number of pending operations of all clients.
    pub(crate) fn open(&self) -> usize {
        self.open.borrow().iter().map(|counter| counter.get()).sum()
    }

    /// Records an action of the test, such as a kill.
    pub(crate) fn mark(&self, what: &str) {
        self.recorder.add("test", What::Mark { what: what.to_owned() });
    }
}
