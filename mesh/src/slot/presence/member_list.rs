//! The presence list of one room on one node.
//!
//! Invariants:
//! - `own` holds this node's members, and `listed` the list that clients see.
//! - `listed` changes only on the owner, or through the owner's messages.
//! - The list holds at most `MEMBERS_MAX` members and `BYTES_MAX` bytes, unless it is a list of `users`.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    ops::Bound,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::parts::{Incoming, MEMBERS_MAX};
use crate::{
    NodeId,
    slot::{
        api::{Change, Member},
        log::Shards,
        pending::PendingJoin,
    },
};

/// The most bytes listed per room. The list must fit in one packet, and every node may hold a copy.
pub(super) const BYTES_MAX: usize = 2 * 1024 * 1024;

/// The error for a presence list that is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListFull;

/// The state of a subscriber's list relative to the owner's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    /// Waiting for the full list, and ignoring changes until it arrives. `requested_at` is when the local members were
    /// sent to the owner; `None` if they still have to be sent.
    Subscribing { requested_at: Option<Instant> },
    /// The list is current, and changes are applied as they arrive.
    Live,
}

#[derive(Debug)]
struct Listed {
    node: NodeId,
    body: ByteString,
}

#[derive(Debug)]
struct Own {
    shard: u8,
    body: ByteString,
}

/// One room's presence list, with the local members and the state of its replication.
#[derive(Debug)]
pub(super) struct MemberList {
    pub(super) owner: Option<NodeId>,
    pub(super) stream: Stream,
    /// The sequence number of the newest change.
    pub(super) seq: u64,
    /// Joins that wait for their member to appear in a complete list.
    pub(super) waiting: Vec<(ByteString, PendingJoin)>,
    /// On the owner: the nodes that have sent their members and receive changes.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The nodes in `nodes` that have not received the full list yet.
    pub(super) awaiting_list: BTreeSet<NodeId>,
    pub(super) incoming: Incoming,
    own: BTreeMap<ByteString, Own>,
    own_by_shard: BTreeMap<u8, usize>,
    listed: BTreeMap<ByteString, Listed>,
    /// The number of listed members of each node that has any.
    listed_by_node: BTreeMap<NodeId, usize>,
    bytes: usize,
}

impl MemberList {
    pub(super) fn new(owner: Option<NodeId>) -> MemberList {
        MemberList {
            owner,
            stream: Stream::Subscribing { requested_at: None },
            seq: 0,
            waiting: Vec::new(),
            nodes: BTreeSet::new(),
            awaiting_list: BTreeSet::new(),
            incoming: Incoming::default(),
            own: BTreeMap::new(),
            own_by_shard: BTreeMap::new(),
            listed: BTreeMap::new(),
            listed_by_node: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Adds a local member, or updates its shard. Returns whether the member is new.
    pub(super) fn add_own(&mut self, member: Member, shard: u8) -> bool {
        let before = self.remove_own(&member.id);
        let is_new = before.is_none();
        self.own.insert(member.id, Own { shard, body: before.unwrap_or(member.body) });
        *self.own_by_shard.entry(shard).or_default() += 1;
        is_new
    }

    /// Whether the local member is now on a shard other than `from`.
    pub(super) fn has_moved(&self, id: &ByteString, from: u8) -> bool {
        self.own.get(id).is_some_and(|own| own.shard != from)
    }

    /// Removes a local member and returns its public data.
    pub(super) fn remove_own(&mut self, id: &ByteString) -> Option<ByteString> {
        let Own { shard, body } = self.own.remove(id)?;
        count_down(&mut self.own_by_shard, &shard);
        Some(body)
    }

    pub(super) fn own_members(&self) -> Vec<Member> {
        self.own.iter().map(|(id, own)| Member { id: id.clone(), body: own.body.clone() }).collect()
    }

    /// The shards of this node that have presence members in the room.
    pub(super) fn shards(&self) -> Shards {
        let mut shards = Shards::default();
        self.own_by_shard.keys().for_each(|shard| shards.insert(*shard));
        shards
    }

    pub(super) fn listed(&self, id: &ByteString) -> Option<(NodeId, Member)> {
        self.listed.get(id).map(|listed| (listed.node, Member { id: id.clone(), body: listed.body.clone() }))
    }

    pub(super) fn is_listed_by(&self, node: NodeId, id: &ByteString) -> bool {
        self.listed.get(id).is_some_and(|listed| listed.node == node)
    }

    /// All listed members, each with its node.
    pub(super) fn all(&self) -> impl Iterator<Item = (NodeId, Member)> {
        self.listed.iter().map(|(id, listed)| (listed.node, Member { id: id.clone(), body: listed.body.clone() }))
    }

    /// The listed ids from `first` on, in order.
    pub(super) fn ids_from<'a>(&'a self, first: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.listed.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(id, _)| &**id)
    }

    /// The public data of all listed members.
    pub(super) fn bodies(&self) -> Vec<ByteString> {
        self.listed.values().map(|listed| listed.body.clone()).collect()
    }

    pub(super) fn has_members_of(&self, node: NodeId) -> bool {
        self.listed_by_node.contains_key(&node)
    }

    pub(super) fn ids_of(&self, node: NodeId) -> Vec<ByteString> {
        self.listed.iter().filter(|(_, listed)| listed.node == node).map(|(id, _)| id.clone()).collect()
    }

