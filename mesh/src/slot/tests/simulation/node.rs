//! One simulated node: its process if it is running, its disk, and the driver around its slots.
//!
//! Invariants:
//! - Outputs are performed in the order in which they are polled.
//! - Inputs for a paused process are queued in order of arrival.
//! - Replies to a dead process are dropped.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    Event, Ms, Simulation, TICK,
    checker::Key,
    network::LinkState,
    node_id, probe,
    store::{QUEUE_LIMIT, QUEUE_MAX, Store, Write},
    volatile,
};
use crate::{
    LANES, NodeId, View,
    slot::{
        Answer, Config, Found, HandoverWatch, History, Output, Position, Publish, RequestId, Resume, Scanned, Slots,
        Want,
    },
    wire::message::{LaneMessage, Refusal},
};

/// An input that the driver passes to its slots.
#[derive(Clone, Debug)]
pub(super) enum Input {
    Frame { from: usize, bytes: Bytes },
    LinkUp { peer: usize, generation: u64 },
    LinkDown { peer: usize },
    View(Arc<View>),
    Request { name: u64, body: Bytes },
    Fetched { read: u64, body: Option<Bytes> },
    Read { read: u64, found: Option<Found> },
    Scanned { scan: u64, scanned: Option<Scanned> },
    Confirmed { slot: u16, id: u64, durable: bool },
    Publish { room: usize, key: Key, ids: bool, request_id: RequestId },
    PublishVolatile { room: usize, number: u64 },
    Join { room: usize, want: Want, request_id: RequestId },
    Delete { room: usize, request_id: RequestId },
    Leave { room: usize, shard: u8 },
    History { room: usize, request_id: RequestId },
}

/// A simulated node. Its store survives restarts of its process.
#[derive(Default)]
pub(super) struct Node {
    /// The state of the running process; `None` while the node is down.
    pub(super) slots: Option<Slots>,
    pub(super) generation: u64,
    pub(super) store: Store,
    /// Until when the process is paused.
    pub(super) paused: Option<Ms>,
    waiting: VecDeque<Input>,
    /// When the node's next timer fires.
    alarm: Option<Ms>,
    /// The node has discovered its cluster and accepts clients.
    pub(super) ready: bool,
    pub(super) draining: Option<Ms>,
    pub(super) handover: Option<HandoverWatch>,
    /// The positions of the frames that this incarnation stored and has not deleted, by slot.
    pub(super) holds: BTreeMap<u16, BTreeSet<(u64, u64)>>,
    /// By peer and lane: the number of upcoming frames that find the lane full.
    pub(super) full: BTreeMap<(usize, u8), u32>,
    /// The skew of the node's wall clock, in milliseconds.
    pub(super) clock: i64,
    /// Publishes at this node are exempt from the latency check until this time.
    pub(super) exempt_until: Ms,
    /// The state that a standalone node saved at its graceful shutdown.
    resume: BTreeMap<u16, Resume>,
}

impl Node {
    pub(super) fn is_up(&self) -> bool {
        self.slots.is_some()
    }

    pub(super) fn takes_clients(&self) -> bool {
        self.slots.is_some() && self.ready && self.draining.is_none()
    }
}

impl Simulation {
    /// Starts a new process on node `at`, with the node's existing disk.
    pub(super) fn start(&mut self, at: usize) {
        let (seed, started_ms) = (self.rng.next(), self.wall(at));
        let (peers, node) = (self.plan.ends_with.max(self.plan.begins_with) - 1, &mut self.nodes[at]);
        if node.is_up() {
            return;
        }
        node.generation += 1;
        let config = Config {
            node: node_id(at),
            generation: node.generation,
            shard: 0,
            shards: 1,
            limits: super::limits(&self.plan),
            seed,
            resume: std::mem::take(&mut node.resume),
            started_ms,
            heads: node.store.heads(),
        };
        let mut slots = Slots::new(config);
        slots.restore(Some(&node.store.open()));
        slots.set_expected_peers(peers);
        (node.slots, node.handover, node.store.is_full) = (Some(slots), None, false);
        (node.ready, node.draining, node.paused, node.alarm) = (false, None, None, None);
        node.holds.clear();
        node.full.clear();
        node.exempt_until = self.now + 5_000;
        let generation = node.generation;
        self.count("starts");
        self.trace.note(self.now, at, "starts", &[generation], || format!("generation {generation}"));
        self.forget_beliefs(at);
        if self.nodes.len() > 1 {
            self.deliver_view(at);
        } else {
            // A node without a mesh has no view.
            self.nodes[at].ready = true;
        }
        self.dial_all(at);
    }

