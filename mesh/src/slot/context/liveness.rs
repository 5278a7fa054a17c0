//! Failure detection: decides from links, cluster views and heartbeats which incarnations of other nodes are alive.
//!
//! Invariants:
//! - An incarnation is permanently dead once a later one of the same node is known.
//! - A peer's silence is measured with this node's timers, and is reset if those timers were late: a node that was
//!   paused must not blame its peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    former_members::FormerMembers,
    timers::{LONG_PAUSE, RETRY},
};
use crate::{LANES, MemberState, NodeId, Table, View, wire::term::Incarnation};

/// A peer counts as reachable, and may join a replica set, for this long after its last message.
pub(crate) const REACHABLE_WITHIN: Duration = Duration::from_millis(700);
/// How long ownerless slots wait for peers that have not sent their terms yet.
const TERMS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that was paused reads its peers' messages before it proposes a term or gives up on a vote.
const RESUME_GRACE: Duration = Duration::from_millis(300);
/// A node gets that time at most this often, so that one which is always late still acts.
const RESUME_INTERVAL: Duration = Duration::from_secs(3);

/// Cluster membership, links and failure detection, as one shard sees them.
#[derive(Debug)]
pub(crate) struct Liveness {
    me: Incarnation,
    /// The ring of the latest view; `None` on a node without a mesh.
    table: Option<Arc<Table>>,
    /// The generation of each linked peer.
    links: BTreeMap<NodeId, u64>,
    /// The generations of the cluster members that can own slots, and of those that are leaving.
    members: BTreeMap<NodeId, u64>,
    leaving: BTreeMap<NodeId, u64>,
    former_members: FormerMembers,
    /// When data last arrived from each peer.
    last_seen: BTreeMap<NodeId, Instant>,
    /// Per linked peer: when its data last arrived after a silence of more than [`LONG_PAUSE`].
    long_silence_ended: BTreeMap<NodeId, Instant>,
    /// When this node last resumed from a pause.
    resumed_at: Option<Instant>,
    /// Per peer: the (shard, lane) pairs for which it has sent all its terms, and its shard count.
    terms_received: BTreeMap<NodeId, (BTreeSet<(u8, u8)>, u8)>,
    /// Whether every node that could know a slot's term has sent its terms, or the wait for them has timed out.
    settled: bool,
    unsettled_since: Option<Instant>,
    /// When the first cluster view arrived, and whether the cold-start wait that began then is still running.
    first_view_at: Option<Instant>,
    starting_up: bool,
    /// How long the node counts as just started after its first view.
    startup: Duration,
}

impl Liveness {
    pub(crate) fn new(me: Incarnation, startup: Duration) -> Liveness {
        Liveness {
            me,
            table: None,
            links: BTreeMap::new(),
            members: BTreeMap::new(),
            leaving: BTreeMap::new(),
            former_members: FormerMembers::default(),
            last_seen: BTreeMap::new(),
            long_silence_ended: BTreeMap::new(),
            resumed_at: None,
            terms_received: BTreeMap::new(),
            settled: false,
            unsettled_since: None,
            first_view_at: None,
            starting_up: true,
            startup,
        }
    }

    /// Updates the cluster membership from a view.
    pub(crate) fn note_view(&mut self, view: &View, now: Instant) {
        self.table = Some(view.table.clone());
        self.members = view.members.iter().map(|member| (member.node, member.generation)).collect();
        let draining = view.outside.iter().filter(|member| member.state != MemberState::Down);
        self.leaving = draining.map(|member| (member.node, member.generation)).collect();
        self.former_members.note_view(view.members.iter().chain(&view.outside).map(|member| member.node), now);
        let is_known = |node: &NodeId| self.links.contains_key(node) || !self.former_members.contains(*node, now);
        self.last_seen.retain(|node, _| is_known(node));
        self.update_settled(now);
    }

    /// Whether a node has been out of the cluster for so long that none of its publishes can arrive again.
    pub(crate) fn has_departed(&self, node: NodeId, now: Instant) -> bool {
        node != self.me.node && !self.is_linked(node) && self.former_members.contains(node, now)
    }

    /// Records a link to this generation of `node`. A new link counts as a heartbeat.
    pub(crate) fn link_up(&mut self, node: NodeId, generation: u64, now: Instant) {
        self.links.insert(node, generation);
        self.last_seen.insert(node, now);
    }

