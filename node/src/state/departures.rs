//! The instances that have left the cluster or were lost. Their own traces and counters end with them.
//!
//! Invariant: an instance that returns was only unreachable and has its own counters, so its departure is removed.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use mesh::{Member, MemberState, NodeId, View};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::view::running_peers;
use crate::{
    metrics::CauseClass,
    trace::{Cause, Kind, Note, Subject, Trace},
};

const DEPARTURES_MAX: usize = 1_024;
/// A count can arrive before the first view that has its sender, and is kept for this long without one.
const UNKNOWN_SENDER_MS: u64 = 60_000;

/// What an instance sends to its peers when its number of clients has changed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientCount {
    pub(crate) ordinal: u16,
    pub(crate) generation: u64,
    pub(crate) clients: u64,
    /// Set in the last count, which precedes the drain.
    pub(crate) is_stopping: bool,
}

/// An instance that is no longer in the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DepartedInstance {
    /// The name of its node.
    pub(crate) node: String,
    /// Distinguishes the runs of a node with that name.
    pub(crate) generation: u64,
    /// Whether it was stopped. Otherwise it has crashed or is unreachable.
    pub(crate) left: bool,
    /// The number of connections that the instance last reported, if it has reported any.
    pub(crate) clients: Option<u64>,
}

impl DepartedInstance {
    pub(crate) fn cause(&self) -> Cause {
        let clients = match self.clients {
            Some(1) => "1 client".to_owned(),
            Some(count) => format!("{count} clients"),
            None => "an unknown number of clients".to_owned(),
        };
        let (class, code, what) = if self.left {
            (CauseClass::Deploy, "instance_stopped", "has stopped")
        } else {
            (CauseClass::Crash, "instance_lost", "has crashed or is unreachable")
        };
        Cause::new(class, code, format!("the instance {} {what}; it had {clients}", self.node))
    }

    fn is(&self, member: &Member) -> bool {
        self.generation == member.generation && self.node == member.name
    }
}

/// Each value has the time of its arrival, in Unix milliseconds.
#[derive(Default)]
struct State {
    counts: BTreeMap<(NodeId, u64), (u64, ClientCount)>,
    departed: VecDeque<(u64, DepartedInstance)>,
}

#[derive(Default)]
pub(crate) struct Departures(Mutex<State>);

impl Departures {
    pub(crate) fn note_count(&self, count: ClientCount, now_ms: u64) {
        let counts = &mut self.0.lock().counts;
        let known = counts.entry((NodeId(count.ordinal), count.generation)).or_insert((now_ms, count));
        // Requests can overtake each other.
        if !known.1.is_stopping {
            *known = (now_ms, count);
        }
    }

    /// Records the peers that have departed or returned between two views, also in the trace.
    pub(crate) fn note_views(&self, [before, after]: [&View; 2], me: NodeId, trace: &Trace, now_ms: u64) {
        let (departed, returned) = self.0.lock().compare(before, after, me, now_ms);
        for instance in departed {
            let kind = if instance.left { Kind::Deploy } else { Kind::Crash };
            trace.add(Note::caused(kind, Subject::default(), &instance.cause()));
        }
        for name in returned {
            trace.add(Note::general(Kind::Deploy, &format!("the instance {name} is reachable again")));
        }
    }

    pub(crate) fn within(&self, period_ms: Range<u64>) -> Vec<DepartedInstance> {
        self.0.lock().departed.iter().filter(|(time, _)| period_ms.contains(time)).map(|(_, it)| it.clone()).collect()
    }
}

impl State {
    /// Returns the new departures, and the names of the peers that have returned.
    fn compare(
        &mut self,
        before: &View,
        after: &View,
        me: NodeId,
        now_ms: u64,
    ) -> (Vec<DepartedInstance>, Vec<String>) {
        let id = |member: &Member| (member.node, member.generation);
        let known: BTreeMap<_, _> = after.members.iter().chain(&after.outside).map(|it| (id(it), it)).collect();
        let (mut departed, mut returned) = (Vec::new(), Vec::new());
        for peer in running_peers(before, me) {
            let (current, count) = (known.get(&id(peer)), self.counts.get(&id(peer)).map(|(_, count)| count));
            if current.is_none_or(|it| it.state == MemberState::Down) {
                let left = current.map_or(peer.state == MemberState::Draining, |it| it.left);
                departed.push(DepartedInstance {
                    node: peer.name.clone(),
                    generation: peer.generation,
                    left: left || count.is_some_and(|it| it.is_stopping),
                    clients: count.map(|it| it.clients),
                });
            }
        }
        self.departed.retain(|(_, instance)| {
            let has_returned = running_peers(after, me).any(|peer| instance.is(peer));
            returned.extend(has_returned.then(|| instance.node.clone()));
            !has_returned
        });
        self.departed.extend(departed.iter().map(|instance| (now_ms, instance.clone())));
        self.departed.drain(..self.departed.len().saturating_sub(DEPARTURES_MAX));
        self.counts.retain(|id, (time, _)| known.contains_key(id) || now_ms < *time + UNKNOWN_SENDER_MS);
        (departed, returned)
    }
}
