//! Drives the `Slots` state machine of this shard, and routes requests to the shard that runs a room's slot.
//!
//! Invariants:
//! - The slots' outputs are performed in order.
//! - A request for a slot of this shard is a plain call. One for another shard is sent at the end of the current
//!   event-loop iteration.
//! - On a cluster node, `Slots` gets the cluster's membership before any other input. Without it, `Slots` would act as
//!   on a standalone node.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    LANES, NodeId, Responder, View,
    room::RoomKey,
    slot::{Handover, Member, OccupancyChange, Output, Publish, RequestId, Slots, StoreFaults, Want},
    wire::request::TermReport,
};
use persistence::Query;
use slab::Slab;
use tokio::sync::{mpsc, oneshot};

use self::{gauges::Gauges, store::StoreClient, stored::StoredRequests, stuck::StuckSlots};
use super::outgoing::{Outgoing, Task};
use crate::{
    metrics::Source,
    runtime::clock,
    shard::{
        context::Context,
        counters::{Tally, note_dropped},
        env::Env,
        message::{Message, SlotEvent, SlotRequest, StoreMessage, StoredReply, StoredRequest, reply},
        room::Rooms,
    },
    state::heartbeats::is_heartbeat,
};

mod caches;
mod gauges;
mod store;
mod stored;
mod stuck;

/// Maximum bytes of history in one reply. As JSON this stays below the 4 MiB that may be queued for a polling session.
const READ_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The slots of a shard, with their connections to the store and the mesh.
pub(super) struct SlotDriver {
    slots: Slots,
    context: Arc<Context>,
    shard: u8,
    store: StoreClient,
    /// The responders for peers' history requests, indexed by the request id given to `Slots`.
    peer_requests: Slab<Responder>,
    /// The reply channels of requests for the progress of the slot handover during a drain.
    handover_replies: Vec<oneshot::Sender<Handover>>,
    stored: StoredRequests,
    gauges: Gauges,
    caches: caches::Caches,
    stuck: StuckSlots,
    /// The version of the slots' view; 0 on a standalone node.
    view_version: u64,
}

/// Requests from this shard's sockets.
impl SlotDriver {
    pub(super) fn publish(&mut self, publish: Publish, ask: RequestId, outgoing: &mut Outgoing, now: Instant) {
        match self.other_shard(&publish.room) {
            None => self.slots.handle_publish(publish, ask, now, clock::wall_ms()),
            Some(shard) => forward(outgoing, shard, SlotRequest::Publish { publish, ask }),
        }
    }

    /// Subscribes this shard to a room. If `member` is given, also adds it to the room's presence list.
    pub(super) fn subscribe(
        &mut self,
        room: &RoomKey,
        want: Want,
        member: Option<Member>,
        ask: RequestId,
        outgoing: &mut Outgoing,
        now: Instant,
    ) {
        match (self.other_shard(room), member) {
            (None, None) => self.slots.handle_join(room, want, ask, now, clock::wall_ms()),
            (None, Some(member)) => self.slots.handle_join_present(room, want, member, ask, now, clock::wall_ms()),
            (Some(shard), None) => forward(outgoing, shard, SlotRequest::Join { room: room.clone(), want, ask }),
            (Some(shard), Some(member)) => {
                forward(outgoing, shard, SlotRequest::JoinPresent { room: room.clone(), want, member, ask });
            }
        }
    }

    /// Unsubscribes this shard from a room.
    pub(super) fn unsubscribe(&mut self, room: &RoomKey, outgoing: &mut Outgoing, now: Instant) {
        match self.other_shard(room) {
            None => self.slots.handle_leave(room, self.shard, now),
            Some(shard) => forward(outgoing, shard, SlotRequest::Leave { room: room.clone(), shard: self.shard }),
        }
    }

    /// Adds a user to the presence list of its bucket.
    pub(super) fn enter_presence(&mut self, room: &RoomKey, id: ByteString, outgoing: &mut Outgoing) {
        match self.other_shard(room) {
            None => self.slots.handle_enter(room, id, self.shard, clock::now(), clock::wall_ms()),
            Some(shard) => forward(outgoing, shard, SlotRequest::Enter { room: room.clone(), id, shard: self.shard }),
        }
    }

    /// Removes a member from a room's presence list.
    pub(super) fn withdraw_presence(&mut self, room: &RoomKey, id: ByteString, outgoing: &mut Outgoing) {
        match self.other_shard(room) {
            None => self.slots.handle_depart(room, &id, self.shard, clock::now(), clock::wall_ms()),
            Some(shard) => forward(outgoing, shard, SlotRequest::Depart { room: room.clone(), id, shard: self.shard }),
        }
    }