    /// Removes the link. The peer has to send its terms again on the next one.
    pub(crate) fn link_down(&mut self, node: NodeId) {
        self.links.remove(&node);
        self.terms_received.remove(&node);
        self.long_silence_ended.remove(&node);
    }

    /// Records that a message arrived from `node` at that time.
    pub(crate) fn note_seen(&mut self, node: NodeId, at: Instant) {
        let seen = self.last_seen.entry(node).or_insert(at);
        if *seen + LONG_PAUSE < at && self.links.contains_key(&node) {
            self.long_silence_ended.insert(node, at);
        }
        *seen = at.max(*seen);
    }

    /// Counts any bytes from a linked peer as a heartbeat. `last_received` returns when a peer's bytes last arrived.
    pub(crate) fn note_traffic(&mut self, last_received: impl Fn(NodeId) -> Option<Instant>) {
        let arrivals = Vec::from_iter(self.linked().filter_map(|node| Some((node, last_received(node)?))));
        arrivals.into_iter().for_each(|(node, at)| self.note_seen(node, at));
    }

    /// Whether data from `node` has just resumed after a long silence. Its messages may then be stale, because they may
    /// have been queued in the connection throughout a network partition.
    pub(crate) fn follows_long_silence(&self, node: NodeId, now: Instant) -> bool {
        self.long_silence_ended.get(&node).is_some_and(|at| now < *at + RETRY)
    }

    /// Restarts every failure timeout. After a pause of this node, the silence of its peers proves nothing.
    pub(super) fn reset_timeouts(&mut self, now: Instant) {
        self.last_seen.values_mut().for_each(|reachable| *reachable = now);
        self.note_resumed(now);
    }

    /// Records that this node has just resumed from a pause.
    pub(crate) fn note_resumed(&mut self, now: Instant) {
        self.resumed_at = self.resumed_at.filter(|at| now < *at + RESUME_INTERVAL).or(Some(now));
    }

    /// Whether this node may not have read the messages that arrived while it was paused.
    pub(crate) fn has_just_resumed(&self, now: Instant) -> bool {
        self.resumed_at.is_some_and(|at| now < at + RESUME_GRACE)
    }

    /// Whether a wait for a reply that began at `since` has timed out.
    pub(crate) fn has_waited(&self, since: Instant, timeout: Duration, now: Instant) -> bool {
        since + timeout <= now && !self.has_just_resumed(now)
    }

    /// Handles a peer's end marker: one of its shards has sent all its terms in that lane.
    pub(crate) fn handle_terms_sent(&mut self, from: NodeId, (shard, of): (u8, u8), lane: u8, now: Instant) {
        let (terms_received, shards) = self.terms_received.entry(from).or_default();
        *shards = of;
        terms_received.insert((shard, lane));
        self.update_settled(now);
    }

    /// Updates whether every live peer has sent its terms, or the wait for them has timed out.
    pub(super) fn update_settled(&mut self, now: Instant) {
        let me = self.me.node;
        let since = *self.first_view_at.get_or_insert(now);
        self.starting_up &= now < since + self.startup;
        let others: Vec<NodeId> =
            self.members.keys().chain(self.leaving.keys()).copied().filter(|node| *node != me).collect();
        let terms_received = others.iter().all(|node| self.has_sent_terms(*node));
        // A linked node that is not in the view yet could open the same slots as this node.
        let has_unlisted_peers = self.starting_up && self.links.keys().any(|node| !others.contains(node));
        if terms_received && !has_unlisted_peers && (!others.is_empty() || !self.starting_up) {
            self.unsettled_since = None;
            self.settled = true;
            return;
        }
        let since = *self.unsettled_since.get_or_insert(now);
        self.settled = !self.starting_up && since + TERMS_TIMEOUT <= now;
    }

    pub(crate) fn table(&self) -> Option<&Arc<Table>> {
        self.table.as_ref()
    }

    pub(crate) fn is_linked(&self, node: NodeId) -> bool {
        self.links.contains_key(&node)
    }

    /// The peers that have a link, in order.
    pub(crate) fn linked(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.links.keys().copied()
    }

