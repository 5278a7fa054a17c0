//! A small test cluster for the slot state machine: FIFO links that can break, a store per node, and members that
//! record what they receive.
//!
//! `World::check` verifies that each member receives rising offsets without duplicates, and sees no change of epoch
//! without a gap notice.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;

use super::{context::lane_of, *};
use crate::{
    NodeId, Table, View,
    room::RoomKey,
    wire::message::{Control, FLAG_VOLATILE, Frame, Refusal},
};

mod census;
mod editing;
mod epochs;
mod eviction;
mod failover;
mod minority;
mod occupancy;
mod pace;
mod paging;
mod presence;
mod rest;
mod scenarios;
mod schedule;
mod simulation;
mod sorting;
mod users;
mod volatile;
mod votes;

/// An event that a room member received.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    Live(Position, Bytes),
    Gap(Position),
}

#[derive(Debug, Default)]
struct Member {
    /// The position in the join's reply, and the payloads of its history.
    joined_at: Option<(Position, Vec<String>)>,
    seen: Vec<Seen>,
}

struct Node {
    slots: Slots,
    store: Vec<Arc<Frame>>,
    members: BTreeMap<RoomKey, Member>,
    answers: BTreeMap<u64, Answer>,
    joining: BTreeMap<u64, RoomKey>,
    observers: presence::Observers,
    received_frames: usize,
    received_bytes: usize,
    scans: usize,
    /// The most frames that the store returns per page, to simulate large frames.
    page_max: usize,
    /// The number of upcoming frames to this node that find the lane full.
    refuses: usize,
    /// The number of upcoming presence messages to this node that find the lane full.
    refuses_control: usize,
}

struct World {
    nodes: Vec<Node>,
    wires: BTreeMap<(u16, u16), VecDeque<Bytes>>,
    up: BTreeSet<(u16, u16)>,
    /// The links that keep their frames queued while the cluster settles.
    stalled: BTreeSet<(u16, u16)>,
    requests: BTreeMap<u64, (u16, u64)>,
    now: Instant,
    now_ms: u64,
    tokens: u64,
    /// The published texts, by request token.
    texts: BTreeMap<u64, String>,
}

const START_MS: u64 = 1_000_000;

