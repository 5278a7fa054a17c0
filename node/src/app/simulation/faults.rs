//! The nodes and workers that have had a fault, and the clients that depend on them. Any other client is a bystander.
//!
//! Invariant: a fault excuses nothing that happens more than [`REPAIR_TIME`] after its end, apart from the closes
//! of [`DOUBT_TIME`].

use std::collections::{BTreeMap, BTreeSet};

use mesh::{Table, room::RoomKey};

use super::plan::{CLIENTS, DOCUMENTS, Features, Ms};

/// How long after the end of a fault the nodes may still delay or close clients because of it. After faults of two
/// nodes, a slot waits 5 s for a vote before it begins a new epoch.
const REPAIR_TIME: Ms = 7_000;
/// A gap in a room can close its members this much later: at the owner's next digest, or at the room's first event of
/// the HTTP API.
const DOUBT_TIME: Ms = 16_000;
/// The other nodes give up the feed of a dead node's emitters after this time.
pub(super) const FEED_TIMEOUT: Ms = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Process {
    Node(usize),
    Worker(usize),
    /// The streams of carried links from and to a node. Their fault delays broadcasts, and excuses no close.
    Streams(usize),
    /// The feed of a node's emitters.
    Feed(usize),
}

pub(super) struct Faults {
    features: Features,
    /// Each process with the time at which its last fault ends.
    faulty: BTreeMap<Process, Ms>,
    doubts_end: Ms,
    /// The processes that have served each client's connection or, with `route_by`, each document.
    used: [BTreeSet<Process>; CLIENTS],
    /// The processes that have served the earlier connections of each client's session.
    used_before: [BTreeSet<Process>; CLIENTS],
    /// The rooms of the events that a worker could not keep for a node, each with that worker.
    lossy_rooms: BTreeSet<(String, usize)>,
}

impl Faults {
    pub(super) fn new(features: Features) -> Faults {
        let (faulty, used, used_before, lossy_rooms) = Default::default();
        Faults { features, faulty, doubts_end: 0, used, used_before, lossy_rooms }
    }

    pub(super) fn insert(&mut self, process: Process, until: Ms) {
        let end = self.faulty.entry(process).or_default();
        *end = until.max(*end);
        if matches!(process, Process::Node(_)) {
            self.doubts_end = self.doubts_end.max(until + REPAIR_TIME + DOUBT_TIME);
        }
    }

    /// Gives `dependent` the fault of `process`, if that has one.
    pub(super) fn pass_on(&mut self, process: Process, dependent: Process) {
        if let Some(&until) = self.faulty.get(&process) {
            self.insert(dependent, until);
        }
    }

    /// Forgets the faults that the nodes have had the time to repair.
    pub(super) fn expire(&mut self, now: Ms) {
        self.faulty.retain(|_, end| now <= *end + REPAIR_TIME);
        self.lossy_rooms.retain(|(_, worker)| self.faulty.contains_key(&Process::Worker(*worker)));
    }

    pub(super) fn note_loss(&mut self, room: &str, worker: usize) {
        self.lossy_rooms.insert((room.to_owned(), worker));
    }

    pub(super) fn note_connection(&mut self, client: usize, node: usize) {
        if !self.features.route_by && !self.features.games {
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
        self.faulty.contains_key(&process)
    }

    pub(super) fn has_any_node(&self) -> bool {
        self.faulty.keys().any(|process| matches!(process, Process::Node(_)))
    }

    pub(super) fn may_have_left_doubts(&self, now: Ms) -> bool {
        now < self.doubts_end
    }

    pub(super) fn has_any_worker(&self) -> bool {
        self.faulty.keys().any(|process| matches!(process, Process::Worker(_)))
    }

    pub(super) fn has_any_streams(&self) -> bool {
        self.faulty.keys().any(|process| matches!(process, Process::Streams(_)))
    }

    pub(super) fn has_lost(&self, room: &str) -> bool {
        self.lossy_rooms.iter().any(|(lossy, _)| lossy == room)
    }

    /// Whether the owner or the replica of a room has had a fault.
    pub(super) fn concern_slot_of(&self, room: &str, table: &Table) -> bool {
        let slot = RoomKey::new("/", room).slot();
        let holders = table.replica_set(slot);
        holders.into_iter().take(2).flatten().any(|node| self.has(Process::Node(node.0.into())))
    }

    /// The search for a game's worker involves all workers.
    pub(super) fn concern(&self, client: usize) -> bool {
        (self.features.games && !self.is_empty()) || self.used[self.group_of(client)].iter().any(|it| self.has(*it))
    }

    /// Whether a client has recovered its session from a node or worker that has had a fault.
    pub(super) fn concern_past_of(&self, client: usize) -> bool {
        self.used_before[client].iter().any(|process| self.has(*process))
    }

    pub(super) fn concern_past_worker_of(&self, client: usize) -> bool {
        self.used_before[client].iter().any(|process| matches!(process, Process::Worker(_)) && self.has(*process))
    }

    /// The output for the members of a history room waits for its order, in which every process takes part.
    pub(super) fn may_delay(&self, client: usize) -> bool {
        self.concern(client) || (self.features.history && !self.is_empty())
    }

    fn group_of(&self, client: usize) -> usize {
        if self.features.route_by { client % DOCUMENTS } else { client }
    }
}
