//! Finds the events that a deploy has broken: those that have lost their handler, or whose handler now raises.
//!
//! Invariants:
//! - An event that failed just as often before the deploy is not reported.
//! - The calls of a lingering process do not count.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    metrics::events::{OTHER, Totals},
    state::NodeState,
    worker::{calls::CallCounts, link::Link},
};

const EVENTS_MAX: usize = 3;

type ByName = BTreeMap<String, Totals>;

/// Snapshots of the node's per-event counters during one deploy, used to find the events that the deploy has broken.
pub(super) struct Faults<'a> {
    node: &'a NodeState,
    at_start: ByName,
    /// The event names that had a handler when the deploy began. They are kept apart from the counters, because a
    /// worker reports its handlers at once, but its counts only each second.
    handled: BTreeSet<String>,
    at_replacement: ByName,
    /// The links of the new processes, from when the last old process was replaced.
    links: Vec<Arc<Link>>,
    /// Whether old processes still serve clients, so that the node's counters include their calls.
    has_lingering: bool,
}

impl<'a> Faults<'a> {
    pub(super) fn begin(node: &'a NodeState) -> Faults<'a> {
        let rows = node.metrics.events.listed();
        let handled = rows.iter().filter(|row| row.has_handler()).map(|row| row.name().to_owned()).collect();
        Faults {
            node,
            at_start: totals(node),
            handled,
            at_replacement: ByName::new(),
            links: Vec::new(),
            has_lingering: false,
        }
    }

    /// Records that the deploy has replaced the last old process.
    pub(super) fn note_replaced(&mut self) {
        self.at_replacement = totals(self.node);
        self.links = self.node.workers.links();
        self.links.retain(|link| link.takes_clients() && !link.is_foreign());
        self.has_lingering = self.links.iter().any(|link| link.lingers());
        self.links.retain(|link| !link.lingers());
    }

    /// Whether the clients of this node send events at all.
    pub(super) fn are_possible(&self) -> bool {
        totals(self.node).values().any(|totals| totals.received.count > 0)
    }

    /// Describes a crash of a new process, and the events that the deploy has broken. An event is listed only if it has
    /// failed at least `least` times.
    pub(super) fn findings(&self, least: u64) -> Vec<String> {
        let of_event = |(name, now): (String, Totals)| {
            let recent = if self.has_lingering { self.of_new_processes(&name) } else { self.of_node(&name, &now) };
            let fault = judge(self.at_start.get(&name), self.handled.contains(&name), &recent, least)?;
            Some(format!("the event {name:?} {fault}"))
        };
        // Report a crash separately: in Node.js the first exception ends the process, so the failure rate stays low.
        let crash = self.links.iter().find_map(|link| link.exceptions().crash());
        let crash = crash.map(|exception| format!("a new process has ended with {exception}"));
        let named = totals(self.node).into_iter().filter(|(name, _)| name != OTHER);
        crash.into_iter().chain(named.filter_map(of_event).take(EVENTS_MAX)).collect()
    }

    /// The node's counts of an event since the last process was replaced. Falls back to the whole deploy, because pages
    /// send some events only when they connect, which can be earlier.
    fn of_node(&self, name: &str, now: &Totals) -> Totals {
        let since = |then: &ByName| then.get(name).map_or(*now, |then| now.combine(then, u64::saturating_sub));
        Some(since(&self.at_replacement)).filter(|it| it.received.count > 0).unwrap_or_else(|| since(&self.at_start))
    }

    /// The counts of an event that the new processes have reported. They lack the handlers that are still running.
    fn of_new_processes(&self, name: &str) -> Totals {
        totals_of(self.links.iter().map(|link| link.calls().of(name)).fold(CallCounts::default(), CallCounts::plus))
    }
}

fn totals(node: &NodeState) -> ByName {
    node.metrics.events.listed().iter().map(|row| (row.name().to_owned(), row.read())).collect()
}

fn totals_of(CallCounts { handled, unhandled, exceptions }: CallCounts) -> Totals {
    let mut totals = Totals { unhandled, exceptions, ..Totals::default() };
    // A worker reports an exception at once, and its calls up to a second later.
    totals.received.count = handled.max(exceptions).saturating_add(unhandled);
    totals.handler.buckets[0] = handled;
    totals
}

/// How many calls have failed, and how many there were.
#[derive(Clone, Copy)]
struct Rate(u64, u64);

impl Rate {
    fn of_exceptions(totals: &Totals) -> Rate {
        Rate(totals.exceptions.min(totals.received.count), totals.received.count)
    }

    /// The rate of events that had no handler. The total uses the worker's counts instead of the node's, because the
    /// worker reports up to a second after the node has counted an event.
    fn of_unhandled(totals: &Totals) -> Rate {
        Rate(totals.unhandled, totals.unhandled.saturating_add(totals.handler.count()))
    }

    fn share(self) -> f64 {
        self.0 as f64 / self.1.max(1) as f64
    }
}

/// Describes how the deploy has broken an event, if it has, by comparing the event's `recent` totals with those
/// `before` the deploy.
fn judge(before: Option<&Totals>, had_handler: bool, recent: &Totals, least: u64) -> Option<String> {
    let risen = |rate_of: fn(&Totals) -> Rate| {
        let (rate, earlier) = (rate_of(recent), before.map_or(0.0, |before| rate_of(before).share()));
        (rate.0 >= least && rate.share() >= (2.0 * earlier).max(0.5)).then_some(rate)
    };
    if let Some(Rate(failed, calls)) = risen(Rate::of_exceptions) {
        return Some(format!("raises an exception in {failed} of {calls} calls"));
    }
    let Rate(failed, calls) = risen(Rate::of_unhandled).filter(|_| had_handler)?;
    Some(format!("has lost its handler in {failed} of {calls} calls"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals([handled, exceptions, unhandled]: [u64; 3]) -> Totals {
        totals_of(CallCounts { handled, unhandled, exceptions })
    }

    #[test]
    fn only_an_event_that_had_a_handler_is_reported_as_unhandled_even_if_no_call_was_counted() {
        let mut before = Totals::default();
        before.received.count = 4;
        for had_handler in [true, false] {
            assert_eq!(judge(Some(&before), had_handler, &totals([0, 0, 9]), 3).is_some(), had_handler);
        }
    }

    #[test]
    fn an_event_must_fail_in_half_of_its_calls_and_twice_as_often_as_before() {
        for (before, recent, expected) in [
            (Some([100, 0, 0]), [10, 5, 0], Some("raises an exception in 5 of 10 calls")),
            (Some([100, 0, 0]), [10, 4, 0], None),
            (Some([100, 30, 0]), [10, 5, 0], None),
            (Some([100, 10, 0]), [2, 2, 0], None),
            (None, [3, 3, 0], Some("raises an exception in 3 of 3 calls")),
            (Some([100, 0, 0]), [1, 0, 9], Some("has lost its handler in 9 of 10 calls")),
            (Some([0, 0, 0]), [0, 0, 3], Some("has lost its handler in 3 of 3 calls")),
            (Some([0, 0, 50]), [0, 0, 9], None),
            (Some([10, 0, 50]), [0, 0, 9], None),
            (None, [0, 0, 9], None),
        ] {
            let found = judge(before.map(totals).as_ref(), before.is_some(), &totals(recent), 3);
            assert_eq!(found.as_deref(), expected, "{before:?} {recent:?}");
        }
    }
}