impl World {
    #[expect(
        clippy::disallowed_methods,
        reason = "an Instant can only come from the clock; the test advances it manually from here"
    )]
    fn of(nodes: u16, limits: &Limits) -> World {
        let now = Instant::now();
        let mut world = World {
            nodes: (0..nodes).map(|node| Node::new(node, limits.clone(), BTreeMap::new())).collect(),
            wires: BTreeMap::new(),
            up: BTreeSet::new(),
            stalled: BTreeSet::new(),
            requests: BTreeMap::new(),
            now,
            now_ms: START_MS,
            tokens: 0,
            texts: BTreeMap::new(),
        };
        world.view(&(0..nodes).collect::<Vec<_>>());
        for a in 0..nodes {
            for b in 0..a {
                world.connect(a, b);
            }
        }
        world.settle();
        world
    }

    fn new(nodes: u16) -> World {
        World::of(nodes, &Limits::default())
    }

    fn view(&mut self, members: &[u16]) {
        members.iter().for_each(|node| self.view_of(*node, members));
    }

    /// Gives a view to one node only.
    fn view_of(&mut self, node: u16, members: &[u16]) {
        let ids: Vec<NodeId> = members.iter().map(|node| NodeId(*node)).collect();
        self.nodes[usize::from(node)].slots.handle_view(&view_of(&ids), self.now, self.now_ms);
    }

    /// Marks the node as draining in a cluster that consists of the nodes `all`.
    fn drain(&mut self, node: u16, all: &[u16]) {
        let ids: Vec<NodeId> = all.iter().copied().map(NodeId).collect();
        let mut view = view_of(&ids);
        let at = view.members.iter().position(|member| member.node == NodeId(node)).unwrap();
        let leaving = crate::Member { state: crate::MemberState::Draining, ..view.members.remove(at) };
        view.outside.push(leaving);
        let staying: Vec<NodeId> = ids.into_iter().filter(|id| *id != NodeId(node)).collect();
        view.table = Arc::new(Table::build(&staying));
        for at in all {
            self.nodes[usize::from(*at)].slots.handle_view(&view, self.now, self.now_ms);
        }
    }

    /// The texts that this node published and got an ack for.
    fn acked(&self, node: u16) -> Vec<String> {
        let answers = &self.nodes[usize::from(node)].answers;
        let acked = self.texts.iter().filter(|(token, _)| matches!(answers.get(token), Some(Answer::Published(Ok(_)))));
        acked.map(|(_, text)| text.clone()).collect()
    }

    fn connect(&mut self, a: u16, b: u16) {
        for (from, to) in [(a, b), (b, a)] {
            self.up.insert((from, to));
            self.wires.insert((from, to), VecDeque::new());
            self.nodes[usize::from(from)].slots.handle_link_up(NodeId(to), 1, self.now, self.now_ms);
        }
    }

    /// Breaks a link and drops the frames in flight.
    fn cut(&mut self, a: u16, b: u16) {
        for (from, to) in [(a, b), (b, a)] {
            self.up.remove(&(from, to));
            self.wires.remove(&(from, to));
            self.nodes[usize::from(from)].slots.handle_link_down(NodeId(to), self.now, self.now_ms);
        }
    }

    /// Restores the link between the two nodes other than `of`, if it is broken.
    fn reconnect_others(&mut self, of: u16) {
        let (a, b) = ((of + 1) % 3, (of + 2) % 3);
        if !self.up.contains(&(a, b)) {
            self.connect(a, b);
        }
    }

    /// Breaks both links of one of three nodes. The views do not change.
    fn cut_all(&mut self, node: u16) {
        (0..3).filter(|other| *other != node).for_each(|other| self.cut(node, other));
    }

    /// Restores the links after `cut_all`.
    fn connect_all(&mut self, node: u16) {
        (0..3).filter(|other| *other != node).for_each(|other| self.connect(node, other));
    }

    /// Partitions the first of three nodes from the others, and updates the views on both sides.
    fn isolate_first(&mut self) {
        self.cut_all(0);
        self.view(&[0]);
        self.view(&[1, 2]);
    }

    /// Ends the partition of the first node and waits for the merge.
    fn heal(&mut self) {
        self.reconnect_first();
        self.pass(Duration::from_secs(8));
    }

    /// Restores the views and links after `isolate_first`.
    fn reconnect_first(&mut self) {
        self.view(&[0, 1, 2]);
        self.connect_all(0);
    }

    fn token(&mut self) -> u64 {
        self.tokens += 1;
        self.tokens
    }

    fn join(&mut self, node: u16, room: &RoomKey, want: Want) -> u64 {
        let (token, now, now_ms) = (self.token(), self.now, self.now_ms);
        let at = &mut self.nodes[usize::from(node)];
        at.joining.insert(token, room.clone());
        at.slots.handle_join(room, want, RequestId { shard: 0, token }, now, now_ms);
        token
    }

    fn leave(&mut self, node: u16, room: &RoomKey) {
        self.nodes[usize::from(node)].slots.handle_leave(room, 0, self.now);
    }

    /// Joins, and returns the history in the reply.
    fn joined(&mut self, node: u16, room: &RoomKey, want: Want) -> History {
        let token = self.join(node, room, want);
        self.settle();
        match self.nodes[usize::from(node)].answers.remove(&token) {
            Some(Answer::Joined(Ok(history))) => history,
            other => panic!("not joined: {other:?}"),
        }
    }

    fn publish(&mut self, node: u16, room: &RoomKey, text: &str) -> u64 {
        self.publish_with(node, room, text, 0, "")
    }

    fn publish_and_settle(&mut self, node: u16, room: &RoomKey, text: &str) -> u64 {
        let token = self.publish(node, room, text);
        self.settle();
        token
    }

    fn publish_numbers(&mut self, node: u16, room: &RoomKey, numbers: Range<u32>) -> Vec<u64> {
        numbers.map(|n| self.publish(node, room, &n.to_string())).collect()
    }

    /// Publishes the numbers on node 0, and returns their positions.
    fn commit_numbers(&mut self, room: &RoomKey, numbers: Range<u32>) -> Vec<Position> {
        let tokens = self.publish_numbers(0, room, numbers);
        self.settle();
        tokens.into_iter().map(|token| self.published(0, token).unwrap().unwrap()).collect()
    }

    fn publish_with(&mut self, node: u16, room: &RoomKey, text: &str, flags: u16, id: &str) -> u64 {
        let (token, now, now_ms) = (self.token(), self.now, self.now_ms);
        self.texts.insert(token, text.to_owned());
        let publish = Publish {
            room: room.clone(),
            flags,
            id: id.into(),
            from: ByteString::new(),
            except: Vec::new(),
            payload: Bytes::copy_from_slice(text.as_bytes()),
        };
        self.nodes[usize::from(node)].slots.handle_publish(publish, RequestId { shard: 0, token }, now, now_ms);
        token
    }

    fn history(&mut self, node: u16, room: &RoomKey, want: Want) -> History {
        let (token, now_ms) = (self.token(), self.now_ms);
        self.nodes[usize::from(node)].slots.handle_history(room, want, RequestId { shard: 0, token }, now_ms);
        self.settle();
        match self.nodes[usize::from(node)].answers.remove(&token) {
            Some(Answer::History(Ok(history))) => history,
            other => panic!("no history: {other:?}"),
        }
    }

    fn published(&mut self, node: u16, token: u64) -> Option<Result<Position, Refusal>> {
        match self.nodes[usize::from(node)].answers.remove(&token) {
            Some(Answer::Published(result)) => Some(result),
            Some(other) => panic!("unexpected reply to a publish: {other:?}"),
            None => None,
        }
    }

    /// Advances the clock, in steps small enough for every timer.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += Duration::from_millis(50);
            self.now_ms += 50;
            for node in &mut self.nodes {
                if node.slots.poll_timeout().is_none_or(|at| at <= self.now) {
                    node.slots.handle_timeout(self.now, self.now_ms);
                }
            }
            self.settle();
        }
    }

    /// Performs outputs and transfers frames until the cluster is idle.
    fn settle(&mut self) {
        loop {
            let mut moved = false;
            for node in 0..self.nodes.len() {
                moved |= self.perform(u16::try_from(node).unwrap());
            }
            let wires: Vec<(u16, u16)> =
                self.wires.keys().copied().filter(|wire| !self.stalled.contains(wire)).collect();
            for wire in wires {
                moved |= self.carry(wire);
            }
            if !moved {
                return;
            }
        }
    }

    /// Transfers one frame over a link.
    fn carry(&mut self, (from, to): (u16, u16)) -> bool {
        let Some(frame) = self.wires.get_mut(&(from, to)).and_then(VecDeque::pop_front) else { return false };
        let node = &mut self.nodes[usize::from(to)];
        node.received_frames += usize::from(frame[0] == 0x20);
        node.received_bytes += frame.len();
        node.slots.handle_frame(NodeId(from), &frame, self.now, self.now_ms).unwrap();
        true
    }

    /// Performs the outputs of `from`, and transfers all its frames for `to`.
    fn flush(&mut self, from: u16, to: u16) {
        self.perform(from);
        while self.carry((from, to)) {}
    }

    /// Performs the outputs of one node.
    fn perform(&mut self, node: u16) -> bool {
        let mut moved = false;
        while let Some(output) = self.nodes[usize::from(node)].slots.poll_output() {
            moved = true;
            let at = &mut self.nodes[usize::from(node)];
            match output {
                Output::Send { to, lane, frame } => {
                    let full = self.nodes[usize::from(to.0)].refuses(&frame);
                    match self.wires.get_mut(&(node, to.0)) {
                        Some(_) if full => self.nodes[usize::from(node)].slots.handle_send_failed(to, lane, self.now),
                        Some(wire) => wire.push_back(frame),
                        None => {}
                    }
                }
                Output::Toss { to, lane: _, frame } => {
                    let full = self.nodes[usize::from(to.0)].refuses(&frame);
                    if let (Some(wire), false) = (self.wires.get_mut(&(node, to.0)), full) {
                        wire.push_back(frame);
                    }
                }
                Output::Fetch { read, from, request } if self.up.contains(&(node, from.0)) => {
                    let name = read << 16 | u64::from(node) << 8;
                    self.requests.insert(name, (node, read));
                    self.nodes[usize::from(from.0)].slots.handle_history_request(name, &request);
                }
                Output::Fetch { read, .. } => at.slots.handle_fetched(read, None, self.now_ms),
                Output::Respond { request, body } => {
                    let (requester, read) = self.requests.remove(&request).unwrap();
                    self.nodes[usize::from(requester)].slots.handle_fetched(read, Some(body), self.now_ms);
                }
                // In these tests every write is durable at once. `Output::Mark`, which saves state for the next start,
                // is ignored because no node restarts from its store.
                Output::Confirm { slot, id, .. } => at.slots.handle_confirmed(slot, id, true),
                Output::Mark { .. } => {}
                output @ (Output::Deliver { .. }
                | Output::Gap { .. }
                | Output::Presence { .. }
                | Output::Answer { .. }
                | Output::Append { .. }
                | Output::Forget { .. }
                | Output::Scan { .. }
                | Output::Read { .. }) => at.perform(output, self.now, self.now_ms),
            }
        }
        // All lanes of a link share one queue in these tests.
        let queued = |to: NodeId, _| self.wires.get(&(node, to.0)).into_iter().flatten().map(Bytes::len).sum();
        let slots = &mut self.nodes[usize::from(node)].slots;
        slots.update_lanes(queued, self.now, self.now_ms);
        moved || slots.has_output()
    }

    /// The node that owns the room's slot.
    fn owner(&self, room: &RoomKey) -> usize {
        let leads = |node: &Node| matches!(node.slots.slots.get(room.slot()), Some(Slot::Owner(_)));
        let owners: Vec<usize> = (0..self.nodes.len()).filter(|node| leads(&self.nodes[*node])).collect();
        assert!(owners.len() <= 1, "nodes {owners:?} all own the slot of {room:?}");
        owners.first().copied().unwrap_or_default()
    }

    /// A node's stored frames in offset order. Of two frames with the same offset, the later one counts.
    fn stored(&self, node: usize) -> Vec<Arc<Frame>> {
        let by_n: BTreeMap<u64, &Arc<Frame>> = self.nodes[node].store.iter().map(|frame| (frame.n, frame)).collect();
        by_n.into_values().cloned().collect()
    }

    fn check(&self) {
        for node in &self.nodes {
            for (room, member) in &node.members {
                member.check(room);
            }
        }
    }

    fn gaps(&self, node: u16, room: &RoomKey) -> usize {
        self.nodes[usize::from(node)].members[room].seen.iter().filter(|seen| matches!(seen, Seen::Gap(_))).count()
    }

    fn live(&self, node: u16, room: &RoomKey) -> Vec<String> {
        let seen = &self.nodes[usize::from(node)].members[room].seen;
        seen.iter()
            .filter_map(|seen| match seen {
                Seen::Live(_, payload) => Some(text_of(payload)),
                Seen::Gap(_) => None,
            })
            .collect()
    }
}

