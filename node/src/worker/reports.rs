//! The workers' snapshots of connected sessions. A worker normally stores a session for recovery when its socket
//! disconnects (`PARK`). The snapshots allow a recovery even if the worker and the socket's node are lost together.
//!
//! A worker sends a snapshot, called a *report*, to the session's node and to one other. The socket's next join, leave
//! or direct emit makes the report stale, so the worker withdraws it on all links and soon sends a new one.
//! `shard::workers::recovery::reporting` compares the reports that the nodes have received.
//!
//! Invariants:
//! - A node receives a worker's withdrawal before any later operation of that worker.
//! - Memory is bounded. A node that had to drop an entry has no [`Evidence`] for any session.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::journal::Park;
use crate::{formats::maps::OwnMap, logging::log_limit::warn_limited, runtime::clock};

const ENTRIES_MAX: usize = 1 << 20;
const STATE_BYTES_MAX: usize = 128 << 20;

/// The hash of a socket's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SocketHash(u64);

impl SocketHash {
    pub(crate) fn of(socket: &str) -> SocketHash {
        SocketHash(xxh3_64(socket.as_bytes()))
    }
}

/// What a worker would park a session with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Rises with each report and withdrawal of the worker.
    pub(crate) serial: u64,
    /// False for a withdrawal.
    pub(crate) is_quiet: bool,
    /// Set when the worker withdraws its snapshot of a session and will not send a new one, because the session
    /// receives too many events.
    #[serde(default)]
    pub(crate) is_busy: bool,
    pub(crate) park: Park,
}

/// What one node, or all of them, have received about a session.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    report: Option<Report>,
    /// The last change that the session's node has announced.
    changed_us: u64,
}

impl Evidence {
    pub(crate) fn merge(self, other: Evidence) -> Evidence {
        let reports = self.report.into_iter().chain(other.report);
        let report = reports.max_by_key(|it| (it.serial, it.is_quiet, it.park.state.len()));
        Evidence { report, changed_us: self.changed_us.max(other.changed_us) }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.is_busy)
    }

    /// The report, unless it was withdrawn or the session has changed after the time of its record.
    pub(crate) fn into_park(self, recorded_us: u64) -> Option<Park> {
        let Report { is_quiet, park, .. } = self.report?;
        (is_quiet && !park.state.is_empty() && self.changed_us <= recorded_us).then_some(park)
    }
}

#[derive(Debug)]
struct Received {
    report: Report,
    time_us: u64,
}

/// The state from which this node has recovered a session. Its node or worker may only have been cut off.
#[derive(Debug)]
struct Used {
    source: u64,
    park: Park,
    time_us: u64,
    is_refuted: bool,
}

/// The reports that one node has received.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// By worker and socket.
    received: OwnMap<(u64, SocketHash), Received>,
    /// The time of each announced change, and that of its arrival.
    changes: OwnMap<SocketHash, (u64, u64)>,
    used: OwnMap<SocketHash, Used>,
    /// When each worker was last known to be linked.
    linked_us: BTreeMap<u64, u64>,
    state_bytes: usize,
    overflowed_us: Option<u64>,
}

/// Input.
impl Reports {
    /// Withdraws the reports of a worker's earlier link, which may have lost frames.
    pub(crate) fn note_link(&mut self, source: u64, now_us: u64) {
        if self.linked_us.insert(source, now_us).is_some() {
            let own = self.received.iter_mut().filter(|((of, _), _)| *of == source);
            self.state_bytes -= own.map(|(_, received)| received.withdraw(now_us)).sum::<usize>();
        }
    }

    /// Takes a `REPORT`. Without `has_state` the previous state stays. Returns whether it refutes a recovery.
    pub(crate) fn note(&mut self, source: u64, socket: &str, mut report: Report, has_state: bool, now_us: u64) -> bool {
        let socket = SocketHash::of(socket);
        let refutes = self.compare(source, socket, &report.park, false);
        let previous = self.received.remove(&(source, socket)).map(|it| it.report.park.state).unwrap_or_default();
        self.state_bytes -= previous.len();
        if !has_state {
            report.park.state = previous;
        }
        if self.state_bytes + report.park.state.len() > STATE_BYTES_MAX {
            warn_limited!("the data of other nodes' sessions exceeds 128 MiB; some would not survive their machine");
            report.park.state = Bytes::new();
        }
        if self.has_room(now_us) {
            self.state_bytes += report.park.state.len();
            self.received.insert((source, socket), Received { report, time_us: now_us });
        }
        refutes
    }

