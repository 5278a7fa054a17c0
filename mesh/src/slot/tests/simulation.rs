//! A deterministic simulator for the replication protocol. It runs the real slot state machines over a simulated
//! network with injected faults, and checks what simulated clients observe.
//!
//! Time is virtual, and the plan and the seed fully determine a run: `cargo xtask sim slot --first SEED --seeds 1`
//! replays it. `network` and `links` simulate the network, `node` a process with its driver, `store` its disk, and
//! `detector` its failure detector. `faults` injects faults, `clients` publishes and subscribes, `operations` acts as
//! an operator, `Checker` checks the guarantees, and `runs` defines the scenarios.
//!
//! Invariants:
//! - No result depends on a real clock, an unseeded random source or the order of a hash map.
//! - Every event passes through `agenda`, ordered by time and then by scheduling order.
//! - The first violated guarantee ends the run.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    NodeId, SLOTS,
    rng::SplitMix,
    room::RoomKey,
    slot::{History, Limits, Retention, RetentionLimits, Slots},
    wire::{
        message::{Control, LaneMessage, Refusal},
        notice::Notice,
        term::{Term, TermId, TermMessage},
    },
};

mod checker;
mod clients;
mod convergence;
mod detector;
mod disasters;
mod faults;
mod links;
mod merges;
mod moments;
mod network;
mod node;
mod operations;
mod probe;
mod runs;
mod store;
mod trace;
mod volatile;
mod zones;

use checker::{Checker, Guarantees, Key, LogPosition};
use clients::{ClientRequest, Member, Publisher};
use faults::Fault;
use network::{LinkState, Network};
use node::{Input, Node};
use probe::describe_term;
use trace::Trace;

/// Virtual milliseconds since the run began.
type Ms = u64;

/// The resolution of the virtual clock.
const TICK: Ms = 10;
const START_MS: u64 = 1_800_000_000_000;

/// A scheduled event of the simulation.
#[derive(Debug)]
enum Event {
    Start(usize),
    Alarm { at: usize, set: Ms },
    Arrive { from: usize, to: usize, link: u64, lane: u8 },
    Dial((usize, usize)),
    NotifyLink { at: usize, peer: usize, link: u64, what: LinkState },
    Idle { pair: (usize, usize), link: u64 },
    Later { at: usize, generation: u64, input: Input },
    Reply { name: u64, body: Option<Bytes> },
    Detect,
    InjectFault,
    WakeUp(usize),
    Stall { at: usize, lasts: Ms },
    Reconnect((usize, usize), Ms),
    Storage(usize),
    Confirm { at: usize, generation: u64, slot: u16, id: u64, writes: u64 },
    Drained { at: usize, since: Ms, away: Ms },
    Depart { at: usize, since: Ms },
    Publish(usize),
    PublishVolatile,
    PublishTimeout { who: usize, seq: u32, token: u64 },
    Resend(usize),
    Attach(usize),
    Join(usize),
    Leave(usize),
}

/// The parameters of a run: cluster size, workload, faults and guarantees.
#[derive(Clone, Debug)]
struct Plan {
    nodes: usize,
    /// The number of nodes that are running at the start, and at the end.
    begins_with: usize,
    ends_with: usize,
    /// Node `n` is in zone `n % zones`; 0 for no zones.
    zones: usize,
    rooms: usize,
    slots: usize,
    publishers: usize,
    members: usize,
    /// The mean interval between a publisher's messages.
    every: Ms,
    /// The mean interval between volatile messages; 0 for none.
    volatile_every: Ms,
    /// The maximum network delay.
    delay: Ms,
    /// The number of requests to peers that are lost, per 1,000.
    requests_lost: u64,
    faults: &'static [Fault],
    /// The mean interval between faults.
    fault_every: Ms,
    faults_until: Ms,
    volumes_lost: bool,
    /// Acknowledgements wait for the owner's disk.
    syncs: bool,
    rules: Guarantees,
}

/// The state of one simulator run: the nodes, the network, the clients and the checker.
struct Simulation {
    plan: Plan,
    rng: SplitMix,
    now: Ms,
    base: Instant,
    agenda: BTreeMap<(Ms, u64), Event>,
    planned: u64,
    nodes: Vec<Node>,
    network: Network,
    detector: detector::Detector,
    /// Requests to peers in flight: the requesting node, its generation and its id for the request.
    peer_requests: BTreeMap<u64, (usize, u64, u64)>,
    rooms: Vec<RoomKey>,
    numbers: HashMap<RoomKey, usize>,
    publishers: Vec<Publisher>,
    members: Vec<Member>,
    client_requests: BTreeMap<u64, ClientRequest>,
    readings: BTreeMap<(usize, u64), Result<History, Refusal>>,
    tokens: u64,
    publishing: bool,
    volatile: volatile::VolatileTraffic,
    /// Whether every slot has had a full replica set. From then on, a committed frame must have two copies.
    full: bool,
    checker: Checker,
    archive: operations::Archive,
    trace: Trace,
    counts: BTreeMap<&'static str, u64>,
    /// Every term that had an active owner, by slot, epoch and number.
    terms: BTreeMap<(u16, u64, u32), Term>,
}