    pub(super) fn read_history(&mut self, room: &RoomKey, want: Want, ask: RequestId, outgoing: &mut Outgoing) {
        match self.other_shard(room) {
            None => self.slots.handle_history(room, want, ask, clock::wall_ms()),
            Some(shard) => forward(outgoing, shard, SlotRequest::History { room: room.clone(), want, ask }),
        }
    }

    pub(super) fn read_presence(&mut self, room: &RoomKey, ask: RequestId, outgoing: &mut Outgoing) {
        match self.other_shard(room) {
            None => self.slots.handle_presence(room, ask),
            Some(shard) => forward(outgoing, shard, SlotRequest::Presence { room: room.clone(), ask }),
        }
    }

    /// The shard that runs the room's slot, or `None` if this one does.
    fn other_shard(&self, room: &RoomKey) -> Option<u8> {
        let shard = self.context.shard_of_slot(room.slot());
        if shard == self.shard { None } else { Some(shard) }
    }
}

/// Input from other threads.
impl SlotDriver {
    pub(super) fn handle_request(&mut self, request: SlotRequest, now: Instant) {
        let now_ms = clock::wall_ms();
        match request {
            SlotRequest::Publish { publish, ask } => self.slots.handle_publish(publish, ask, now, now_ms),
            SlotRequest::Join { room, want, ask } => self.slots.handle_join(&room, want, ask, now, now_ms),
            SlotRequest::JoinPresent { room, want, member, ask } => {
                self.slots.handle_join_present(&room, want, member, ask, now, now_ms);
            }
            SlotRequest::Enter { room, id, shard } => self.slots.handle_enter(&room, id, shard, now, now_ms),
            SlotRequest::Depart { room, id, shard } => self.slots.handle_depart(&room, &id, shard, now, now_ms),
            SlotRequest::Presence { room, ask } => self.slots.handle_presence(&room, ask),
            SlotRequest::Leave { room, shard } => self.slots.handle_leave(&room, shard, now),
            SlotRequest::History { room, want, ask } => self.slots.handle_history(&room, want, ask, now_ms),
        }
    }

    pub(super) fn handle_store(&mut self, message: StoreMessage, tally: &mut Tally, now: Instant) {
        match message {
            StoreMessage::Read { read, found } => {
                tally.reads += 1;
                self.slots.handle_read(read, found, clock::wall_ms());
            }
            StoreMessage::Scanned { scan, scanned } => {
                tally.reads += 1;
                self.slots.handle_scanned(scan, scanned, now, clock::wall_ms());
            }
            StoreMessage::Confirmed { slot, id, durable } => self.slots.handle_confirmed(slot, id, durable),
        }
    }

    /// The cluster's membership changed, so slots may change owners.
    pub(super) fn handle_view(&mut self, view: &View, now: Instant) {
        // The mailbox also holds the views from before the shard started.
        if view.version <= self.view_version {
            return;
        }
        self.view_version = view.version;
        self.slots.handle_view(view, now, clock::wall_ms());
        self.gauges.begin_convergence(now);
    }

    pub(super) fn handle_link_up(&mut self, node: NodeId, generation: u64, now: Instant) {
        let now_ms = clock::wall_ms();
        self.slots.handle_generation(node, generation, now, now_ms);
        self.slots.handle_link_up(node, generation, now, now_ms);
        self.gauges.invalidate();
    }

    pub(super) fn handle_link_down(&mut self, node: NodeId, now: Instant) {
        self.slots.handle_link_down(node, now, clock::wall_ms());
    }

    pub(super) fn handle_send_failed(&mut self, node: NodeId, lane: u8, now: Instant) {
        self.slots.handle_send_failed(node, lane, now);
    }

    pub(super) fn handle_peer_frame(&mut self, from: NodeId, frame: &Bytes, tally: &mut Tally, now: Instant) {
        if let Err(error) = self.slots.handle_frame(from, frame, now, clock::wall_ms()) {
            note_dropped(&self.context.metrics, from, &error);
        }
        tally.note_published(Source::Mesh, self.slots.take_released_for_peers());
    }

    pub(super) fn handle_peer_request(&mut self, body: &Bytes, responder: Responder) {
        let request = self.peer_requests.insert(responder) as u64;
        self.slots.handle_history_request(request, body);
    }

    /// Handles a peer's reply to `Task::Fetch`.
    pub(super) fn handle_fetched(&mut self, read: u64, body: Option<Bytes>) {
        self.slots.handle_fetched(read, body, clock::wall_ms());
    }