    /// Listed members of `node` that are not among `members`.
    pub(super) fn stale_ids(&self, node: NodeId, members: &[Member]) -> Vec<ByteString> {
        let known: HashSet<&ByteString> = members.iter().map(|member| &member.id).collect();
        self.ids_of(node).into_iter().filter(|id| !known.contains(id)).collect()
    }

    /// The other nodes that have listed members but have not confirmed them, each with one such member.
    pub(super) fn unconfirmed(&self, me: NodeId) -> BTreeMap<NodeId, Member> {
        let unconfirmed = self.all().filter(|(node, _)| *node != me && !self.nodes.contains(node));
        unconfirmed.collect()
    }

    /// Whether one of `nodes` has listed members that it has not confirmed.
    pub(super) fn has_unconfirmed_from(&self, nodes: &BTreeMap<NodeId, Instant>) -> bool {
        let unconfirmed = |node: &NodeId| nodes.contains_key(node) && !self.nodes.contains(node);
        self.listed_by_node.keys().any(unconfirmed)
    }

    /// Whether one more member can be listed.
    pub(super) fn fits(&self, member: &Member) -> Result<(), ListFull> {
        let fits = self.listed.len() < MEMBERS_MAX && self.bytes + entry_bytes(&member.id, &member.body) <= BYTES_MAX;
        if fits { Ok(()) } else { Err(ListFull) }
    }

    /// Adds or removes a member, and returns whether clients must be notified. A member that moves to another node with
    /// the same id and data causes no event.
    pub(super) fn apply(&mut self, node: NodeId, change: &Change) -> bool {
        let Member { id, body } = &change.member;
        let before = if change.joined {
            self.bytes += entry_bytes(id, body);
            *self.listed_by_node.entry(node).or_default() += 1;
            self.listed.insert(id.clone(), Listed { node, body: body.clone() })
        } else {
            self.listed.remove(id)
        };
        if let Some(before) = &before {
            self.bytes -= entry_bytes(id, &before.body);
            count_down(&mut self.listed_by_node, &before.node);
        }
        !change.joined || before.is_none_or(|before| before.body != *body)
    }

    /// Replaces the list with `members`, and returns the changes that clients must be notified of.
    pub(super) fn replace(&mut self, members: Vec<(NodeId, Member)>) -> Vec<Change> {
        let complete: HashSet<&ByteString> = members.iter().map(|(_, member)| &member.id).collect();
        let gone = self.all().filter(|(_, member)| !complete.contains(&member.id));
        let gone: Vec<(NodeId, Change)> = gone.map(|(node, member)| (node, Change { member, joined: false })).collect();
        let come = members.into_iter().filter(|(node, member)| !self.is_listed_by(*node, &member.id));
        let come: Vec<(NodeId, Change)> = come.map(|(node, member)| (node, Change { member, joined: true })).collect();
        let changes = gone.into_iter().chain(come);
        changes.filter_map(|(node, change)| self.apply(node, &change).then_some(change)).collect()
    }

    /// Resets the replication state after a change of owner.
    pub(super) fn reset_replication(&mut self) {
        self.stream = Stream::Subscribing { requested_at: None };
        self.nodes.clear();
        self.awaiting_list.clear();
        self.incoming = Incoming::default();
    }

    /// On the owner: stops sending changes to `node` until it resends its members.
    pub(super) fn unsubscribe(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.awaiting_list.remove(&node);
    }

    /// Removes and returns the waiting joins of this member.
    pub(super) fn take_waiting(&mut self, id: &ByteString) -> Vec<PendingJoin> {
        self.take_joins(|_, waiting, _| waiting == id)
    }

    /// Removes and returns the joins whose member is listed.
    pub(super) fn take_ready(&mut self) -> Vec<PendingJoin> {
        self.take_joins(|listed, id, _| listed.contains_key(id))
    }

    /// Removes and returns the joins that have timed out.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Vec<PendingJoin> {
        self.take_joins(|_, _, join| join.deadline <= now)
    }

    fn take_joins(
        &mut self,
        wanted: impl Fn(&BTreeMap<ByteString, Listed>, &ByteString, &PendingJoin) -> bool,
    ) -> Vec<PendingJoin> {
        let all = std::mem::take(&mut self.waiting).into_iter();
        let (taken, rest) = all.partition(|(id, join)| wanted(&self.listed, id, join));
        self.waiting = rest;
        let taken: Vec<(ByteString, PendingJoin)> = taken;
        taken.into_iter().map(|(_, join)| join).collect()
    }

    /// Whether the local members must be sent or resent to the owner.
    pub(super) fn is_due(&self, now: Instant, retry: Duration) -> bool {
        match self.stream {
            Stream::Subscribing { requested_at } => requested_at.is_none_or(|at| at + retry <= now),
            Stream::Live => false,
        }
    }

    /// Whether a join or the subscription is waiting, so that the room needs a retry.
    pub(super) fn is_waiting(&self, me: NodeId) -> bool {
        !self.waiting.is_empty() || (self.owner != Some(me) && self.stream != Stream::Live)
    }

    /// Whether the list can be dropped: it has no local members or joins, and nothing that an owner must keep.
    pub(super) fn is_unused(&self, me: NodeId) -> bool {
        let lists = self.owner == Some(me) && !(self.listed.is_empty() && self.nodes.is_empty());
        self.own.is_empty() && self.waiting.is_empty() && !lists
    }
}

/// Decrements a count, and removes it at zero.
fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

fn entry_bytes(id: &ByteString, body: &ByteString) -> usize {
    id.len() + body.len()
}