/// Retains all history for the whole run, so that a missing message is a lost one.
#[derive(Debug)]
struct KeepAll {
    syncs: bool,
}

impl Retention for KeepAll {
    fn keep(&self, _: &RoomKey) -> RetentionLimits {
        RetentionLimits { size: 1_000_000, ttl: Duration::from_secs(86_400), since_ms: 0 }
    }

    fn syncs(&self, _: &RoomKey) -> bool {
        self.syncs
    }
}

fn limits(plan: &Plan) -> Limits {
    Limits { retention: Some(Arc::new(KeepAll { syncs: plan.syncs })), ..Limits::default() }
}

fn node_id(at: usize) -> NodeId {
    NodeId(u16::try_from(at).unwrap())
}

/// Rooms that hash to `slot`. The table is computed once.
fn rooms_of(slot: u16) -> &'static [RoomKey] {
    static ROOMS: OnceLock<Vec<Vec<RoomKey>>> = OnceLock::new();
    let all = ROOMS.get_or_init(|| {
        let mut rooms = vec![Vec::new(); usize::from(SLOTS)];
        for number in 0..60_000 {
            let room = RoomKey::new("/", &format!("r{number}"));
            rooms[usize::from(room.slot())].push(room);
        }
        rooms
    });
    &all[usize::from(slot)]
}

/// A short description of a lane message for the trace.
fn describe(bytes: &Bytes) -> String {
    let id = |id: &TermId| format!("{} of {:x}", id.number, id.lineage);
    if Notice::is(bytes) {
        return format!("{:?}", Notice::decode(bytes));
    }
    match LaneMessage::decode(bytes) {
        Ok(LaneMessage::Frame(frame)) if frame.term == 0 => format!("publish {:?}", Key::decode(&frame.payload)),
        Ok(LaneMessage::Frame(frame)) => {
            let key = Key::decode(&frame.payload);
            format!("frame {key:?} n {} prev {} term {} of {:x}", frame.n, frame.prev, frame.term, frame.lineage)
        }
        Ok(LaneMessage::Keep(term, frame)) => {
            let key = Key::decode(&frame.payload);
            format!("replicate [{}] {key:?} n {} prev {} in {}", frame.slot, frame.n, frame.prev, id(&term))
        }
        Ok(LaneMessage::Control(Control::Slot { slot, say: message })) => {
            let words = match message {
                TermMessage::Ask { term, next } => {
                    format!("vote request in {} for {}", describe_term(&term), describe_term(&next))
                }
                TermMessage::Exists(term) => format!("exists {}", describe_term(&term)),
                TermMessage::Began { term, from, stamped, base } => {
                    format!("began {} from {from} in {} base {base}", describe_term(&term), id(&stamped))
                }
                TermMessage::Ack { term, n, whole: complete } => {
                    format!("ack {n:?} in {}{}", id(&term), if complete { " whole" } else { "" })
                }
                TermMessage::Shown { term, n } => format!("commit {n} in {}", id(&term)),
                TermMessage::Yield { term } => format!("yield {}", describe_term(&term)),
                TermMessage::Welcome { term, known: _ } => format!("welcome {}", describe_term(&term)),
            };
            format!("[{slot}] {words}")
        }
        Ok(LaneMessage::Control(control)) => format!("{control:?}"),
        Err(error) => format!("{error}"),
    }
}

