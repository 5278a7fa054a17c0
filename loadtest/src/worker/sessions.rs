//! The sessions of one member during a measurement, which decide the messages that the server owes it.
//!
//! A session counts from the time at which the member is in its room. A recovered connection continues its session.

use std::ops::Range;

use super::send_times::SendTimes;

/// For this long, a message may still be on its way when a connection ends.
pub(super) const IN_FLIGHT_NS: u64 = 1_000_000_000;

/// A member's sessions. Number 0 is the one in which it had reached its room when the measurement began, if any.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    earlier: Vec<Session>,
    latest: Session,
    /// The time from the latest session's disconnect to its recovery.
    outage_ns: Option<Range<u64>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Session {
    ready_ns: Option<u64>,
    end_ns: Option<u64>,
}

impl Sessions {
    /// Forgets the sessions of the previous measurement.
    pub(super) fn reset(&mut self) {
        self.earlier.clear();
        if self.latest.ready_ns.is_none() {
            self.earlier.push(Session::default());
        }
    }

    pub(super) fn handle_connected(&mut self, recovered: bool, now_ns: u64) {
        self.outage_ns = None;
        if recovered {
            self.outage_ns = self.latest.end_ns.take().map(|end_ns| end_ns..now_ns);
        } else {
            self.earlier.push(std::mem::take(&mut self.latest));
        }
    }

    /// Records that the member is in its room.
    pub(super) fn handle_ready(&mut self, now_ns: u64) {
        self.latest.ready_ns.get_or_insert(now_ns);
    }

    /// Records the end of a connection. One that has only just recovered may still lack the replay of its outage.
    pub(super) fn handle_closed(&mut self, now_ns: u64) {
        let outage = self.outage_ns.take().filter(|outage| now_ns < outage.end + IN_FLIGHT_NS);
        self.latest.end_ns.get_or_insert(outage.map_or(now_ns, |outage| outage.start));
    }

    /// The number of the latest session.
    pub(super) fn latest(&self) -> u32 {
        u32::try_from(self.earlier.len()).unwrap_or(u32::MAX)
    }

    /// Whether the member was in its room with the latest session at `at_ns`.
    pub(super) fn was_ready(&self, at_ns: u64) -> bool {
        self.latest.ready_ns.is_some_and(|ready_ns| ready_ns <= at_ns)
    }

    /// Whether this session can still receive messages.
    pub(super) fn is_open(&self, number: u32) -> bool {
        self.get(number).end_ns.is_none()
    }

    /// The messages that were sent during a session, without those of its last `grace_ns`.
    /// Returns `None` if the member never reached its room in that session.
    pub(super) fn owed(&self, number: u32, times: &SendTimes, grace_ns: u64) -> Option<Range<u32>> {
        let Session { ready_ns, end_ns } = self.get(number);
        let end = end_ns.map_or(u32::MAX, |end_ns| times.count_before(end_ns.saturating_sub(grace_ns)));
        Some(times.first_since(ready_ns?)..end)
    }

    fn get(&self, number: u32) -> Session {
        self.earlier.get(number as usize).copied().unwrap_or(self.latest)
    }
}