impl Node {
    fn new(node: u16, limits: Limits, resume: BTreeMap<u16, Resume>) -> Node {
        let config = Config {
            node: NodeId(node),
            generation: 1,
            shard: 0,
            shards: 1,
            limits: Limits { cold: Duration::ZERO, ..limits },
            seed: u64::from(node) << 32,
            resume,
            started_ms: START_MS,
            heads: BTreeMap::new(),
        };
        Node {
            slots: Slots::new(config),
            store: Vec::new(),
            members: BTreeMap::new(),
            answers: BTreeMap::new(),
            joining: BTreeMap::new(),
            observers: presence::Observers::default(),
            received_frames: 0,
            received_bytes: 0,
            scans: 0,
            page_max: usize::MAX,
            refuses: 0,
            refuses_control: 0,
        }
    }

    fn refuses(&mut self, frame: &[u8]) -> bool {
        let left = if frame[0] == 0x20 { &mut self.refuses } else { &mut self.refuses_control };
        let full = *left > 0 && (frame[0] == 0x20 || frame[1] == 8);
        *left -= usize::from(full);
        full
    }

    fn perform(&mut self, output: Output, now: Instant, now_ms: u64) {
        match output {
            Output::Deliver { shard: _, frame } => {
                if let Some(member) = self.members.get_mut(&frame.room) {
                    let position = Position { lineage: frame.lineage, n: frame.n };
                    member.seen.push(Seen::Live(position, frame.payload.clone()));
                }
            }
            Output::Gap { shard: _, room, stamp: position } => {
                self.members.entry(room).or_default().seen.push(Seen::Gap(position));
            }
            Output::Presence { shard: _, room, change } => self.observers.see(&room, &change),
            Output::Answer { ask: request_id, answer } => {
                self.observers.answer(request_id.token, &answer);
                if let (Answer::Joined(Ok(history)), Some(room)) = (&answer, self.joining.remove(&request_id.token)) {
                    let position = Position { lineage: history.lineage, n: history.head };
                    self.members
                        .insert(room, Member { joined_at: Some((position, payloads(history))), seen: Vec::new() });
                }
                self.answers.insert(request_id.token, answer);
            }
            Output::Append { frame, bytes } => {
                assert_eq!(
                    Frame::decode(bytes).as_ref(),
                    Ok(&*frame),
                    "the stored bytes differ from the delivered frame"
                );
                if let Some(removed) = frame.removes() {
                    self.store.retain(|other| other.room != frame.room || !removed.contains(&other.n));
                }
                self.store.push(frame);
            }
            Output::Read { read, room, after, upto, count, newest, size } => {
                // Sort by offset, regardless of write order. Of two frames with the same offset, the later one counts.
                let of_room = self.store.iter().filter(|frame| frame.room == room);
                let by_n: BTreeMap<u64, &Arc<Frame>> = of_room.map(|frame| (frame.n, frame)).collect();
                let older = by_n.len().saturating_sub(size as usize);
                let retained = by_n.into_values().skip(older);
                let frames: Vec<Arc<Frame>> =
                    retained.filter(|frame| frame.n > after && frame.n <= upto).cloned().collect();
                let take = frames.len().min(count as usize).min(self.page_max);
                let part = if newest { &frames[frames.len() - take..] } else { &frames[..take] };
                let found = Found { frames: part.to_vec(), more: take < frames.len() };
                self.slots.handle_read(read, Some(found), now_ms);
            }
            Output::Forget { slot } => self.store.retain(|frame| frame.slot != slot),
            Output::Scan { scan, slot, after } => {
                self.scans += 1;
                let rest = self.store.iter().filter(|frame| frame.slot == slot && frame.n > after);
                let by_n: BTreeMap<u64, &Arc<Frame>> = rest.map(|frame| (frame.n, frame)).collect();
                let frames = by_n.into_values().cloned().collect();
                self.slots.handle_scanned(scan, Some(Scanned { frames, next: 0 }), now, now_ms);
            }
            Output::Send { .. }
            | Output::Toss { .. }
            | Output::Fetch { .. }
            | Output::Respond { .. }
            | Output::Mark { .. }
            | Output::Confirm { .. } => {
                unreachable!("handled by the world")
            }
        }
    }
}