    /// Stops the process. `clean` means a graceful shutdown that closes the store.
    pub(super) fn stop(&mut self, at: usize, clean: bool, volume_lost: bool) {
        let alone = self.nodes.len() == 1;
        let (now, now_ms) = (self.now, self.wall(at));
        let Some(slots) = self.nodes[at].slots.take() else { return };
        self.note_tails(at, &slots);
        let node = &mut self.nodes[at];
        if clean && !node.store.is_full {
            node.store.close();
            if alone {
                node.resume = slots.to_resume();
            } else {
                node.store.saved = slots.save(now_ms);
            }
        } else {
            node.store.crash(volume_lost, now);
        }
        (node.ready, node.draining, node.paused, node.alarm) = (false, None, None, None);
        node.waiting.clear();
        node.holds.clear();
        self.count(if clean { "clean stops" } else { "crashes" });
        self.trace.note(now, at, if clean { "stops" } else { "crashes" }, &[u64::from(volume_lost)], || {
            if volume_lost { "and its volume is lost".into() } else { String::new() }
        });
        self.peer_requests.retain(|_, question| question.0 != at);
        self.lose_clients(at);
        self.lose_links(at, clean);
    }

    /// Passes an input to a process, or queues it while the process is paused.
    pub(super) fn input(&mut self, at: usize, input: Input) {
        let node = &mut self.nodes[at];
        if node.slots.is_none() {
            return;
        }
        if node.paused.is_some() {
            node.waiting.push_back(input);
            return;
        }
        self.handle_input(at, input);
        self.perform(at);
    }

    /// Resumes a paused process. Its queued inputs are handled before or after its timers, at random.
    pub(super) fn wake(&mut self, at: usize) {
        if self.nodes[at].paused.is_none_or(|until| until > self.now) {
            return;
        }
        self.nodes[at].paused = None;
        self.trace.note(self.now, at, "wakes", &[], String::new);
        let timers_first = self.rng.below(2) == 0;
        if timers_first {
            self.run_timers(at);
        }
        while let Some(input) = self.nodes[at].waiting.pop_front() {
            self.handle_input(at, input);
            if self.rng.below(4) == 0 {
                self.perform(at);
            }
        }
        self.perform(at);
        self.run_timers(at);
        self.restart_detection(at);
    }

    /// Fires the node's timer, unless it has been rescheduled.
    pub(super) fn alarm(&mut self, at: usize, set: Ms) {
        if self.nodes[at].alarm == Some(set) {
            self.nodes[at].alarm = None;
            self.run_timers(at);
        }
    }

    /// Reports the state of the store to the slots, as the driver does before every input.
    fn report_store_state(&mut self, at: usize) {
        let Node { slots: Some(slots), store, .. } = &mut self.nodes[at] else { return };
        store.commit(self.now);
        let queued = store.queued();
        slots.set_store_queue(queued, QUEUE_LIMIT);
        slots.set_storage(match (store.is_full, queued > QUEUE_LIMIT / 2) {
            (true, _) => Err(Refusal::StorageFull),
            (false, true) => Err(Refusal::BUSY),
            (false, false) => Ok(()),
        });
        if queued > QUEUE_MAX {
            self.checker.report(format!("no backpressure: {queued} writes wait for the store of node {at}"));
        }
    }

    /// Replies to `Output::Confirm` if the store's first `writes` writes are durable or its disk is full, and
    /// otherwise checks again later.
    pub(super) fn confirm(&mut self, at: usize, incarnation: u64, (slot, id): (u16, u64), writes: u64) {
        let node = &mut self.nodes[at];
        if node.generation != incarnation || !node.is_up() {
            return;
        }
        node.store.commit(self.now);
        let durable = !node.store.is_full;
        if !durable || node.store.has_confirmed(writes) {
            self.input(at, Input::Confirmed { slot, id, durable });
        } else {
            self.schedule(50, Event::Confirm { at, generation: incarnation, slot, id, writes });
        }
    }

    fn run_timers(&mut self, at: usize) {
        self.report_store_state(at);
        let (now, now_ms) = (self.instant(), self.wall(at));
        let node = &mut self.nodes[at];
        if node.paused.is_some() {
            return;
        }
        if let Some(slots) = &mut node.slots
            && slots.poll_timeout().is_none_or(|due| due <= now)
        {
            slots.handle_timeout(now, now_ms);
        }
        self.perform(at);
    }

