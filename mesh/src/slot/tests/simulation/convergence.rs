//! Waits for the cluster to converge after the faults, and runs the final checks.
//!
//! Invariant: convergence requires only what the protocol guarantees once all faults have ended.

use super::{BTreeMap, ClientRequest, Input, Key, LinkState, LogPosition, Ms, Simulation, Slots, probe};
use crate::slot::Census;

/// How long the cluster may take to converge after the last fault has ended.
pub(super) const CONVERGES_WITHIN: Ms = 30_000;

impl Simulation {
    /// Describes each way in which the cluster has not converged yet. Empty once it has.
    pub(super) fn unconverged(&mut self) -> Vec<String> {
        let mut unconverged = Vec::new();
        let up = self.running_nodes();
        if !self.is_agreed() {
            unconverged.push("views differ".to_owned());
        }
        for a in &up {
            for b in up.iter().filter(|b| *b != a) {
                if !self.network.link(*a, *b).is_some_and(|(link, _)| link.states == [LinkState::Up; 2]) {
                    unconverged.push(format!("no link N{a} N{b}"));
                }
            }
        }
        let slots = u32::try_from(self.used_slots().len()).unwrap();
        let census = self.census();
        let (two, three) = (u32::from(up.len() > 1), u32::from(up.len() > 2));
        let wanted = Census {
            owned: slots,
            single_copy: slots * (1 - two),
            replica_in_sync: slots * two,
            replica_syncing: 0,
            witness: slots * three,
        };
        if census != wanted {
            unconverged.push(format!("{census:?}, expected {wanted:?}"));
            for (at, slots) in self.nodes.iter().enumerate().filter_map(|(at, node)| Some((at, node.slots.as_ref()?))) {
                unconverged.extend(
                    probe::owned_terms(slots)
                        .map(|(slot, term)| format!("N{at} owns {slot}: {}", probe::describe_term(&term))),
                );
            }
        }
        for (client, publisher) in self.publishers.iter().enumerate() {
            if !self.publishing && !publisher.open.is_empty() {
                unconverged.push(format!("publisher {client} waits for {:?}", publisher.open));
            }
        }
        for (at, slots) in self.nodes.iter().enumerate().filter_map(|(at, node)| Some((at, node.slots.as_ref()?))) {
            if probe::offered(slots) > 0 {
                unconverged.push(format!("N{at} has unreconciled frames of slots that other nodes own"));
            }
            if probe::owned_terms(slots).any(|(slot, _)| !slots.cx.disk.is_sorted(slot)) {
                unconverged.push(format!("N{at} owns unsorted slots"));
            }
            if slots.cx.timers.now().is_some_and(|now| !slots.unserved(now).is_empty()) {
                unconverged.push(format!("N{at} has unserved slots"));
            }
            match probe::incomplete(slots) {
                0 => {}
                rooms => unconverged.push(format!("N{at} is missing frames of {rooms} rooms")),
            }
        }
        let out = self.members.iter().enumerate().filter(|(_, member)| member.segment.is_none() && !member.rejoins);
        unconverged.extend(out.map(|(client, _)| format!("member {client} is not in its room")));
        unconverged
    }

    /// The sum of the slot counts of all running nodes.
    pub(super) fn census(&self) -> Census {
        let mut sum = Census::default();
        for census in self.running_slots().map(Slots::census) {
            sum.owned += census.owned;
            sum.single_copy += census.single_copy;
            sum.replica_in_sync += census.replica_in_sync;
            sum.replica_syncing += census.replica_syncing;
            sum.witness += census.witness;
        }
        sum
    }

    /// Waits until the cluster has converged. Reports a violation after `most`.
    pub(super) fn converge(&mut self, most: Ms) -> Option<()> {
        let mut since = self.now;
        loop {
            self.pass(200)?;
            let back = (0..self.plan.ends_with).all(|at| self.nodes[at].is_up() && self.nodes[at].draining.is_none());
            if !back {
                // A node that is draining or has not restarted yet counts as a fault that has not ended.
                since = self.now;
            }
            let unconverged = self.unconverged();
            if unconverged.is_empty() && back {
                return Some(());
            }
            if self.now > since + most {
                self.checker.report(format!("stuck: {most} ms after the last fault ended: {}", unconverged.join("; ")));
                return None;
            }
        }
    }

    /// Runs the final checks on every room's history from every node, and on what the members received. Returns each
    /// room's epoch.
    pub(super) fn final_checks(&mut self) -> Vec<u64> {
        self.plan.requests_lost = 0;
        for client in 0..self.members.len() {
            self.end_segment(client, true);
        }
        for (client, publisher) in self.publishers.iter().enumerate() {
            for seq in publisher.open.keys() {
                self.checker.messages.get_mut(&Key::of(client, *seq)).unwrap().unknown = true;
            }
        }
        let mut requests = Vec::new();
        for room in 0..self.rooms.len() {
            for at in self.running_nodes() {
                let request_id = self.new_request(ClientRequest::Reading, 0);
                self.input(at, Input::History { room, request_id });
                requests.push((room, at, request_id.token));
            }
        }
        self.pass(3_000);
        let mut finals: BTreeMap<usize, (u64, Vec<(LogPosition, Key)>)> = BTreeMap::new();
        for (room, at, token) in requests {
            let Some(Ok(history)) = self.readings.remove(&(at, token)) else {
                self.checker.report(format!("node {at} failed to read room {room}"));
                continue;
            };
            let frames = history.frames.iter();
            let frames: Vec<(LogPosition, Key)> =
                frames.filter_map(|frame| Some(((frame.lineage, frame.n), Key::decode(&frame.payload)?))).collect();
            let is = (history.lineage, frames);
            match finals.get(&room) {
                Some(first) if *first != is => {
                    let (a, b) = (first.1.len(), is.1.len());
                    self.checker
                        .report(format!("node {at} returns a different history of room {room}: {a} and {b} frames"));
                }
                Some(_) => {}
                None => drop(finals.insert(room, is)),
            }
        }
        let alive = self.alive();
        let mut epochs = Vec::new();
        for (room, (epoch, frames)) in finals {
            for (place, key) in &frames {
                let slot = self.rooms[room].slot();
                self.checker.record_delivery(room, slot, *place, *key);
            }
            self.checker.check_room(room, epoch, &frames, &alive);
            epochs.push(epoch);
        }
        self.checker.check_segments();
        epochs
    }
}