    pub(super) fn handle_stored(&mut self, request: StoredRequest, replies: &mpsc::Sender<StoredReply>, now: Instant) {
        self.stored.start(&mut self.slots, request, replies, now);
    }

    pub(super) fn replica_set(&self, slot: u16) -> TermReport {
        self.slots.term_report(slot)
    }

    /// Registers a request for the state of the handover, to which `report_handover` replies.
    pub(super) fn request_handover(&mut self, reply: oneshot::Sender<Handover>) {
        self.handover_replies.push(reply);
    }
}

/// Construction, and the steps that the gateway runs in each turn of the event loop.
impl SlotDriver {
    pub(super) fn new(env: &Env, mut slots: Slots) -> SlotDriver {
        if env.context.webhooks.is_some() {
            slots.track_occupancy();
        }
        let mut driver = SlotDriver {
            slots,
            context: env.context.clone(),
            shard: env.shard,
            store: StoreClient::new(env),
            peer_requests: Slab::new(),
            handover_replies: Vec::new(),
            stored: StoredRequests::default(),
            gauges: Gauges::default(),
            caches: caches::Caches::default(),
            stuck: StuckSlots::default(),
            view_version: 0,
        };
        if let Some(mesh) = &env.context.mesh {
            driver.slots.set_expected_peers(mesh.seeded_peers());
            driver.handle_view(&mesh.view(), clock::now());
        }
        driver
    }

    /// Reports the store's health and queue length to the slots, counting the `received` bytes of this turn as queued.
    /// Called before every input, because all shards fill that queue.
    pub(super) fn check_store(&mut self, received: usize) {
        self.store.report_state(&mut self.slots, received);
    }

    pub(super) fn store_faults(&self) -> StoreFaults {
        self.slots.store_faults()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.slots.poll_timeout()
    }

    /// Runs the slots' timers if this shard has skipped a periodic tick while idle, so that the next input is handled
    /// with the current time and the current liveness of peers.
    pub(super) fn wake(&mut self) {
        if self.slots.skipped_tick().is_some_and(|due| due <= clock::now()) {
            self.run_timers(clock::now());
        }
    }

    /// Runs the slots' timers if they are due.
    pub(super) fn handle_timeout(&mut self, outgoing: &mut Outgoing, now: Instant) {
        if self.slots.poll_timeout().is_some_and(|at| at > now) {
            return;
        }
        self.run_timers(now);
        if self.slots.wakes_other_shards() {
            outgoing.send_to_shards(Some(self.shard), || Message::Wake);
        }
    }

    fn run_timers(&mut self, now: Instant) {
        self.check_store(0);
        if let Some(mesh) = &self.context.mesh {
            self.slots.set_expected_peers(mesh.seeded_peers());
            self.slots.update_traffic(|node| mesh.last_received(node));
        }
        self.slots.handle_timeout(now, clock::wall_ms());
    }

    pub(super) fn has_output(&self) -> bool {
        self.slots.has_output()
    }

    /// Performs the slots' effects up to the next event for this shard's sockets, and returns that event.
    pub(super) fn poll_event(&mut self, outgoing: &mut Outgoing, tally: &mut Tally) -> Option<SlotEvent> {
        while let Some(output) = self.slots.poll_output() {
            match self.perform(output, outgoing, tally) {
                Some((shard, event)) if shard == self.shard => return Some(event),
                Some((shard, event)) => outgoing.send_to_shard(shard, Message::SlotEvent(event)),
                None => {}
            }
        }
        None
    }

