//! The nodes and workers that have had a fault, and the clients that depend on them. Any other client is a bystander.

use std::collections::BTreeSet;

use mesh::{Table, room::RoomKey};

use super::plan::{CLIENTS, DOCUMENTS, Features};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Process {
    Node(usize),
    Worker(usize),
}

pub(super) struct Faults {
    features: Features,
    faulty: BTreeSet<Process>,
    /// The processes that have served each client's connection or, with `route_by`, each document.
    used: [BTreeSet<Process>; CLIENTS],
    /// The processes that have served the earlier connections of each client's session.
    used_before: [BTreeSet<Process>; CLIENTS],
    /// The rooms of the events that a sender could not keep for a node.
    lossy_rooms: BTreeSet<String>,
}

impl Faults {
    pub(super) fn new(features: Features) -> Faults {
        let (faulty, used, used_before, lossy_rooms) = Default::default();
        Faults { features, faulty, used, used_before, lossy_rooms }
    }

    pub(super) fn insert(&mut self, process: Process) {
        self.faulty.insert(process);
    }

    pub(super) fn note_loss(&mut self, room: &str) {
        self.lossy_rooms.insert(room.to_owned());
    }

    pub(super) fn note_connection(&mut self, client: usize, node: usize) {
        if !self.features.route_by {
            self.used_before[client].append(&mut self.used[client]);
        }
        self.note_use(client, Process::Node(node));
    }

    pub(super) fn note_session(&mut self, client: usize) {
        self.used_before[client].clear();
    }

    pub(super) fn note_use(&mut self, client: usize, process: Process) {
        self.used[self.group_of(client)].insert(process);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.faulty.is_empty()
    }

    pub(super) fn has(&self, process: Process) -> bool {
        self.faulty.contains(&process)
    }

    pub(super) fn has_any_node(&self) -> bool {
        self.faulty.iter().any(|process| matches!(process, Process::Node(_)))
    }

    pub(super) fn has_lost(&self, room: &str) -> bool {
        self.lossy_rooms.contains(room)
    }

    /// Whether the owner or the replica of a room has had a fault.
    pub(super) fn concern_slot_of(&self, room: &str, table: &Table) -> bool {
        let slot = RoomKey::new("/", room).slot();
        let holders = table.replica_set(slot);
        holders.into_iter().take(2).flatten().any(|node| self.has(Process::Node(node.0.into())))
    }

    pub(super) fn concern(&self, client: usize) -> bool {
        !self.used[self.group_of(client)].is_disjoint(&self.faulty)
    }

    /// Whether a client has recovered its session from a node or worker that has had a fault.
    pub(super) fn concern_past_of(&self, client: usize) -> bool {
        !self.used_before[client].is_disjoint(&self.faulty)
    }

    pub(super) fn concern_past_worker_of(&self, client: usize) -> bool {
        self.used_before[client].intersection(&self.faulty).any(|process| matches!(process, Process::Worker(_)))
    }

    /// The output for the members of a history room waits for its order, in which every process takes part.
    pub(super) fn may_delay(&self, client: usize) -> bool {
        self.concern(client) || (self.features.history && !self.is_empty())
    }

    fn group_of(&self, client: usize) -> usize {
        if self.features.route_by { client % DOCUMENTS } else { client }
    }
}
