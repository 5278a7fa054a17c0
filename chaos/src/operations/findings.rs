//! What the checks found to be wrong with the history.

use std::collections::BTreeMap;
use std::fmt;

/// A way in which a history can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Missing,
    Returned,
    Repeated,
    Reordered,
    Damaged,
    Moved,
    Reused,
    Misled,
    Unpublished,
    Gap,
    NewEpoch,
}

impl Fault {
    fn description(self) -> &'static str {
        match self {
            Fault::Missing => "acknowledged messages missing",
            Fault::Returned => "deleted or lost messages that returned",
            Fault::Repeated => "messages repeated",
            Fault::Reordered => "messages out of order",
            Fault::Damaged => "messages with a damaged body",
            Fault::Moved => "messages at another offset than acknowledged",
            Fault::Reused => "positions given to two messages",
            Fault::Misled => "reads from an outdated position without a gap",
            Fault::Unpublished => "messages that were never published",
            Fault::Gap => "rooms that report a gap",
            Fault::NewEpoch => "rooms with a new epoch",
        }
    }
}

/// How often each fault was found, and its first occurrence.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<Fault, (usize, String)>);

impl Findings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[cfg(test)]
    pub(super) fn counts(self) -> Vec<(Fault, usize)> {
        self.0.into_iter().map(|(fault, (count, _))| (fault, count)).collect()
    }

    pub(super) fn add(&mut self, fault: Fault, room: usize, detail: fmt::Arguments<'_>) {
        self.0.entry(fault).or_insert_with(|| (0, format!("room r{room}, {detail}"))).0 += 1;
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(fault, (count, first)): (&Fault, &(usize, String))| {
            format!("{}: {count} (first: {first})", fault.description())
        };
        f.write_str(&self.0.iter().map(line).collect::<Vec<_>>().join("; "))
    }
}