    fn handle_input(&mut self, at: usize, input: Input) {
        self.report_store_state(at);
        let (now, now_ms) = (self.instant(), self.wall(at));
        if let Input::Leave { room, shard } = input
            && self.has_member(at, shard, room)
        {
            return;
        }
        let rooms = &self.rooms;
        let Some(slots) = &mut self.nodes[at].slots else { return };
        match input {
            Input::Frame { from, bytes } => {
                let from = node_id(from);
                if let Err(error) = slots.handle_frame(from, &bytes, now, now_ms) {
                    self.checker.report(format!("node {at} cannot decode a frame from {from}: {error}"));
                }
                if let Ok(LaneMessage::Keep(_, frame)) = LaneMessage::decode(&bytes)
                    && let Some(key) =
                        probe::newest_uncommitted(slots, frame.slot).and_then(|payload| Key::decode(&payload))
                    && let Some(record) = self.checker.messages.get_mut(&key)
                {
                    record.held.insert((at, self.nodes[at].generation));
                }
            }
            Input::LinkUp { peer, generation } => slots.handle_link_up(node_id(peer), generation, now, now_ms),
            Input::LinkDown { peer } => slots.handle_link_down(node_id(peer), now, now_ms),
            Input::View(view) => slots.handle_view(&view, now, now_ms),
            Input::Request { name, body } => slots.handle_history_request(name, &body),
            Input::Fetched { read, body } => slots.handle_fetched(read, body, now_ms),
            Input::Read { read, found } => slots.handle_read(read, found, now_ms),
            Input::Scanned { scan, scanned } => slots.handle_scanned(scan, scanned, now, now_ms),
            Input::Confirmed { slot, id, durable } => slots.handle_confirmed(slot, id, durable),
            Input::Publish { room, key, ids, request_id } => {
                let publish = Publish {
                    room: rooms[room].clone(),
                    flags: 0,
                    id: if ids { format!("{}-{}", key.0, key.1).into() } else { "".into() },
                    from: "".into(),
                    except: Vec::new(),
                    payload: Bytes::copy_from_slice(&key.encode()),
                };
                slots.handle_publish(publish, request_id, now, now_ms);
            }
            Input::PublishVolatile { room, number } => {
                slots.handle_publish(volatile::publish(&rooms[room], number), volatile::REQUEST_ID, now, now_ms);
            }
            Input::Join { room, want, request_id } => slots.handle_join(&rooms[room], want, request_id, now, now_ms),
            Input::Delete { room, request_id } => slots.handle_delete(rooms[room].clone(), request_id, now, now_ms),
            Input::Leave { room, shard } => slots.handle_leave(&rooms[room], shard, now),
            Input::History { room, request_id } => {
                let all = Want::Page { limit: u32::MAX, since: None, reverse: false };
                slots.handle_history(&rooms[room], all, request_id, now_ms);
            }
        }
    }

    /// Performs the node's pending outputs. Like the real driver, it reports the sends that failed on a full queue
    /// (lane) only after all outputs were polled.
    pub(super) fn perform(&mut self, at: usize) {
        loop {
            let mut refused = Vec::new();
            while let Some(output) = self.nodes[at].slots.as_mut().and_then(Slots::poll_output) {
                self.perform_one(at, output, &mut refused);
            }
            let (now, now_ms) = (self.instant(), self.wall(at));
            let Node { slots: Some(slots), full, .. } = &mut self.nodes[at] else { break };
            for (to, lane) in refused {
                slots.handle_send_failed(to, lane, now);
            }
            let is_full = |to: NodeId, lane| full.get(&(usize::from(to.0), lane)).is_some_and(|left| *left > 0);
            slots.update_lanes(|to, lane| if is_full(to, lane) { crate::LANE_SOFT_BYTES } else { 0 }, now, now_ms);
            if !slots.has_output() {
                break;
            }
        }
        self.set_alarm(at);
    }

