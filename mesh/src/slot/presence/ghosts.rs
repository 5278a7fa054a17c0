//! The presence grace period: members of an unreachable node stay listed for a while, so that a short partition causes
//! no leave and join events.
//!
//! Invariants:
//! - Only the owner removes members whose grace period has ended, so all nodes see the same order.
//! - A node that reconnects is queried for its members. A new incarnation has none of the old members.
//! - A list with members in their grace period is reported as partial (`Roster::partial`).

use std::{collections::BTreeSet, time::Instant};

use super::{Effect, Member, Presence};
use crate::{NodeId, room::RoomKey, wire::presence::Said};

impl Presence {
    /// Starts a full grace period for the members of `node`, replacing any running one.
    pub(super) fn haunt(&mut self, node: NodeId, now: Instant) {
        self.ghosts.insert(node, now + self.ghost);
    }

    /// Starts the grace period for a node that has not reported its members. A running period is not extended for a
    /// node outside the view, so that moving slots cannot keep a dead node's members listed.
    pub(super) fn begin_haunting(&mut self, node: NodeId, now: Instant) {
        if self.here.contains(&node) || !self.ghosts.contains_key(&node) {
            self.haunt(node, now);
        }
    }

    /// Starts the grace period for the nodes that left the view, even if their links still seem to be up.
    pub(super) fn handle_members(&mut self, here: BTreeSet<NodeId>, now: Instant) {
        let before = std::mem::replace(&mut self.here, here);
        let gone: Vec<NodeId> = before.difference(&self.here).filter(|node| **node != self.me).copied().collect();
        gone.into_iter().for_each(|node| self.haunt(node, now));
    }

    /// Queries a reconnected node about the rooms in which its members are unconfirmed. If it has no members left in
    /// such a room, it would not report that unprompted.
    pub(super) fn ask_ghosts(&mut self, node: NodeId) {
        let me = self.me;
        let owned = self.rolls.iter().filter(|(_, roll)| roll.owner == Some(me));
        let ghosts = owned.filter_map(|(room, roll)| Some((room.clone(), roll.unheard(me).remove(&node)?)));
        for (room, member) in ghosts.collect::<Vec<_>>() {
            self.ask_about(node, &room, &member);
        }
    }

    /// Records the generation of `node`. If the node has restarted, removes the members of its previous incarnation.
    pub(super) fn handle_generation(&mut self, node: NodeId, generation: u64) {
        let before = self.generations.insert(node, generation);
        if before.is_some_and(|before| before != generation) {
            self.ghosts.remove(&node);
            self.dismiss_members(node, true);
        }
    }

    /// Handles a node's notice that it now reports to another owner. Its members enter their grace period here until it
    /// resends them.
    pub(super) fn handle_elsewhere(&mut self, node: NodeId, room: &RoomKey, now: Instant) {
        let me = self.me;
        let Some(roll) = self.rolls.get_mut(room).filter(|roll| roll.owner == Some(me)) else { return };
        roll.nodes.remove(&node);
        roll.owed.remove(&node);
        roll.incoming.forget(node);
        if !roll.ids_of(node).is_empty() {
            self.haunt(node, now);
        }
        self.forget_if_unused(room);
    }

    /// Prompts a node to resend its members of a room, by sending it an out-of-sequence change about one of them.
    pub(super) fn ask_about(&mut self, node: NodeId, room: &RoomKey, Member { id, body }: &Member) {
        let said = Said::Change { seq: 0, node: node.0, id: id.as_bytes(), body: Some(body.as_bytes()) };
        self.effects.push_back(Effect::Send { to: node, room: room.clone(), bytes: said.encode(room) });
    }

    /// Removes the members whose grace period has ended.
    pub(super) fn lay_ghosts(&mut self, now: Instant) {
        if self.settle_at.is_some() {
            // Their nodes may still confirm them while the lists are withheld.
            return;
        }
        let over: Vec<NodeId> = self.ghosts.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        for node in over {
            self.ghosts.remove(&node);
            self.dismiss_members(node, false);
        }
    }

    /// On a new owner: lists the members of unreachable nodes that another subscriber passed on. Nodes that have
    /// reported their own members are skipped.
    pub(super) fn adopt_ghosts(&mut self, room: &RoomKey, members: Vec<(NodeId, Member)>) {
        if self.settle_at.is_none() {
            return;
        }
        for (node, member) in members {
            let spoke = self.knows(node, room);
            if node != self.me && !spoke && self.ghosts.contains_key(&node) {
                // If the list is full, skip the member. Its node is unreachable and cannot be notified.
                let _ = self.list(room, node, member);
            }
        }
    }

    /// Removes the members of `node` from the rooms in which it has not confirmed them, or from every room if `all`.
    fn dismiss_members(&mut self, node: NodeId, all: bool) {
        let me = self.me;
        let owned = self.rolls.iter().filter(|(_, roll)| roll.owner == Some(me));
        let meant = owned.filter(|(_, roll)| all || !roll.nodes.contains(&node));
        let rooms: Vec<RoomKey> = meant.map(|(room, _)| room.clone()).collect();
        for room in rooms {
            if let Some(roll) = self.rolls.get_mut(&room) {
                roll.nodes.remove(&node);
                roll.owed.remove(&node);
            }
            for id in self.rolls.get(&room).map(|roll| roll.ids_of(node)).unwrap_or_default() {
                self.unlist(&room, &id);
            }
            self.forget_if_unused(&room);
        }
    }
}
