//! Simulates room subscriptions on many nodes in one process: their cost, the cost of a change of owner, and their
//! repair after message loss.
//!
//! The nodes are real `Slots`, connected by queues with configurable loss. `measure` is the large run (`cargo xtask sim
//! interest`); the other tests check guarantees on small clusters.
//!
//! The tests never inspect an owner's subscriber list. They publish a volatile message and observe its recipients.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a failed unwrap fails the test, and virtual time starts from one reading of the clock"
)]

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::{
    Member, MemberState, NodeId, Table, View,
    room::RoomKey,
    slot::{Config, Limits, Output, Publish, RequestId, Scanned, Slots, Want},
    wire::message::{Control, FLAG_VOLATILE},
};

/// The number of subscribers of each room.
const WANTED_BY: u64 = 3;

/// A room, its owner and its subscribers.
type Known = (RoomKey, u16, BTreeSet<u16>);

struct World {
    nodes: Vec<Slots>,
    wire: VecDeque<(u16, u16, Bytes)>,
    now: Instant,
    now_ms: u64,
    random: u64,
    sent: u64,
    bytes: u64,
    /// The number of subscription digests sent.
    digests: u64,
    /// The bytes sent to each node.
    received: Vec<u64>,
    /// The probability that a message is lost, in percent.
    loss_percent: u64,
    /// Whether all unsubscribe messages are lost.
    loses_drops: bool,
    /// The requesting node and read id of each backfill request.
    requests: Vec<(u16, u64)>,
}

impl World {
    fn new(count: u16) -> World {
        let mut world = World {
            nodes: (0..count).map(slots).collect(),
            wire: VecDeque::new(),
            now: Instant::now(),
            now_ms: 1_000_000,
            random: 7,
            sent: 0,
            bytes: 0,
            digests: 0,
            received: vec![0; usize::from(count)],
            loss_percent: 0,
            loses_drops: false,
            requests: Vec::new(),
        };
        world.view(&all(count));
        for one in 0..count {
            for other in (0..count).filter(|other| *other != one) {
                world.nodes[usize::from(one)].handle_link_up(NodeId(other), 1, world.now, world.now_ms);
            }
        }
        // No node starts a slot before every node has announced the slots that it owns.
        (0..count).for_each(|node| world.settle(node));
        world.deliver();
        world
    }

    fn view(&mut self, members: &[u16]) {
        let nodes: Vec<NodeId> = members.iter().map(|node| NodeId(*node)).collect();
        let member = |node: &NodeId| Member {
            node: *node,
            name: node.to_string(),
            generation: 1,
            addr: ([127, 0, 0, 1], 1).into(),
            state: MemberState::Alive,
            left: false,
        };
        let table = Arc::new(Table::build(&nodes));
        let view = View { version: 1, members: nodes.iter().map(member).collect(), outside: Vec::new(), table };
        for node in members {
            self.nodes[usize::from(*node)].handle_view(&view, self.now, self.now_ms);
        }
    }

    /// Gives the members a new view, and delivers the messages that it causes.
    fn change_view(&mut self, members: &[u16]) {
        self.view(members);
        members.iter().for_each(|node| self.settle(*node));
        self.deliver();
    }

    fn random(&mut self, below: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % below
    }

    fn at(&mut self, node: u16) -> &mut Slots {
        &mut self.nodes[usize::from(node)]
    }

    fn join(&mut self, node: u16, room: &RoomKey) {
        let (now, now_ms) = (self.now, self.now_ms);
        self.at(node).handle_join(room, Want::Nothing, RequestId { shard: 0, token: 1 }, now, now_ms);
        self.settle(node);
    }