    fn perform_one(&mut self, at: usize, output: Output, refused: &mut Vec<(NodeId, u8)>) {
        let (now, generation) = (self.now, self.nodes[at].generation);
        match output {
            Output::Deliver { shard, frame } if frame.is_volatile() => self.record_volatile(at, shard, &frame),
            Output::Deliver { shard, frame } => {
                self.trace.note(now, at, "delivers", &[u64::from(shard), frame.lineage, frame.n], || {
                    format!("{:?} n {} of {:x} to shard {shard}", Key::decode(&frame.payload), frame.n, frame.lineage)
                });
                self.delivered(at, shard, &frame);
            }
            Output::Gap { shard, room, stamp: position } => {
                self.trace.note(now, at, "gap", &[u64::from(shard), position.lineage, position.n], || {
                    format!("{} continues after {} of {:x}", room.room(), position.n, position.lineage)
                });
                if let Some(room) = self.room(&room) {
                    self.handle_gap(at, shard, room, position);
                }
            }
            Output::Presence { .. } => {}
            Output::Answer { ask: request_id, answer } => {
                self.trace_reply(at, request_id, &answer);
                self.handle_reply(at, request_id, answer);
            }
            Output::Send { to, lane, frame } => {
                self.check_merge_reply(at, &frame);
                if !self.send(at, usize::from(to.0), lane, frame) {
                    refused.push((to, lane));
                }
            }
            Output::Toss { to, lane, frame } => {
                self.send(at, usize::from(to.0), lane, frame);
            }
            Output::Append { frame, bytes: _ } => {
                self.must_not_be_volatile(at, &frame);
                self.nodes[at].holds.entry(frame.slot).or_default().insert((frame.lineage, frame.n));
                if let Some(record) = Key::decode(&frame.payload).and_then(|key| self.checker.messages.get_mut(&key)) {
                    record.holders.insert((at, generation));
                    record.sorted |= frame.is_copy();
                    record.merged_back |= frame.branch() != 0 && self.counts.contains_key("restored disks");
                    record.held.insert((at, generation));
                }
                self.trace.note(now, at, "keeps", &[frame.lineage, frame.n], || {
                    format!("{:?} n {} of {:x}", Key::decode(&frame.payload), frame.n, frame.lineage)
                });
                if frame.is_copy() {
                    self.count("copies");
                }
                self.nodes[at].store.write(Write::Frame(frame), now);
            }
            Output::Forget { slot } => {
                self.trace.note(now, at, "forgets", &[u64::from(slot)], || format!("slot {slot}"));
                self.nodes[at].holds.remove(&slot);
                self.forget_holder(at, slot);
                self.nodes[at].store.write(Write::Forget(slot), now);
            }
            Output::Mark { slot, marker } => self.nodes[at].store.write(Write::Marker(slot, marker), now),
            Output::Confirm { slot, id, .. } => {
                let writes = self.nodes[at].store.accepted();
                self.schedule(TICK, Event::Confirm { at, generation, slot, id, writes });
            }
            Output::Read { read, room, after, upto, count, newest, .. } => {
                let found = Some(self.nodes[at].store.read(&room, after, upto, count, newest));
                self.schedule_disk_reply(at, Input::Read { read, found });
            }
            Output::Scan { scan, slot, after } => {
                let scanned = Some(self.nodes[at].store.scan(slot, after));
                self.schedule_disk_reply(at, Input::Scanned { scan, scanned });
            }
            Output::Fetch { read, from, request } => self.send_request(at, read, usize::from(from.0), request),
            Output::Respond { request, body } => self.respond(at, request, body),
        }
    }

    fn trace_reply(&mut self, at: usize, request_id: RequestId, answer: &Answer) {
        let head = |history: &History| Position { lineage: history.lineage, n: history.head };
        let (kind, result) = match answer {
            Answer::Published(result) => ("acks", result.as_ref().copied()),
            Answer::Joined(result) => ("joins", result.as_ref().map(head)),
            Answer::History(result) => ("reads", result.as_ref().map(head)),
            Answer::Presence(_) => return,
        };
        let (kind, place) = result.map_or(("refuses", Position { lineage: 0, n: 0 }), |place| (kind, place));
        let requested = self.client_requests.get(&request_id.token);
        self.trace.note(self.now, at, kind, &[request_id.token, place.lineage, place.n], || match result {
            Ok(_) => format!("{requested:?}: n {} of {:x}", place.n, place.lineage),
            Err(why) => format!("{requested:?}: {why:?}"),
        });
    }

    fn set_alarm(&mut self, at: usize) {
        let (base, now) = (self.base, self.now);
        let node = &mut self.nodes[at];
        let Some(due) = node.slots.as_ref().and_then(Slots::poll_timeout) else { return };
        let due = u64::try_from(due.saturating_duration_since(base).as_millis()).unwrap_or(Ms::MAX);
        // Round up to a clock step, and never fire twice in the same step.
        let due = due.div_ceil(TICK).saturating_mul(TICK).max(now + TICK);
        if node.alarm.is_none_or(|alarm| alarm > due || alarm <= now) {
            node.alarm = Some(due);
            self.schedule(due - now, Event::Alarm { at, set: due });
        }
    }

    /// Queues a frame on a lane. Returns `false` if the lane is full.
    fn send(&mut self, at: usize, to: usize, lane: u8, frame: Bytes) -> bool {
        assert!(lane < LANES, "no such lane");
        let now = self.now;
        self.trace.note(now, at, "sends", &[to as u64, u64::from(lane), frame.len() as u64], || {
            format!("to N{to} {}", super::describe(&frame))
        });
        self.trace.bytes(&frame);
        let delay = self.delay();
        let Some((link, side)) = self.network.link(at, to) else { return true };
        if link.states[side] != LinkState::Up {
            return true;
        }
        if let Some(left) = self.nodes[at].full.get_mut(&(to, lane)).filter(|left| **left > 0) {
            *left -= 1;
            self.count("full lanes");
            return false;
        }
        if link.broke.is_some() {
            return true;
        }
        let last = &mut link.last[side][usize::from(lane)];
        *last = (*last).max(now + delay);
        let (arrives, link_id) = (*last, link.id);
        link.wires[side][usize::from(lane)].push_back(frame);
        self.schedule(arrives - now, Event::Arrive { from: at, to, link: link_id, lane });
        true
    }
}