    /// Takes a `PARK`. Returns whether it refutes a recovery.
    pub(crate) fn note_park(&mut self, source: u64, socket: &str, park: &Park, now_us: u64) -> bool {
        let socket = SocketHash::of(socket);
        if let Some(received) = self.received.get_mut(&(source, socket))
            && received.report.park.claim <= park.claim
        {
            self.state_bytes -= received.withdraw(now_us);
        }
        self.compare(source, socket, park, park.state.is_empty())
    }

    /// Records that a recovered socket still gets an `EMIT` of its previous worker.
    pub(crate) fn note_resent(&mut self, source: u64, socket: &str, previous: u64, position: u64) {
        if let Some(used) = self.used.get_mut(&SocketHash::of(socket))
            && (used.source, used.park.last) == (source, previous)
        {
            used.park.last = position;
        }
    }

    /// Records that a session's records from before `changed_us` are outdated.
    pub(crate) fn note_change(&mut self, socket: SocketHash, changed_us: u64, now_us: u64) {
        if self.has_room(now_us) {
            let times = self.changes.entry(socket).or_default();
            *times = (times.0.max(changed_us), now_us);
        }
    }

    pub(crate) fn note_used(&mut self, source: u64, socket: &str, park: &Park, now_us: u64) {
        let park = Park { state: Bytes::new(), ..*park };
        self.used.insert(SocketHash::of(socket), Used { source, park, time_us: now_us, is_refuted: false });
    }

    /// As [`Reports::note_used`], unless a recovery from this claim or a later one is already recorded.
    pub(crate) fn note_presumed(&mut self, source: u64, socket: &str, park: &Park, now_us: u64) {
        if self.used.get(&SocketHash::of(socket)).is_none_or(|used| used.park.claim < park.claim) {
            self.note_used(source, socket, park, now_us);
        }
    }

    /// Drops what no recovery can need any more. `linked` lists the workers that have a link.
    pub(crate) fn expire(&mut self, linked: impl Iterator<Item = u64>, retention: Duration, now_us: u64) {
        let before_us = now_us.saturating_sub(clock::micros(retention));
        self.linked_us.extend(linked.map(|source| (source, now_us)));
        self.linked_us.retain(|_, time_us| *time_us >= before_us);
        self.received.retain(|(source, _), Received { report, time_us }| {
            let is_needed = report.is_quiet || !report.park.state.is_empty() || *time_us >= before_us;
            is_needed && self.linked_us.contains_key(source)
        });
        self.state_bytes = self.received.values().map(|it| it.report.park.state.len()).sum();
        self.changes.retain(|_, (_, time_us)| *time_us >= before_us);
        self.used.retain(|_, used| used.time_us >= before_us);
        self.overflowed_us.take_if(|time_us| *time_us < before_us);
        self.received.shrink_to(2 * self.received.len());
        self.changes.shrink_to(2 * self.changes.len());
        self.used.shrink_to(2 * self.used.len());
    }

    fn has_room(&mut self, now_us: u64) -> bool {
        let has_room = self.received.len() + self.changes.len() < ENTRIES_MAX;
        if !has_room {
            self.overflowed_us = Some(now_us);
            warn_limited!("too many sessions are reported; for now, none survives the loss of its machine");
        }
        has_room
    }

    /// Returns true the first time that a worker's view of a socket differs from the report that was used.
    fn compare(&mut self, source: u64, socket: SocketHash, park: &Park, has_ended: bool) -> bool {
        let Some(used) = self.used.get_mut(&socket).filter(|used| !used.is_refuted) else { return false };
        // Another worker has resumed the socket, and counts from zero.
        let (changes, last) = if source == used.source { (used.park.changes, used.park.last) } else { (0, 0) };
        used.is_refuted = park.refutes(&Park { changes, last, ..used.park.clone() }, has_ended);
        used.is_refuted
    }
}

/// Queries.
impl Reports {
    /// Whether another node may have a report on this socket.
    pub(crate) fn may_have(&self, source: u64, socket: SocketHash) -> bool {
        self.overflowed_us.is_some() || self.received.contains_key(&(source, socket))
    }

