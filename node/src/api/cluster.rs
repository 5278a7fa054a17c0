//! The response types of `GET /api/cluster` and `GET /api/rooms/{room}`.
//!
//! Invariants:
//! - Members are sorted by ordinal and links by name.
//! - If a node does not reply, its values are `null` and it is listed in `silent`, so that unknown never looks like
//!   zero.
//! - A cluster with any unknown state is not reported as safe.

use std::pin::Pin;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{relays::RelayReport, zones::ZoneReport};
use crate::metrics;

/// A boxed future, for methods of trait objects.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Provides cluster state to the admin port.
pub(crate) trait ClusterInfo: Send + Sync {
    /// Reports the cluster as this node sees it now. Must complete in bounded time, even if other nodes do not reply.
    fn cluster(&self) -> BoxFuture<'_, ClusterReport>;

    /// Reports the current replica set of a room's slot. Must complete in bounded time, even if other nodes do not
    /// reply.
    fn placement<'a>(&'a self, namespace: &'a str, room: &'a str) -> BoxFuture<'a, PlacementReport>;
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ClusterReport {
    /// All nodes known to this node, including itself, sorted by ordinal.
    pub(crate) members: Vec<MemberReport>,
    /// The mesh links from this node to the other nodes.
    pub(crate) links: Vec<LinkReport>,
    /// The version of the membership view. It increases with every change.
    pub(crate) view: u64,
    /// The number of slots with only one complete copy, which the loss of one node would damage.
    pub(crate) single_copy_slots: u32,
    /// Whether any one node can fail without losing acknowledged messages or starting a new epoch.
    pub(crate) safe_to_lose_one: bool,
    /// Why the loss of a node is not safe. Null if it is safe.
    #[serde(default)]
    pub(crate) unsafe_because: Option<String>,
    /// The number of nodes that store each message before it is delivered, if the cluster has that many.
    #[serde(default)]
    pub(crate) copies: u8,
    /// True if some node did not reply in time.
    pub(crate) partial: bool,
    /// The names of the nodes that did not reply.
    pub(crate) silent: Vec<String>,
    #[serde(flatten)]
    pub(crate) zones: ZoneReport,
    #[serde(default)]
    pub(crate) relays: RelayReport,
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct MemberReport {
    /// The node's name.
    pub(crate) node: String,
    /// The node's unique number in the cluster.
    pub(crate) ordinal: u16,
    /// Identifies the node's current process. It increases with every restart.
    pub(crate) generation: u64,
    /// The node's membership state.
    pub(crate) state: MemberState,
    /// True if the node is down after announcing that it was leaving, as in a scale-down.
    #[serde(default)]
    pub(crate) left: bool,
    /// The node's open client connections. Null if it did not reply.
    pub(crate) connections: Option<u64>,
    /// The number of slots assigned to the node in the reporting node's slot table.
    pub(crate) slots: u32,
    /// The node's mesh address.
    #[serde(default)]
    pub(crate) address: Option<String>,
    /// The node's software version. Null if it did not reply.
    #[serde(default)]
    pub(crate) version: Option<String>,
    /// The active slots in which the node has a role. Null if it did not reply.
    #[serde(default)]
    pub(crate) open: Option<OpenReport>,
    /// The node's load. Null if it did not reply.
    #[serde(default)]
    pub(crate) load: Option<LoadReport>,
}

/// The load of one node. Counters increase from the node's start, so two reports give a rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LoadReport {
    /// Seconds since the node started.
    pub(crate) uptime_s: u64,
    /// Events received from clients, programs and the bridge.
    pub(crate) published: u64,
    /// Events delivered to clients, counted once per recipient.
    pub(crate) delivered: u64,
    /// A histogram of delivery latency, with buckets up to 1, 2, 4 … 2048 milliseconds and one for longer. Each event
    /// loop turn that delivers adds one sample: its slowest event, timed from when its offset was assigned.
    pub(crate) delivery_times: metrics::Counts,
    /// Room members whose connection cannot keep up with their events.
    pub(crate) lagging: u64,
    /// CPU time in milliseconds.
    pub(crate) cpu_ms: u64,
    /// Resident memory in bytes, or 0 if unknown.
    pub(crate) memory_bytes: u64,
    /// Open file descriptors, including one per connection.
    pub(crate) files: u64,
    /// The limit on open file descriptors, or 0 if unknown.
    pub(crate) files_max: u64,
}

