//! The counters of one event name, which all threads share, and their values at one moment.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metrics::{Direction, Durations, Label as _, Times};

/// The counters of one name in one direction.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    count: AtomicU64,
    bytes: AtomicU64,
    acks: Times,
    overdue_acks: AtomicU64,
}

impl Flow {
    pub(crate) fn add(&self, count: u64, bytes: u64) {
        self.count.fetch_add(count, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn acks(&self) -> &Times {
        &self.acks
    }

    pub(crate) fn add_overdue_acks(&self, count: u64) {
        self.overdue_acks.fetch_add(count, Relaxed);
    }

    fn read(&self) -> FlowTotals {
        let overdue_acks = self.overdue_acks.load(Relaxed);
        FlowTotals { count: self.count(), bytes: self.bytes(), acks: self.acks.read(), overdue_acks }
    }
}

/// The counters of one name.
#[derive(Debug, Default)]
pub(crate) struct Row {
    name: Box<str>,
    flows: [Flow; 2],
    handler: Times,
    /// Whether a worker has registered a handler for this name.
    has_handler: AtomicBool,
    unhandled: AtomicU64,
    exceptions: AtomicU64,
    is_listed: AtomicBool,
    /// The first connection that chose this name, or 0, and whether another has chosen it too.
    first_sender: AtomicU64,
    has_several_senders: AtomicBool,
}

impl Row {
    pub(super) fn new(name: &str) -> Row {
        Row { name: name.into(), ..Row::default() }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn flow(&self, direction: Direction) -> &Flow {
        &self.flows[direction.index()]
    }

    pub(crate) fn handler(&self) -> &Times {
        &self.handler
    }

    pub(crate) fn note_handler(&self) {
        self.has_handler.store(true, Relaxed);
    }

    pub(crate) fn has_handler(&self) -> bool {
        self.has_handler.load(Relaxed)
    }

    pub(crate) fn add_unhandled(&self, count: u64) {
        self.unhandled.fetch_add(count, Relaxed);
    }

    pub(crate) fn add_exception(&self) {
        self.exceptions.fetch_add(1, Relaxed);
    }

    pub(crate) fn read(&self) -> Totals {
        let (unhandled, exceptions) = (self.unhandled.load(Relaxed), self.exceptions.load(Relaxed));
        let (received, sent) = (self.flow(Direction::In).read(), self.flow(Direction::Out).read());
        Totals { received, sent, handler: self.handler.read(), unhandled, exceptions }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.is_listed.load(Relaxed)
    }

    pub(super) fn set_listed(&self) {
        self.is_listed.store(true, Relaxed);
    }

    pub(super) fn note_sender(&self, sender: u64) {
        if self.first_sender.compare_exchange(0, sender, Relaxed, Relaxed).is_err_and(|first| first != sender) {
            self.has_several_senders.store(true, Relaxed);
        }
    }

    pub(super) fn has_several_senders(&self) -> bool {
        self.has_several_senders.load(Relaxed)
    }

    /// The number of events in both directions.
    pub(super) fn events(&self) -> u64 {
        self.flows.iter().map(Flow::count).sum()
    }

    /// Moves the counts of a row that is not listed to another row.
    pub(super) fn drain_into(&self, other: &Row) {
        for (from, to) in self.flows.iter().zip(&other.flows) {
            to.add(from.count.swap(0, Relaxed), from.bytes.swap(0, Relaxed));
            to.acks.merge(&from.acks.take());
            to.add_overdue_acks(from.overdue_acks.swap(0, Relaxed));
        }
        other.add_unhandled(self.unhandled.swap(0, Relaxed));
        other.exceptions.fetch_add(self.exceptions.swap(0, Relaxed), Relaxed);
    }
}

/// The events of one name in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct FlowTotals {
    /// The number of events. A sent event counts once per recipient.
    pub(crate) count: u64,
    /// Their size before compression.
    pub(crate) bytes: u64,
    /// The time from an event to its ack.
    pub(crate) acks: Durations,
    /// The requested acks that did not come within 10 s.
    #[serde(default)]
    pub(crate) overdue_acks: u64,
}

/// The events of one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Totals {
    /// Events from clients.
    pub(crate) received: FlowTotals,
    /// Events to clients.
    pub(crate) sent: FlowTotals,
    /// The running time of the workers' handlers.
    pub(crate) handler: Durations,
    /// The events from clients for which their worker had no handler.
    #[serde(default)]
    pub(crate) unhandled: u64,
    /// The exceptions that the handlers did not catch.
    #[serde(default)]
    pub(crate) exceptions: u64,
}

impl Totals {
    /// Applies `operation` to each pair of counters.
    pub(crate) fn combine(&self, other: &Totals, operation: fn(u64, u64) -> u64) -> Totals {
        let flow = |a: &FlowTotals, b: &FlowTotals| FlowTotals {
            count: operation(a.count, b.count),
            bytes: operation(a.bytes, b.bytes),
            acks: a.acks.combine(&b.acks, operation),
            overdue_acks: operation(a.overdue_acks, b.overdue_acks),
        };
        Totals {
            received: flow(&self.received, &other.received),
            sent: flow(&self.sent, &other.sent),
            handler: self.handler.combine(&other.handler, operation),
            unhandled: operation(self.unhandled, other.unhandled),
            exceptions: operation(self.exceptions, other.exceptions),
        }
    }
}