    /// Performs an output for the store or a peer. An output for sockets is returned as an event, with their shard.
    fn perform(&mut self, output: Output, outgoing: &mut Outgoing, tally: &mut Tally) -> Option<(u8, SlotEvent)> {
        match output {
            Output::Deliver { shard, frame } => return Some((shard, SlotEvent::Deliver { frame })),
            Output::Gap { shard, room, stamp } => return Some((shard, SlotEvent::Gap { room, stamp })),
            Output::Presence { shard, room, change } => {
                return Some((shard, SlotEvent::PresenceChange { room, change }));
            }
            Output::Answer { ask: RequestId { shard: stored::SHARD, token }, answer } => {
                self.stored.finish(token, answer);
            }
            Output::Answer { ask, answer } => return Some((ask.shard, SlotEvent::Answer { token: ask.token, answer })),
            Output::Send { to, frame, .. } if is_heartbeat(&frame) => self.send_heartbeat(to, &frame, outgoing),
            Output::Send { to, lane, frame } => outgoing.send_to_peer(to, lane, frame),
            Output::Toss { to, lane, frame } => outgoing.send_best_effort(to, lane, frame),
            Output::Append { frame, bytes } => self.store.apply(&frame, bytes, tally),
            Output::Read { read, room, after, upto, count, newest, size } => {
                let [limit, keep] = [count, size].map(|count| usize::try_from(count).unwrap_or(usize::MAX));
                let (slot, room, max_bytes) = (room.slot(), room.as_bytes().clone(), READ_BYTES_MAX);
                if !self.store.read(read, Query { slot, room, after, upto, limit, max_bytes, newest, keep }, tally) {
                    self.slots.handle_read(read, None, clock::wall_ms());
                }
            }
            Output::Scan { scan, slot, after } => {
                if !self.store.scan(scan, slot, after, tally) {
                    self.slots.handle_scanned(scan, None, clock::now(), clock::wall_ms());
                }
            }
            Output::Forget { slot } => self.store.forget_slot(slot, tally),
            Output::Mark { slot, marker } => self.store.put_marker(slot, marker, tally),
            Output::Confirm { slot, id, stage } => self.store.confirm(slot, id, stage, tally),
            Output::Fetch { read, from, request } => outgoing.spawn(Task::Fetch { read, from, request }),
            Output::Respond { request, body } => {
                if let Some(responder) = usize::try_from(request).ok().and_then(|id| self.peer_requests.try_remove(id))
                {
                    responder.answer(body);
                }
            }
        }
        None
    }

    /// Uses the lanes of all shards, because the peer does not read the lane of a shard that is behind.
    fn send_heartbeat(&self, to: NodeId, frame: &Bytes, outgoing: &mut Outgoing) {
        if self.context.heartbeats.claim(self.shard, clock::now()) {
            (0..LANES).take(self.context.shards.len()).for_each(|lane| outgoing.send_to_peer(to, lane, frame.clone()));
        }
    }

    /// Takes the changes in the occupancy of rooms whose slots this shard owns.
    pub(super) fn take_occupancy_changes(&mut self) -> Vec<OccupancyChange> {
        self.slots.take_occupancy_changes()
    }

    pub(super) fn take_changed_users(&mut self) -> Vec<ByteString> {
        self.slots.take_changed_users()
    }

    pub(super) fn state(&self) -> &Slots {
        &self.slots
    }

    /// Passes this turn's appends to the store, and counts the volatile messages that did not reach a peer.
    pub(super) fn flush(&mut self, tally: &mut Tally) {
        self.store.flush(tally);
        tally.unreached += self.slots.take_unreached();
    }

    /// Reports the length of the mesh's send queues to the slots, which pace themselves by it.
    pub(super) fn check_lanes(&mut self, now: Instant) {
        if let Some(mesh) = &self.context.mesh {
            self.slots.update_lanes(|node, lane| mesh.queued_bytes(node, lane), now, clock::wall_ms());
        }
    }

    pub(super) fn is_handover_requested(&self) -> bool {
        !self.handover_replies.is_empty()
    }

    pub(super) fn report_handover(&mut self) {
        let handover = self.slots.handover();
        self.handover_replies.drain(..).for_each(|to| reply(to, handover));
    }

    pub(super) fn trim_caches(&mut self, now: Instant) {
        self.caches.check(&mut self.slots, &self.context, now);
    }

    /// Samples the gauges if a second has passed since the last sample, and returns whether it did. `held_bytes` is the
    /// size of the events queued for the handler.
    pub(super) fn sample_gauges(&mut self, rooms: &Rooms, held_bytes: usize, tally: &mut Tally, now: Instant) -> bool {
        let is_due = self.gauges.begin_sample(now);
        if is_due {
            self.gauges.sample_sizes(&self.slots, rooms, held_bytes, &self.context.metrics, tally);
            self.gauges.sample_replication(&mut self.slots, self.shard, &self.context.metrics, now);
            self.stuck.check(|| self.slots.unserved(now), &self.context.health, now);
        }
        is_due
    }

    /// Passes the last appends to the store, and returns the state of each slot for the next start.
    pub(super) fn save(&mut self, tally: &mut Tally) -> BTreeMap<u16, Bytes> {
        self.store.flush(tally);
        if self.context.mesh.is_some() {
            return self.slots.save(clock::wall_ms());
        }
        self.slots.to_resume().into_iter().map(|(slot, resume)| (slot, resume.encode())).collect()
    }
}

fn forward(outgoing: &mut Outgoing, shard: u8, request: SlotRequest) {
    outgoing.send_to_shard(shard, Message::SlotRequest(request));
}