    pub(crate) fn evidence(&self, source: u64, socket: SocketHash) -> Option<Evidence> {
        self.overflowed_us.is_none().then(|| Evidence {
            report: self.received.get(&(source, socket)).map(|it| it.report.clone()),
            changed_us: self.changes.get(&socket).map_or(0, |(changed_us, _)| *changed_us),
        })
    }

    pub(crate) fn is_refuted(&self, socket: &str) -> bool {
        self.used.get(&SocketHash::of(socket)).is_some_and(|used| used.is_refuted)
    }
}

impl Received {
    /// Returns the size of the dropped state.
    fn withdraw(&mut self, now_us: u64) -> usize {
        (self.report.is_quiet, self.time_us) = (false, now_us);
        std::mem::take(&mut self.report.park.state).len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: u64 = 7;

    fn park(last: u64, changes: u32, state: &'static str) -> Park {
        Park { claim: 0, last, changes, state: state.into() }
    }

    fn note(node: &mut Reports, serial: u64, is_quiet: bool, state: Option<&'static str>) {
        let report = Report { serial, is_quiet, is_busy: false, park: park(1, 1, state.unwrap_or_default()) };
        node.note(WORKER, "ann", report, state.is_some(), 0);
    }

    fn state(nodes: &[Reports]) -> Option<Bytes> {
        let all = nodes.iter().map(|node| node.evidence(WORKER, SocketHash::of("ann")).unwrap());
        Some(all.fold(Evidence::default(), Evidence::merge).into_park(10)?.state)
    }

    #[test]
    fn one_node_with_a_later_withdrawal_or_change_outweighs_a_report() {
        let mut nodes: [Reports; 2] = Default::default();
        note(&mut nodes[0], 1, true, Some("cart"));
        note(&mut nodes[1], 1, false, None);
        assert_eq!(state(&nodes).unwrap(), "cart");
        note(&mut nodes[1], 2, false, None);
        assert_eq!(state(&nodes), None);
        note(&mut nodes[0], 3, true, None);
        assert_eq!(state(&nodes).unwrap(), "cart");
        nodes[1].note_change(SocketHash::of("ann"), 11, 0);
        assert_eq!(state(&nodes), None);
    }

    #[test]
    fn a_report_lasts_until_a_park_a_new_link_or_the_retention_after_its_link() {
        let ends: [fn(&mut Reports); 3] = [
            |node| _ = node.note_park(WORKER, "ann", &park(1, 1, "cart"), 20),
            |node| node.note_link(WORKER, 20),
            |node| node.expire([].into_iter(), Duration::ZERO, 20),
        ];
        for end in ends {
            let mut nodes = [Reports::default()];
            note(&mut nodes[0], 1, true, Some("cart"));
            nodes[0].expire([WORKER].into_iter(), Duration::ZERO, 10);
            assert!(state(&nodes).is_some());
            end(&mut nodes[0]);
            assert_eq!((state(&nodes), nodes[0].state_bytes), (None, 0));
        }
    }

    #[test]
    fn a_worker_that_has_resumed_the_old_socket_refutes_a_recovery_by_a_change_or_an_event() {
        let refutes = [park(0, 0, "cart"), park(0, 1, "cart"), park(1, 0, "cart")].map(|last| {
            let mut node = Reports::default();
            node.note_used(WORKER, "ann", &park(1, 1, "cart"), 0);
            node.note_park(WORKER + 1, "ann", &last, 0)
        });
        assert_eq!(refutes, [false, true, true]);
    }

    #[test]
    fn a_returning_worker_refutes_a_recovery_by_a_change_an_end_or_a_lost_event() {
        let lasts = [park(2, 1, "cart"), park(2, 2, "cart"), park(2, 1, ""), park(4, 1, "cart")];
        let refutes = lasts.map(|last| {
            let mut node = Reports::default();
            node.note_used(WORKER, "ann", &park(1, 1, "cart"), 0);
            node.note_resent(WORKER, "ann", 1, 2);
            node.note_resent(WORKER, "ann", 3, 4);
            node.note_park(WORKER, "ann", &last, 0)
        });
        assert_eq!(refutes, [false, true, true, true]);
    }
}