impl Member {
    fn check(&self, room: &RoomKey) {
        let Some((mut last, _)) = self.joined_at else { return };
        for seen in &self.seen {
            match seen {
                Seen::Gap(position) => last = *position,
                Seen::Live(position, _) if position.n == 0 => {}
                Seen::Live(position, payload) => {
                    assert_eq!(
                        position.lineage, last.lineage,
                        "{room:?}: the epoch changed without a gap notice at {payload:?}"
                    );
                    assert!(position.n > last.n, "{room:?}: {position:?} after {last:?} at {payload:?}");
                    last = *position;
                }
            }
        }
    }
}

/// The view of a cluster of these nodes, each in its first incarnation.
fn view_of(ids: &[NodeId]) -> View {
    let member = |node: &NodeId| crate::Member {
        node: *node,
        name: node.to_string(),
        generation: 1,
        addr: ([127, 0, 0, 1], 1).into(),
        state: crate::MemberState::Alive,
        left: false,
    };
    View {
        version: 1,
        members: ids.iter().map(member).collect(),
        outside: Vec::new(),
        table: Arc::new(Table::build(ids)),
    }
}

fn texts(range: Range<u32>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

fn text_of(payload: &Bytes) -> String {
    String::from_utf8_lossy(payload).into_owned()
}

fn payloads(history: &History) -> Vec<String> {
    history.frames.iter().map(|frame| text_of(&frame.payload)).collect()
}

/// A settled cluster of `nodes`, and a room of `owner` that has a member on each node in `members`.
fn with_room(nodes: u16, owner: u16, members: &[u16]) -> (World, RoomKey) {
    let (mut world, room) = (World::new(nodes), room_of(owner, nodes));
    for node in members {
        world.join(*node, &room, Want::Nothing);
    }
    world.settle();
    (world, room)
}

/// A room whose slot belongs to `owner` in a cluster of `nodes`.
fn room_of(owner: u16, nodes: u16) -> RoomKey {
    let ids: Vec<NodeId> = (0..nodes).map(NodeId).collect();
    let table = Table::build(&ids);
    let names = (0..10_000).map(|name| RoomKey::new("/", &format!("room-{name}")));
    names.into_iter().find(|room| table.owner(room.slot()) == Some(NodeId(owner))).unwrap()
}