    /// Queues the node's outgoing messages and serves backfill requests; every disk is empty. Replies and deliveries
    /// are ignored.
    fn settle(&mut self, node: u16) {
        let (now, now_ms) = (self.now, self.now_ms);
        while let Some(output) = self.at(node).poll_output() {
            if let Output::Scan { scan, .. } = output {
                self.at(node).handle_scanned(scan, Some(Scanned::default()), now, now_ms);
            } else if let Output::Confirm { slot, id, .. } = output {
                self.at(node).handle_confirmed(slot, id, true);
            } else if let Output::Fetch { read, from, request } = output {
                self.requests.push((node, read));
                let name = self.requests.len() as u64 - 1;
                self.at(from.0).handle_history_request(name, &request);
                self.settle(from.0);
            } else if let Output::Respond { request, body } = output {
                let (requester, read) = self.requests[usize::try_from(request).unwrap()];
                self.at(requester).handle_fetched(read, Some(body), now_ms);
                self.settle(requester);
            } else if let Output::Send { to, frame, .. } | Output::Toss { to, frame, .. } = output {
                self.sent += 1;
                self.bytes += frame.len() as u64;
                self.digests += u64::from(is_digest(&frame));
                self.received[usize::from(to.0)] += frame.len() as u64;
                let drop = Control::InterestDrop { room: b"" }.encode();
                let is_lost = self.loses_drops && frame[..2] == drop[..2];
                if self.random(100) >= self.loss_percent && !is_lost {
                    self.wire.push_back((node, to.0, frame));
                }
            }
        }
        // The simulated lanes are never full.
        self.at(node).update_lanes(|_, _| 0, now, now_ms);
        if self.at(node).has_output() {
            self.settle(node);
        }
    }

    fn receive(&mut self, from: u16, to: u16, frame: &Bytes) {
        self.nodes[usize::from(to)].handle_frame(NodeId(from), frame, self.now, self.now_ms).unwrap();
    }

    /// Forges an unsubscribe, so that the owner loses the room's first subscriber.
    fn drop_subscriber(&mut self, (room, owner, wants): &Known) {
        self.receive(*wants.first().unwrap(), *owner, &Control::InterestDrop { room: room.as_bytes() }.encode());
    }

    /// Delivers messages until the queue is empty.
    fn deliver(&mut self) {
        while let Some((from, to, frame)) = self.wire.pop_front() {
            self.receive(from, to, &frame);
            self.settle(to);
        }
    }

    fn pass(&mut self, length: Duration) {
        let step = Duration::from_millis(250);
        let end = self.now + length;
        while self.now < end {
            self.now += step;
            self.now_ms += 250;
            for node in 0..self.nodes.len() {
                let node = u16::try_from(node).unwrap();
                let (now, now_ms) = (self.now, self.now_ms);
                if self.at(node).poll_timeout().is_none_or(|due| due <= now) {
                    self.at(node).handle_timeout(now, now_ms);
                }
                self.settle(node);
            }
            self.deliver();
        }
    }

    /// The subscribers of `room` according to its owner.
    fn subscribers(&mut self, owner: u16, room: &RoomKey) -> BTreeSet<u16> {
        let (now, now_ms) = (self.now, self.now_ms);
        let publish = Publish {
            room: room.clone(),
            flags: FLAG_VOLATILE,
            id: "".into(),
            from: "".into(),
            except: Vec::new(),
            payload: Bytes::from_static(b"x"),
        };
        self.at(owner).handle_publish(publish, RequestId { shard: 0, token: 2 }, now, now_ms);
        let outputs = std::iter::from_fn(|| self.at(owner).poll_output());
        outputs.filter_map(|output| if let Output::Toss { to, .. } = output { Some(to.0) } else { None }).collect()
    }

    /// The messages and bytes sent since the last call, and the most bytes sent to one node.
    fn count(&mut self) -> (u64, u64, u64) {
        let counted = (self.sent, self.bytes, self.received.iter().copied().max().unwrap_or(0));
        (self.sent, self.bytes) = (0, 0);
        self.received.fill(0);
        counted
    }
}

fn slots(node: u16) -> Slots {
    Slots::new(Config {
        node: NodeId(node),
        generation: 1,
        shard: 0,
        shards: 1,
        limits: Limits::default(),
        seed: u64::from(node),
        resume: BTreeMap::new(),
        started_ms: 0,
        heads: BTreeMap::new(),
    })
}

fn room(number: u32) -> RoomKey {
    RoomKey::new("/chat", &format!("room-{number:08}"))
}

fn all(count: u16) -> Vec<u16> {
    (0..count).collect()
}

/// A cluster of `count` nodes with `rooms` rooms, and the owner and subscribers of each room.
fn populated(count: u16, rooms: u32) -> (World, Vec<Known>) {
    let mut world = World::new(count);
    let table = Table::build(&(0..count).map(NodeId).collect::<Vec<_>>());
    let mut known = Vec::new();
    for number in 0..rooms {
        let room = room(number);
        let owner = table.owner(room.slot()).unwrap().0;
        let mut wants = BTreeSet::new();
        while wants.len() < usize::try_from(WANTED_BY).unwrap() {
            let node = u16::try_from(world.random(u64::from(count))).unwrap();
            if node != owner {
                wants.insert(node);
            }
        }
        for node in &wants {
            world.join(*node, &room);
        }
        known.push((room, owner, wants));
    }
    world.deliver();
    (world, known)
}