impl Simulation {
    #[expect(
        clippy::disallowed_methods,
        reason = "an Instant can only come from the clock; the test advances it manually from here"
    )]
    fn new(seed: u64, plan: Plan, written: bool) -> Simulation {
        let mut rng = SplitMix::new(seed);
        let mut slots: Vec<u16> = Vec::new();
        while slots.len() < plan.slots {
            let slot = u16::try_from(rng.below(u64::from(SLOTS))).unwrap();
            if !slots.contains(&slot) {
                slots.push(slot);
            }
        }
        let mut rooms: Vec<RoomKey> = Vec::new();
        for number in 0..plan.rooms {
            let of_slot = rooms_of(slots[number % slots.len()]);
            rooms.extend(of_slot.get(number / slots.len()).cloned());
        }
        let checker = Checker::new(plan.rules, rooms.len());
        let mut sim = Simulation {
            nodes: (0..plan.nodes).map(|_| Node::default()).collect(),
            numbers: rooms.iter().cloned().enumerate().map(|(number, room)| (room, number)).collect(),
            rooms,
            checker,
            archive: operations::Archive::default(),
            rng,
            now: 0,
            base: Instant::now(),
            agenda: BTreeMap::new(),
            planned: 0,
            network: Network::default(),
            detector: detector::Detector::default(),
            peer_requests: BTreeMap::new(),
            publishers: Vec::new(),
            members: Vec::new(),
            client_requests: BTreeMap::new(),
            readings: BTreeMap::new(),
            tokens: 0,
            publishing: true,
            volatile: volatile::VolatileTraffic::default(),
            full: false,
            trace: Trace::new(written),
            counts: BTreeMap::new(),
            terms: BTreeMap::new(),
            plan,
        };
        sim.populate();
        sim
    }

    /// Schedules the start of the nodes and the clients.
    fn populate(&mut self) {
        for at in 0..self.plan.begins_with {
            let wait = self.rng.below(500);
            self.schedule(wait, Event::Start(at));
        }
        self.schedule(0, Event::Detect);
        if self.plan.volatile_every > 0 {
            self.schedule(5_000, Event::PublishVolatile);
        }
        for client in 0..self.plan.publishers {
            let (ids, window) = (self.rng.below(5) > 0, 1 + self.index_below(4));
            let (room, every) = (client % self.rooms.len(), self.plan.every);
            self.publishers.push(Publisher { room, at: None, ids, window, every, next: 0, open: BTreeMap::new() });
            let wait = 1_000 + self.rng.below(4_000);
            self.schedule(wait, Event::Attach(client));
            self.schedule(wait + 500, Event::Publish(client));
        }
        for client in 0..self.plan.members {
            let (shard, rejoins) = (u8::try_from(self.rng.below(2)).unwrap(), self.rng.below(2) == 0);
            self.members.push(Member { room: client % self.rooms.len(), shard, rejoins, ..Member::default() });
            let wait = 1_000 + self.rng.below(4_000);
            self.schedule(wait, Event::Join(client));
        }
    }

    fn schedule(&mut self, wait: Ms, event: Event) {
        self.planned += 1;
        let at = (self.now + wait).div_ceil(TICK) * TICK;
        self.agenda.insert((at, self.planned), event);
    }

    fn index_below(&mut self, len: usize) -> usize {
        usize::try_from(self.rng.below(len as u64)).unwrap()
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index_below(from.len())]
    }

    fn any_node(&mut self) -> usize {
        self.index_below(self.nodes.len())
    }

    fn instant(&self) -> Instant {
        self.base + Duration::from_millis(self.now)
    }

    /// The node's wall clock, including its skew.
    fn wall(&self, at: usize) -> u64 {
        (START_MS + self.now).saturating_add_signed(self.nodes[at].clock)
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn room(&self, key: &RoomKey) -> Option<usize> {
        self.numbers.get(key).copied()
    }

    /// Runs the simulation for `time`. Returns `None` if a guarantee was violated.
    fn pass(&mut self, time: Ms) -> Option<()> {
        let end = self.now + time;
        while self.checker.violations.is_empty() {
            let Some(next) = self.agenda.first_entry().filter(|next| next.key().0 <= end) else {
                self.now = end;
                return Some(());
            };
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.dispatch(event);
        }
        None
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Start(at) => self.start(at),
            Event::Alarm { at, set } => self.alarm(at, set),
            Event::Arrive { from, to, link, lane } => self.arrive(from, to, link, lane),
            Event::Dial(pair) => self.dialled(pair),
            Event::NotifyLink { at, peer, link, what } => self.notify_link(at, peer, link, what),
            Event::Idle { pair, link } => self.idle(pair, link),
            Event::Later { at, generation, input } if self.nodes[at].generation == generation => self.input(at, input),
            Event::Later { .. } => {}
            Event::Reply { name, body } => self.complete_request(name, body),
            Event::Detect => self.run_detectors(),
            Event::InjectFault => self.inject_random_fault(),
            Event::WakeUp(at) => self.wake(at),
            Event::Stall { at, lasts } => self.stall(at, lasts),
            Event::Reconnect(pair, since) => self.unblock_direction(pair, since),
            Event::Storage(at) => self.set_storage(at, true),
            Event::Confirm { at, generation, slot, id, writes } => self.confirm(at, generation, (slot, id), writes),
            Event::Drained { at, since, away } => self.drained(at, since, away),
            Event::Depart { at, since } => self.depart(at, since),
            Event::Publish(client) => self.publish(client),
            Event::PublishVolatile => self.publish_random_volatile(),
            Event::PublishTimeout { who: client, seq, token } => self.time_out_publish(client, seq, token),
            Event::Resend(client) => self.resend(client),
            Event::Attach(client) => self.attach(client),
            Event::Join(client) => self.join(client),
            Event::Leave(client) => self.leave(client),
        }
    }

    /// Records that a client received a frame or its position, and checks that two nodes hold the frame where that is
    /// required.
    fn record_delivery(&mut self, at: Option<usize>, room: usize, place: LogPosition, key: Key) {
        let slot = self.rooms[room].slot();
        let leader = at.and_then(|at| self.nodes[at].slots.as_ref());
        let needs_two = self.full
            && (self.plan.rules.strict || leader.is_some_and(|slots| probe::needs_replica(slots, slot, place.1)));
        if self.checker.record_delivery(room, slot, place, key) && needs_two {
            let mut incarnations =
                self.checker.messages.get(&key).map(|record| record.held.clone()).unwrap_or_default();
            for (at, node) in self.nodes.iter().enumerate() {
                if node.slots.as_ref().is_some_and(|slots| probe::is_in_tail(slots, slot, place)) {
                    incarnations.insert((at, node.generation));
                }
            }
            if incarnations.len() < 2 {
                self.checker.report(format!(
                    "{key:?} at {place:x?} of room {room} was delivered while only {incarnations:?} hold it"
                ));
            }
        }
    }

    /// Records a stopping process as a holder of the uncommitted frames in its memory.
    fn note_tails(&mut self, at: usize, slots: &Slots) {
        let incarnation = (at, self.nodes[at].generation);
        for key in probe::uncommitted(slots).iter().filter_map(|payload| Key::decode(payload)) {
            if let Some(record) = self.checker.messages.get_mut(&key) {
                record.held.insert(incarnation);
            }
        }
    }

    /// Classifies and counts the terms that started since the last call.
    fn count_new_terms(&mut self) {
        let mut changes = Vec::new();
        for (slot, term) in self.nodes.iter().filter_map(|node| node.slots.as_ref()).flat_map(probe::owned_terms) {
            let name = (slot, term.id.lineage, term.id.number);
            if self.terms.contains_key(&name) {
                continue;
            }
            let parent = self.terms.get(&(slot, term.parent.lineage, term.parent.number));
            let owner = term.triple.owner.node;
            let there = |at: usize| {
                self.nodes[at].is_up() && self.nodes[at].paused.is_none() && !self.network.is_partitioned(at)
            };
            changes.push(match parent.map(|parent| parent.triple.owner.node) {
                None if term.parent == term.id => "epochs",
                None => "terms whose parent was not seen",
                Some(old) if old == owner => "replica set changes",
                Some(old) if there(usize::from(old.0)) => "handovers",
                Some(_) => "takeovers",
            });
            self.terms.insert(name, term);
        }
        changes.into_iter().for_each(|what| self.count(what));
    }

    /// Records that a node deletes a slot, and checks that it does not delete the last copy of an acked message.
    fn forget_holder(&mut self, at: usize, slot: u16) {
        let (incarnation, alive) = ((at, self.nodes[at].generation), self.alive());
        let mut last = Vec::new();
        for (key, record) in
            self.checker.messages.iter_mut().filter(|(_, record)| self.rooms[record.room].slot() == slot)
        {
            let held = record.holders.remove(&incarnation);
            if held && record.ack.is_some() && record.holders.is_disjoint(&alive) {
                last.push(*key);
            }
        }
        // A frame also survives if it is on another node's disk from before a crash, or in another node's tail.
        let others = || self.nodes.iter().enumerate().filter(|(other, node)| *other != at && node.is_up());
        let stored = others().flat_map(|(_, node)| node.store.of(slot)).map(|frame| frame.payload.clone());
        let entry = others().filter_map(|(_, node)| node.slots.as_ref()).flat_map(probe::uncommitted);
        let stored: BTreeSet<Key> = stored.chain(entry).filter_map(|payload| Key::decode(&payload)).collect();
        last.retain(|key| !stored.contains(key) && !self.checker.may_be_deleted(&self.checker.messages[key]));
        if !last.is_empty() {
            self.checker.report(format!("node {at} deletes slot {slot}, and with it the last copy of {last:?}"));
        }
    }

    fn running_nodes(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| self.nodes[*at].is_up()).collect()
    }

    fn running_slots(&self) -> impl Iterator<Item = &Slots> {
        self.nodes.iter().filter_map(|node| node.slots.as_ref())
    }

    /// The running incarnations, as (node, generation).
    fn alive(&self) -> BTreeSet<(usize, u64)> {
        let up = self.nodes.iter().enumerate().filter(|(_, node)| node.is_up());
        up.map(|(at, node)| (at, node.generation)).collect()
    }

    fn used_slots(&self) -> BTreeSet<u16> {
        self.rooms.iter().map(RoomKey::slot).collect()
    }
}