/// The number of active slots on a node, by the node's role in them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct OpenReport {
    /// Slots that the node owns.
    pub(crate) owned: u32,
    /// Slots for which the node is an in-sync replica, with every committed message.
    pub(crate) replica: u32,
    /// Slots for which the node is a replica that is still being backfilled.
    pub(crate) syncing: u32,
    /// Slots for which the node is the witness.
    pub(crate) witness: u32,
    /// Owned slots of which the node has the only complete copy.
    pub(crate) single_copy: u32,
}

/// The nodes that serve a room's slot, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PlacementReport {
    /// The namespace.
    pub(crate) namespace: String,
    /// The room.
    pub(crate) room: String,
    /// The slot that the room belongs to.
    pub(crate) slot: u16,
    /// The node that orders the slot's messages. Null if no replying node knows an owner, as for a slot that was never
    /// used.
    pub(crate) owner: Option<String>,
    /// The node that stores the second copy.
    pub(crate) replica: Option<String>,
    /// The node that only votes in the slot's elections.
    pub(crate) witness: Option<String>,
    /// True if the owner itself confirmed its role. Otherwise the roles are the last ones known to other nodes.
    pub(crate) leads: bool,
    /// The number of the term in which these roles were assigned.
    pub(crate) term: Option<u32>,
    /// The room's epoch.
    pub(crate) epoch: Option<String>,
    /// Whether the replica is in sync, with every committed message. Null if there is no replica, or if neither it nor
    /// the owner replied.
    pub(crate) replica_whole: Option<bool>,
    /// The replica set that the hash ring assigns, which can differ from the current one.
    pub(crate) ring: SeatsReport,
    /// True if some node did not reply in time.
    pub(crate) partial: bool,
    /// The names of the nodes that did not reply.
    pub(crate) silent: Vec<String>,
}

/// The replica set of a slot, by node name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SeatsReport {
    /// The node that orders the slot's messages.
    pub(crate) owner: Option<String>,
    /// The node that stores the second copy.
    pub(crate) replica: Option<String>,
    /// The node that only votes in the slot's elections.
    pub(crate) witness: Option<String>,
}

impl MemberReport {
    /// The member's state as shown to operators.
    pub(crate) fn condition(&self) -> &'static str {
        if self.left { "left" } else { self.state.as_str() }
    }
}

impl ClusterReport {
    /// Computes the summary fields, such as `safe_to_lose_one`, from the rest of the report.
    pub(crate) fn summarize(mut self) -> ClusterReport {
        self.partial = !self.silent.is_empty();
        self.single_copy_slots = self.open().map(|open| open.single_copy).sum();
        self.unsafe_because = self.risk();
        self.safe_to_lose_one = self.unsafe_because.is_none();
        self
    }

    fn open(&self) -> impl Iterator<Item = OpenReport> {
        self.members.iter().filter_map(|member| member.open)
    }

    fn count(&self, state: MemberState) -> usize {
        self.members.iter().filter(|member| member.state == state).count()
    }

    /// Returns the first reason why losing one more node would affect clients, if there is one.
    fn risk(&self) -> Option<String> {
        let alive = self.count(MemberState::Alive);
        if alive < 3 {
            return Some(format!("that needs three live nodes, and the cluster has {alive}"));
        }
        if let Some(suspect) = self.members.iter().find(|member| member.state == MemberState::Suspect) {
            return Some(format!("{} is suspect", suspect.node));
        }
        if let Some(silent) = self.silent.first() {
            return Some(format!("{silent} did not answer"));
        }
        if let Some(link) = self.links.iter().find(|link| link.state != LinkState::Up && self.is_alive(&link.node)) {
            return Some(format!("the link to {} is {}", link.node, link.state.as_str()));
        }
        let syncing: u32 = self.open().map(|open| open.syncing).sum();
        match (self.single_copy_slots, syncing) {
            (0, 0) => None,
            (0, syncing) => Some(format!("replicas of {syncing} slots are still being filled")),
            (single, _) => Some(format!("{single} slots have a single copy")),
        }
    }