fn assert_known<'a>(world: &mut World, known: impl IntoIterator<Item = &'a Known>) {
    for (room, owner, wants) in known {
        assert_eq!(&world.subscribers(*owner, room), wants, "{room:?}");
    }
}

#[test]
fn a_subscription_that_the_owner_lost_is_restored() {
    let (mut world, known) = populated(5, 200);
    assert_known(&mut world, &known);
    for entry @ (room, owner, wants) in known.iter().step_by(20) {
        world.drop_subscriber(entry);
        assert!(!world.subscribers(*owner, room).contains(wants.first().unwrap()));
    }
    world.pass(Duration::from_secs(20));
    assert_known(&mut world, &known);
}

#[test]
fn a_stale_subscription_at_the_owner_is_removed() {
    let (mut world, mut known) = populated(5, 50);
    for (room, _, wants) in &known {
        let (node, now) = (*wants.first().unwrap(), world.now);
        world.at(node).handle_leave(room, 0, now);
    }
    // Lose the unsubscribes that are sent after the linger time. A few rooms are still repaired in this period, by the
    // digests sent every 16 s.
    world.loses_drops = true;
    world.pass(Limits::default().linger + Duration::from_millis(500));
    world.loses_drops = false;
    let left = known.iter().filter(|(room, owner, wants)| &world.subscribers(*owner, room) == wants).count();
    assert!(left > known.len() / 2, "no stale subscription remains in {} of {} rooms", known.len() - left, known.len());
    world.pass(Duration::from_secs(20));
    for (_, _, wants) in &mut known {
        wants.pop_first();
    }
    assert_known(&mut world, &known);
}

#[test]
fn subscriptions_converge_after_message_loss() {
    let (mut world, mut known) = populated(5, 0);
    assert!(known.is_empty());
    world.loss_percent = 30;
    let table = Table::build(&all(5).into_iter().map(NodeId).collect::<Vec<_>>());
    for number in 0..100 {
        let room = room(number);
        let owner = table.owner(room.slot()).unwrap().0;
        let wants: BTreeSet<u16> = (0..5).filter(|node| *node != owner).take(3).collect();
        for node in &wants {
            world.join(*node, &room);
        }
        world.deliver();
        known.push((room, owner, wants));
    }
    world.pass(Duration::from_secs(30));
    world.loss_percent = 0;
    world.pass(Duration::from_secs(40));
    assert_known(&mut world, &known);
}

#[test]
fn an_idle_cluster_sends_one_digest_per_slot_and_sweep_and_little_else() {
    let (mut world, known) = populated(5, 200);
    world.pass(Duration::from_secs(5));
    world.count();
    world.digests = 0;
    world.pass(Duration::from_secs(16));
    let slots: BTreeSet<(u16, u16)> =
        known.iter().flat_map(|(room, _, wants)| wants.iter().map(|node| (*node, room.slot()))).collect();
    let (_, bytes, _) = world.count();
    assert_eq!(world.digests, slots.len() as u64);
    // The remaining traffic is heartbeats and occasional replica acks.
    assert!(bytes < world.digests * 200, "{bytes} bytes with {} digests", world.digests);
}

/// Whether the frame is a subscription digest.
fn is_digest(frame: &Bytes) -> bool {
    let digest = Control::InterestDigest(0, 0, 0).encode();
    frame[..2] == digest[..2]
}

/// Resident memory of this process in bytes.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
}

fn argument<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// CPU time of this thread in seconds, which excludes other load on the machine.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    stat.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1e9
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let begin = cpu_seconds();
    let done = work();
    (done, cpu_seconds() - begin)
}

/// Measures only the owners' cost, by feeding them the subscribe messages directly.
fn owners_alone(count: u16, rooms: u32) {
    let mut world = World::new(count);
    let table = Table::build(&all(count).into_iter().map(NodeId).collect::<Vec<_>>());
    let before = resident();
    let ((), took) = timed(|| {
        for number in 0..rooms {
            let room = room(number);
            let owner = table.owner(room.slot()).unwrap().0;
            let add = Control::InterestAdd { room: room.as_bytes() }.encode();
            for _ in 0..WANTED_BY {
                let from = u16::try_from(world.random(u64::from(count))).unwrap();
                world.receive(from, owner, &add);
                while world.at(owner).poll_output().is_some() {}
            }
        }
    });
    let grown = resident() - before;
    println!("owners: {} MiB for {rooms} rooms with {WANTED_BY} subscribers each", grown >> 20);
    println!("  {} bytes a room, {} KiB a node", grown / u64::from(rooms), grown / u64::from(count) / 1024);
    println!("  {:.2} µs to process and acknowledge one subscription", took * 1e6 / f64::from(rooms) / 3.0);
}