    /// The incarnation at the other end of the link to `node`.
    pub(crate) fn linked_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.links.get(&node).map(|generation| Incarnation { node, generation: *generation })
    }

    /// Whether a link leads to exactly this incarnation.
    pub(crate) fn reaches(&self, incarnation: Incarnation) -> bool {
        self.links.get(&incarnation.node) == Some(&incarnation.generation)
    }

    /// Whether this incarnation is in the ring of the latest view.
    pub(crate) fn is_member(&self, incarnation: Incarnation) -> bool {
        self.members.get(&incarnation.node) == Some(&incarnation.generation)
    }

    /// The incarnation of `node`, if that node is in the cluster but outside the ring.
    pub(crate) fn leaving(&self, node: NodeId) -> Option<Incarnation> {
        self.leaving.get(&node).map(|generation| Incarnation { node, generation: *generation })
    }

    /// Whether a frame or heartbeat arrived from `node` within [`REACHABLE_WITHIN`].
    pub(crate) fn is_responsive(&self, node: NodeId, now: Instant) -> bool {
        self.last_seen.get(&node).is_some_and(|at| *at + REACHABLE_WITHIN > now)
    }

    /// The node's current generation; `None` if the node is not in the cluster.
    pub(crate) fn generation(&self, node: NodeId) -> Option<u64> {
        let linked = self.links.get(&node);
        linked.or_else(|| self.members.get(&node)).or_else(|| self.leaving.get(&node)).copied()
    }

    /// Whether the incarnation is dead: its node has restarted or is no longer in the cluster.
    pub(crate) fn is_gone(&self, incarnation: Incarnation) -> bool {
        if incarnation.node == self.me.node {
            return incarnation.generation != self.me.generation;
        }
        // A node that has just started may not know all its peers yet.
        self.generation(incarnation.node).map_or(!self.starting_up, |known| known > incarnation.generation)
    }

    /// Whether the incarnation is dead or has sent nothing for the duration `long`.
    pub(crate) fn is_silent(&self, incarnation: Incarnation, long: Duration, now: Instant) -> bool {
        self.is_gone(incarnation) || self.last_seen.get(&incarnation.node).is_none_or(|at| *at + long <= now)
    }

    /// The reachable members that may join the slot's replica set, with the ring's choices first.
    pub(crate) fn candidates(&self, number: u16, now: Instant) -> Vec<Incarnation> {
        let ring = self.table.iter().flat_map(|table| table.replica_set(number)).flatten();
        let mut nodes: Vec<NodeId> = Vec::new();
        for node in ring.chain(self.members.keys().copied()) {
            if node != self.me.node && !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        let is_reachable = |incarnation: &Incarnation| {
            self.members.contains_key(&incarnation.node) && !self.is_silent(*incarnation, REACHABLE_WITHIN, now)
        };
        nodes.into_iter().filter_map(|node| self.linked_incarnation(node)).filter(is_reachable).collect()
    }

    /// Whether this node is draining and no other member is reachable, as when the whole cluster shuts down. Then no
    /// slot changes its term, so that each owner and its replica save the same one.
    pub(crate) fn is_stopping(&self, now: Instant) -> bool {
        self.is_draining() && !self.members.keys().any(|node| self.is_responsive(*node, now))
    }

    /// Whether the terms of all peers are known, no node is leaving, and every other member is linked and responsive.
    pub(crate) fn is_calm(&self, now: Instant) -> bool {
        let is_well = |(&node, &generation): (&NodeId, &u64)| {
            node == self.me.node || (self.reaches(Incarnation { node, generation }) && self.is_responsive(node, now))
        };
        let is_steady = self.settled && !self.is_draining() && self.leaving.is_empty();
        is_steady && self.members.iter().all(is_well)
    }

    pub(crate) fn is_draining(&self) -> bool {
        !self.members.contains_key(&self.me.node)
    }

    pub(crate) fn has_sent_terms(&self, node: NodeId) -> bool {
        let complete = |(terms_received, of): &(BTreeSet<(u8, u8)>, u8)| {
            terms_received.len() >= usize::from(*of) * usize::from(LANES)
        };
        self.terms_received.get(&node).is_some_and(complete)
    }

    /// Whether every peer has sent its terms, or the wait for them has timed out.
    pub(crate) fn is_settled(&self) -> bool {
        self.settled
    }

    /// Whether the cluster has other members, and all of them have sent their terms.
    pub(crate) fn knows_all_terms(&self) -> bool {
        self.members.keys().any(|node| *node != self.me.node) && self.unsettled_since.is_none()
    }

    /// Whether this node has just started, and may not know all its peers yet.
    pub(crate) fn is_starting(&self) -> bool {
        self.starting_up
    }

    #[cfg(test)]
    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }
}