    pub(super) fn is_alive(&self, node: &str) -> bool {
        self.members.iter().any(|member| member.node == node && member.state == MemberState::Alive)
    }
}

/// One mesh link of the reporting node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LinkReport {
    /// The node at the other end.
    pub(crate) node: String,
    /// The smoothed round-trip time in microseconds.
    pub(crate) rtt_us: u64,
    /// The link's state.
    pub(crate) state: LinkState,
}

/// The membership state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MemberState {
    /// The node responds to probes.
    Alive,
    /// The node does not respond, but has not been declared down yet.
    Suspect,
    /// The node has announced that it is shutting down.
    Draining,
    /// The node was declared down, or has left.
    Down,
}

/// The state of a mesh link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LinkState {
    /// The link is connected.
    Up,
    /// The link is being established.
    Connecting,
    /// The node at the other end is suspect or down.
    Down,
}

impl MemberState {
    /// The state's name in JSON and in tables.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            MemberState::Alive => "alive",
            MemberState::Suspect => "suspect",
            MemberState::Draining => "draining",
            MemberState::Down => "down",
        }
    }
}

impl LinkState {
    /// The state's name in JSON and in tables.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            LinkState::Up => "up",
            LinkState::Connecting => "connecting",
            LinkState::Down => "down",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl MemberReport {
        /// A live member of a cluster of three, with no optional values.
        pub(crate) fn alive(node: &str, ordinal: u16) -> MemberReport {
            MemberReport {
                node: node.to_owned(),
                ordinal,
                generation: 1,
                state: MemberState::Alive,
                left: false,
                connections: None,
                slots: 1365,
                address: None,
                version: None,
                open: None,
                load: None,
            }
        }
    }

    fn three() -> ClusterReport {
        let (connections, open) = (Some(0), Some(OpenReport::default()));
        let member =
            |ordinal| MemberReport { connections, open, ..MemberReport::alive(&format!("gw-{ordinal}"), ordinal) };
        let link = |ordinal: u16| LinkReport { node: format!("gw-{ordinal}"), rtt_us: 200, state: LinkState::Up };
        let (members, links) = ((0..3).map(member).collect(), vec![link(1), link(2)]);
        ClusterReport { members, links, copies: 2, ..ClusterReport::default() }
    }

    #[test]
    fn three_nodes_that_hold_two_copies_of_everything_can_lose_one() {
        let report = three().summarize();
        assert_eq!((report.safe_to_lose_one, report.unsafe_because, report.partial), (true, None, false));
    }

    #[test]
    fn missing_or_unknown_state_makes_a_cluster_unsafe_with_a_reason() {
        type Change = fn(&mut ClusterReport);
        let cases: [(Change, &str); 7] = [
            (|report| report.members.truncate(2), "that needs three live nodes, and the cluster has 2"),
            (
                |report| report.members[1].state = MemberState::Draining,
                "that needs three live nodes, and the cluster has 2",
            ),
            (|report| report.silent = vec!["gw-1".to_owned()], "gw-1 did not answer"),
            (|report| report.links[1].state = LinkState::Connecting, "the link to gw-2 is connecting"),
            (
                |report| report.members[2].open = Some(OpenReport { single_copy: 7, ..OpenReport::default() }),
                "7 slots have a single copy",
            ),
            (
                |report| report.members[0].open = Some(OpenReport { syncing: 9, ..OpenReport::default() }),
                "replicas of 9 slots are still being filled",
            ),
            (
                |report| {
                    let suspect = MemberReport { state: MemberState::Suspect, ..report.members[0].clone() };
                    report.members.push(suspect);
                },
                "gw-0 is suspect",
            ),
        ];
        for (change, why) in cases {
            let mut report = three();
            change(&mut report);
            let report = report.summarize();
            assert_eq!((report.safe_to_lose_one, report.unsafe_because.as_deref()), (false, Some(why)));
        }
    }

    #[test]
    fn a_link_to_a_node_that_is_gone_does_not_matter() {
        let mut report = three();
        report.members.push(MemberReport {
            node: "gw-3".to_owned(),
            state: MemberState::Down,
            ..report.members[0].clone()
        });
        report.links.push(LinkReport { node: "gw-3".to_owned(), rtt_us: 0, state: LinkState::Connecting });
        assert!(report.summarize().safe_to_lose_one);
    }
}