#[test]
#[ignore = "run by cargo xtask sim interest"]
fn measure() {
    let (count, rooms) = (argument("SIM_NODES", 100_u16), argument("SIM_ROOMS", 1_000_000_u32));
    println!("{count} nodes, {rooms} rooms, each with {WANTED_BY} subscribers other than its owner");
    owners_alone(count, rooms);
    let before = resident();
    let ((mut world, known), took) = timed(|| populated(count, rooms));
    let grown = resident() - before;
    let (sent, bytes, _) = world.count();
    println!("total: {} MiB, {} bytes per room and subscriber", grown >> 20, grown / u64::from(rooms) / 3);
    println!("announced: {sent} messages, {} bytes each; {took:.1} s of one core in all", bytes / sent);
    quiet(&mut world, count);
    repair(&mut world, &known, rooms);
    let left: Vec<u16> = (1..count).collect();
    owner_gone(&mut world, &left);
    world.pass(Duration::from_secs(20));
    // A replica takes over after a second, and slots then move to their ring owners a few at a time. The current owner
    // must know the subscribers throughout.
    for (room, _, wants) in known.iter().step_by(97) {
        let leads = |node: &u16| world.nodes[usize::from(*node)].term_report(room.slot()).leads();
        let owner = left.iter().copied().find(leads).unwrap_or_else(|| panic!("no node owns {room:?}"));
        let expected: BTreeSet<u16> = wants.iter().copied().filter(|node| ![0, owner].contains(node)).collect();
        assert_eq!(world.subscribers(owner, room), expected, "{room:?} at {owner}");
    }
    node_joins(&mut world, count, &left);
}

fn quiet(world: &mut World, count: u16) {
    world.pass(Duration::from_secs(2));
    world.count();
    let ((), took) = timed(|| world.pass(Duration::from_secs(16)));
    let (sent, bytes, _) = world.count();
    let rate = |total: u64| total / 16 / u64::from(count);
    let core = took * 1e3 / 16.0 / f64::from(count);
    println!("quiet: {} digests/s and {} bytes/s per node, {core:.2} ms/s of a core", rate(sent), rate(bytes));
}

fn repair(world: &mut World, known: &[Known], rooms: u32) {
    known.iter().skip(1).step_by(100).for_each(|entry| world.drop_subscriber(entry));
    world.pass(Duration::from_secs(18));
    let (sent, bytes, _) = world.count();
    assert_known(world, known.iter().skip(1).step_by(100));
    println!(
        "{} rooms lost a subscriber at their owner: repaired in 18 s by {sent} messages, {bytes} bytes",
        rooms / 100
    );
}

/// Node 0 fails, and the subscribers of its rooms resubscribe at the successors.
fn owner_gone(world: &mut World, left: &[u16]) {
    let ((), took) = timed(|| {
        for node in left {
            world.nodes[usize::from(*node)].handle_link_down(NodeId(0), world.now, world.now_ms);
        }
        world.change_view(left);
    });
    let (sent, bytes, most) = world.count();
    println!(
        "an owner is gone: {sent} messages, {bytes} bytes, {most} of them to the busiest node; \
         {took:.2} s of one core for all nodes"
    );
}

/// Node 0 rejoins as a new incarnation.
fn node_joins(world: &mut World, count: u16, left: &[u16]) {
    world.count();
    let ((), took) = timed(|| {
        world.nodes[0] = slots(0);
        for node in left {
            let (now, now_ms) = (world.now, world.now_ms);
            world.at(*node).handle_link_up(NodeId(0), 2, now, now_ms);
            world.at(0).handle_link_up(NodeId(*node), 1, now, now_ms);
        }
        world.change_view(&all(count));
    });
    let (sent, bytes, most) = world.count();
    println!(
        "a node joins: {sent} messages, {bytes} bytes, {most} of them to the busiest node; \
         {took:.2} s of one core for all nodes"
    );
}
