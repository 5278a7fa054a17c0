//! The presence grace period: members of an unreachable node stay listed for a while, so that a short partition causes
//! no leave and join events.
//!
//! Invariants:
//! - Only the owner removes members whose grace period has ended, so all nodes see the same order.
//! - A node that reconnects is queried for its members. A new incarnation has none of the old members.
//! - A list with members in their grace period is reported as partial (`Roster::partial`).

use std::{collections::BTreeSet, time::Instant};

use super::{Effect, Presence};
use crate::{NodeId, room::RoomKey, slot::api::Member, wire::presence::PresenceMessage};

impl Presence {
    /// Starts a full grace period for the members of `node`, replacing any running one.
    pub(super) fn start_grace(&mut self, node: NodeId, now: Instant) {
        self.grace_deadlines.insert(node, now + self.grace_period);
    }

    /// Starts the grace period for a node that has not reported its members. A running period is not extended for a
    /// node outside the view, so that moving slots cannot keep a dead node's members listed.
    pub(super) fn ensure_grace(&mut self, node: NodeId, now: Instant) {
        if self.view_nodes.contains(&node) || !self.grace_deadlines.contains_key(&node) {
            self.start_grace(node, now);
        }
    }

    /// Updates the set of nodes in the view. Starts the grace period for the members of each node that left it, even if
    /// its link still seems to be up.
    pub(super) fn handle_members(&mut self, here: BTreeSet<NodeId>, now: Instant) {
        let before = std::mem::replace(&mut self.view_nodes, here);
        let gone: Vec<NodeId> = before.difference(&self.view_nodes).filter(|node| **node != self.me).copied().collect();
        gone.into_iter().for_each(|node| self.start_grace(node, now));
    }

    /// Requests that a reconnected node resend its members of each room in which they are unconfirmed. A node with no
    /// members left in such a room would otherwise never report that.
    pub(super) fn query_unconfirmed(&mut self, node: NodeId) {
        let me = self.me;
        let owned = self.lists.iter().filter(|(_, list)| list.owner == Some(me));
        let unconfirmed = owned.filter_map(|(room, list)| Some((room.clone(), list.unconfirmed(me).remove(&node)?)));
        for (room, member) in unconfirmed.collect::<Vec<_>>() {
            self.prompt_resend(node, &room, &member);
        }
    }

    /// Records the generation of `node`. If the node has restarted, removes the members of its previous incarnation.
    pub(super) fn handle_generation(&mut self, node: NodeId, generation: u64) {
        let before = self.generations.insert(node, generation);
        if before.is_some_and(|before| before != generation) {
            self.grace_deadlines.remove(&node);
            self.remove_members_of(node, true);
        }
    }

    /// Handles a node's notice that it now reports to another owner. Its members enter their grace period here until it
    /// resends them.
    pub(super) fn handle_elsewhere(&mut self, node: NodeId, room: &RoomKey, now: Instant) {
        let Some(list) = self.lists.get_mut(room).filter(|list| list.owner == Some(self.me)) else { return };
        list.unsubscribe(node);
        list.incoming.forget(node);
        if list.has_members_of(node) {
            self.start_grace(node, now);
        }
        self.forget_if_unused(room);
    }

    /// Prompts a node to resend its members of a room, by sending it an out-of-sequence change about one of them.
    pub(super) fn prompt_resend(&mut self, node: NodeId, room: &RoomKey, Member { id, body }: &Member) {
        let message = PresenceMessage::Change { seq: 0, node: node.0, id: id.as_bytes(), body: Some(body.as_bytes()) };
        self.effects.push_back(Effect::Send { to: node, room: room.clone(), bytes: message.encode(room) });
    }

    /// Removes the members whose grace period has ended.
    pub(super) fn expire_grace(&mut self, now: Instant) {
        if self.settle_at.is_some() {
            // Remove no member yet: nodes may confirm their members until `settle_at`.
            return;
        }
        let over: Vec<NodeId> =
            self.grace_deadlines.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        for node in over {
            self.grace_deadlines.remove(&node);
            self.remove_members_of(node, false);
        }
    }

    /// On a new owner: lists the members of unreachable nodes that another subscriber passed on. Nodes that have
    /// reported their own members are skipped.
    pub(super) fn adopt_unreachable_members(&mut self, room: &RoomKey, members: Vec<(NodeId, Member)>) {
        if self.settle_at.is_none() {
            return;
        }
        for (node, member) in members {
            let has_reported = self.is_synced_with(node, room);
            if node != self.me && !has_reported && self.grace_deadlines.contains_key(&node) {
                // If the list is full, skip the member. Its node is unreachable and cannot be notified.
                let _ = self.add_member(room, node, member);
            }
        }
    }

    /// Removes the members of `node` from the rooms in which it has not confirmed them, or from every room if `all`.
    fn remove_members_of(&mut self, node: NodeId, all: bool) {
        for room in self.rooms_of(self.me, |_, list| all || !list.nodes.contains(&node)) {
            let Some(list) = self.lists.get_mut(&room) else { continue };
            list.unsubscribe(node);
            for id in list.ids_of(node) {
                self.remove_member(&room, &id);
            }
            self.forget_if_unused(&room);
        }
    }
}
