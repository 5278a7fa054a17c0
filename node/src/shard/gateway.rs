//! The state machine of one shard, between its clients and the rooms of the cluster.
//!
//! [`Gateway`] receives inputs one at a time on the shard's thread. Their effects are collected, and sent in batches
//! when [`Gateway::turn`] runs. The code has three layers:
//!
//! 1. **Components** are the fields of `Gateway`. Each keeps its state private, and none has access to the gateway.
//! 2. **Views** borrow the components that one job needs: [`Members`], [`Unicast`], [`Fanout`], [`Presence`],
//!    [`Reader`] (history and presence reads), [`Records`] and [`Users`]. A view cannot call the handler or close a
//!    connection.
//! 3. **`Gateway`** coordinates them, with one file for each input source or operation:
//!
//! | File | Job |
//! |---|---|
//! | `sessions` | Input from the transports: Engine.IO sessions |
//! | `sockets` | Socket.IO packets: connect, event, disconnect |
//! | `inbox` | Messages from other threads |
//! | `calls` | Calls into the handler |
//! | `publish` | A publish, from request to reply |
//! | `join` | A join, from request to reply, and a leave |
//! | `presence_lists` | Starts the joins and reads that return a presence list |
//! | `reconnect` | Connection state recovery |
//! | `handler_host` | The operations that the handler API may use |
//! | `worker_host` | The operations that worker mode may use |
//!
//! In worker mode, `shard::workers` takes the place of `calls`.
//!
//! Invariants:
//! - Every request gets exactly one reply, and never inside the call that made the request.
//! - A room's membership changes only between deliveries, so a new member receives exactly the messages that follow
//!   the reply to its join.
//! - When a turn ends, all output has been sent, except to members of rooms that are larger than a turn's quota, and
//!   except the presence notices that large rooms hold back.
//! - Nothing here awaits, or waits for I/O.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use bytes::Bytes;
use mesh::{
    SendError,
    slot::{Answer, Slots},
    wire::message::Refusal,
};

use self::{
    acks::ClientAcks,
    broadcast_acks::BroadcastAcks,
    commands::Commands,
    handler_queues::HandlerQueues,
    history::Reader,
    list_requests::ListRequests,
    outgoing::Outgoing,
    overload::Overload,
    pending::{PendingRequest, PendingRequests, Request},
    presence::Presence,
    records::Records,
    slots::SlotDriver,
    unicast::Unicast,
    users::{BucketSlots, Users},
    webhooks::WebhookEvents,
};
use crate::{
    runtime::clock,
    shard::{
        audience::EVERYONE,
        connection::{clients::Clients, outbox::behind_max},
        context::Context,
        counters::{ByName, Tally},
        delivery::{epochs, fanout::Fanout, members::Members, quota::Quota},
        disconnect::DisconnectScope,
        env::Env,
        handler::{AskError, Outcome, Refused},
        message::{SlotEvent, reply},
        online::{self, Online},
        recovery::RecordSchedule,
        room::Rooms,
        session_moves::SessionMoves,
        trace::Tracer,
        transport::deflate::Deflater,
        workers::{driver::Driver, sockets::continuity, state::Workers},
    },
};

mod acks;
mod awaited;
mod broadcast_acks;
mod calls;
mod commands;
mod expiry;
mod handler_host;
mod handler_queues;
mod history;
mod inbox;
mod join;
mod list_requests;
mod outgoing;
mod overload;
mod pending;
mod presence;
mod presence_lists;
mod publish;
mod reconnect;
mod records;
mod recoverable;
mod sessions;
mod slots;
mod sockets;
mod unicast;
mod users;
mod webhooks;
mod worker_host;

pub(crate) use awaited::Awaited;
pub(crate) use commands::{CommandTask, ReplyTo};
pub(crate) use outgoing::Task;
pub(crate) use reconnect::Rejoiner;

/// The maximum number of passes of polling slots, delivering and flushing in one turn. Each pass does the work that the
/// previous one caused; the rest waits for the next turn.
const ROUNDS_MAX: usize = 8;

/// Coordinates the components of one shard.
pub(crate) struct Gateway {
    env: Env,
    clients: Clients,
    session_moves: SessionMoves,
    rooms: Rooms,
    slots: SlotDriver,
    pending: PendingRequests,
    list_requests: ListRequests,
    outgoing: Outgoing,
    queues: HandlerQueues,
    acks: ClientAcks,
    broadcasts: BroadcastAcks,
    commands: Commands,
    schedule: RecordSchedule,
    webhooks: WebhookEvents,
    workers: Workers,
    user_members: online::Members,
    online: Online,
    overload: Overload,
    quota: Quota,
    tally: Tally,
}

impl Gateway {
    /// Creates a gateway without connections.
    pub(crate) fn new(context: Arc<Context>, shard: u8, slots: Slots) -> Gateway {
        let env = Env::new(context, shard);
        let rooms = Rooms::new(behind_max(env.burst_bytes()));
        rooms.deflater().set_threshold(env.compression_threshold());
        Gateway {
            clients: Clients::default(),
            session_moves: SessionMoves::default(),
            rooms,
            slots: SlotDriver::new(&env, slots),
            pending: PendingRequests::new(shard),
            list_requests: ListRequests::default(),
            outgoing: Outgoing::new(&env),
            queues: HandlerQueues::default(),
            acks: ClientAcks::new(&env),
            broadcasts: BroadcastAcks::default(),
            commands: Commands::default(),
            schedule: RecordSchedule::default(),
            webhooks: WebhookEvents::new(&env),
            workers: Workers::new(&env),
            user_members: online::Members::default(),
            online: Online::default(),
            overload: Overload::default(),
            quota: Quota::default(),
            tally: Tally { by_name: ByName::new(&env.context.metrics, shard), ..Tally::default() },
            env,
        }
    }

    /// Prepares for an input. Clients have sent `received` bytes since the last turn.
    pub(crate) fn begin_input(&mut self, received: usize) {
        self.clients.refresh_probes(&self.env, &self.rooms);
        self.quota.note_input(clock::now);
        self.slots.wake();
        self.slots.check_store(received);
    }

    /// Runs the timers and flushes all output. Returns the tasks that the caller has to start.
    pub(crate) fn turn(&mut self, now: Instant) -> Vec<Task> {
        if self.env.refresh_settings() {
            self.rooms.set_log_bytes_max(behind_max(self.env.burst_bytes()));
            self.rooms.deflater().set_threshold(self.env.compression_threshold());
        }
        self.clients.refresh_probes(&self.env, &self.rooms);
        self.handle_timeouts(now);
        self.start_list_requests(now);
        let mut allowance = self.quota.take(now);
        for _ in 0..ROUNDS_MAX {
            self.poll_slots();
            if self.workers.is_enabled() {
                Driver::new(self, now).run_ready();
            }
            self.users(now).run();
            // Before the local members, so that other shards and nodes serve theirs meanwhile.
            self.flush_outgoing(now);
            self.fanout().deliver_rooms(&mut allowance);
            self.flush_connections(now);
            if !self.needs_another_round() {
                break;
            }
        }
        self.flush_batches(now);
        // A draining node may exit once it holds no slot, so the handover is reported only after all frames for other
        // nodes have been sent.
        if self.slots.is_handover_requested() && !self.has_more() {
            self.slots.report_handover();
        }
        if self.slots.sample_gauges(&self.rooms, self.queues.bytes(), &mut self.tally, now) {
            self.clients.check_lagging(&self.env, &mut self.rooms);
            self.webhooks.report_vacated(now);
        }
        self.rooms.deflater().end_turn(&self.env.context.metrics);
        self.rooms.bodies().end_turn();
        self.tally.flush(&self.env.context.metrics);
        self.outgoing.take_tasks()
    }

    /// Returns when the next turn is due even if no input arrives.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let timeouts = [
            self.slots.poll_timeout(),
            self.rooms.poll_timeout(),
            self.acks.poll_timeout(),
            self.broadcasts.poll_timeout(),
            self.commands.poll_timeout(),
            self.schedule.poll_timeout(),
            self.clients.poll_timeout(),
            self.session_moves.poll_timeout(),
            self.workers.poll_timeout(),
            self.online.poll_timeout(),
            self.tally.by_name.poll_timeout(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Whether the next turn is due immediately.
    pub(crate) fn has_more(&self) -> bool {
        self.needs_another_round() || self.rooms.has_pending() || self.list_requests.has_ready()
    }

    /// Passes the last writes to the store, and returns the state of each slot for the next start.
    pub(crate) fn save_slots(&mut self) -> BTreeMap<u16, Bytes> {
        self.poll_slots();
        self.online.save(&self.env);
        self.slots.save(&mut self.tally)
    }

    fn needs_another_round(&self) -> bool {
        self.clients.needs_flush() || self.pending.has_ready() || self.slots.has_output()
    }

    fn handle_timeouts(&mut self, now: Instant) {
        self.slots.handle_timeout(&mut self.outgoing, now);
        self.rooms.release_notices(now);
        self.session_moves.handle_timeout(&self.env.context.move_policy, now);
        self.tally.by_name.handle_timeout(now);
        if self.workers.begin_tick(&self.clients, &self.rooms, now) {
            Driver::new(self, now).handle_tick();
        }
        while let Some(key) = self.clients.pop_due(now) {
            self.handle_connection_timer(key, now);
        }
        while let Some(expected) = self.acks.take_overdue(now) {
            self.complete_ack(expected, Err(AskError::Timeout), now);
        }
        while let Some(finished) = self.broadcasts.take_overdue(&self.env, now) {
            self.complete_broadcast(finished, now);
        }
        while let Some(command) = self.commands.take_overdue(now) {
            self.execute_command(command, now);
        }
        while let Some((socket_ref, due)) = self.schedule.pop_due(now) {
            self.handle_record_timer(&socket_ref, due, now);
        }
        self.relieve_memory(now);
    }

    /// Replies to the requests that needed no slot, then handles the output of this shard's slots in order.
    fn poll_slots(&mut self) {
        for (token, outcome) in self.pending.take_ready() {
            if let Some(PendingRequest { socket_ref, then, .. }) = self.pending.take(token) {
                self.resolve(socket_ref, then, outcome.map(Outcome::Published));
            }
        }
        while let Some(event) = self.slots.poll_event(&mut self.outgoing, &mut self.tally) {
            self.handle_slot_event(event);
        }
    }

    fn handle_slot_event(&mut self, event: SlotEvent) {
        match event {
            SlotEvent::Deliver { frame } => {
                let is_taken = self.workers.take_frame(&self.env, &frame, &mut self.rooms);
                continuity::handle_message(self, frame.slot);
                if !is_taken {
                    self.fanout().append_frame(&frame, None);
                }
            }
            // Only in worker mode are the messages to a whole namespace stored.
            SlotEvent::Gap { room, .. } if room.room() == EVERYONE && !self.workers.is_enabled() => {}
            SlotEvent::Gap { room, stamp } => {
                let Some(id) = self.rooms.find(&room) else { return };
                self.fanout().append_gap(id, &room, stamp);
                if self.workers.is_enabled() {
                    continuity::handle_room_gap(self, id, stamp, clock::now());
                } else {
                    self.records().restart_at_gap(id, stamp);
                }
            }
            SlotEvent::PresenceChange { room, change } => self.presence().notify(&room, &change),
            SlotEvent::Answer { token, answer } => self.handle_reply(token, answer),
        }
    }

    /// Passes a slot's reply to the operation that made the request.
    fn handle_reply(&mut self, token: u64, answer: Answer) {
        let Some(PendingRequest { socket_ref, then, request }) = self.pending.take(token) else {
            return;
        };
        self.finish_list_request(token, &answer);
        let outcome = match (request, answer) {
            (Request::Publish(publish), Answer::Published(result)) => {
                self.complete_publish(&socket_ref, publish, result)
            }
            (Request::Value(request), answer) => return self.complete_value(&request, &answer),
            (Request::History(room), Answer::History(result)) => {
                let history = result.map(|history| epochs::public_history(&self.env, &room, history));
                history.map(Outcome::History).map_err(Refused::from)
            }
            (Request::Presence, Answer::Presence(roster)) => {
                // The list already reflects the queued notices, so they must precede it.
                self.fanout().deliver_socket(&socket_ref, DisconnectScope::Namespace);
                Ok(Outcome::Presence(roster))
            }
            (Request::Join(join), Answer::Joined(result)) => {
                return self.complete_join(socket_ref, then, token, join, result);
            }
            (Request::WriteRecord, Answer::Published(result)) => {
                return self.handle_written(&socket_ref, result, clock::now());
            }
            (Request::Bucket(bucket), answer) => {
                return self.users(clock::now()).handle_answer((bucket, token), answer);
            }
            (Request::Task(to), answer) => return reply(to, answer),
            // A reply of the wrong kind is a bug, and must not look like success.
            (_, _) => Err(Refusal::Internal.into()),
        };
        self.resolve(socket_ref, then, outcome);
    }

    /// Sends the batched webhook events, store writes and messages to the threads that consume them.
    fn flush_batches(&mut self, now: Instant) {
        self.webhooks.flush(&self.env, &mut self.slots, now);
        self.slots.flush(&mut self.tally);
        self.workers.end_turn(&self.env, now);
        self.flush_outgoing(now);
        self.slots.check_lanes(now);
    }

    fn flush_outgoing(&mut self, now: Instant) {
        for (node, lane, error) in self.outgoing.flush(&self.env, &mut self.tally) {
            if error == SendError::NoLink {
                // The mesh reports the lost link itself, and the slots resend when it is back. Broadcasts are not
                // resent.
                self.abandon_broadcasts(node, now);
            } else {
                self.slots.handle_send_failed(node, lane, now);
            }
        }
    }
}

/// Accessors for the transports, and constructors of the views that borrow several components.
impl Gateway {
    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    pub(crate) fn clients_mut(&mut self) -> &mut Clients {
        &mut self.clients
    }

    pub(crate) fn deflater(&self) -> &Deflater {
        self.rooms.deflater()
    }

    pub(crate) fn pending_mut(&mut self) -> &mut PendingRequests {
        &mut self.pending
    }

    fn members(&self) -> Members<'_> {
        Members::new(&self.clients, &self.rooms)
    }

    fn tracer(&mut self) -> Tracer<'_> {
        Tracer::new(&self.env, &mut self.clients)
    }

    fn unicast(&mut self) -> Unicast<'_> {
        let Gateway { env, clients, rooms, outgoing, tally, .. } = self;
        Unicast { env, clients, rooms, outgoing, tally }
    }

    pub(crate) fn fanout(&mut self) -> Fanout<'_> {
        let Gateway { env, clients, rooms, tally, .. } = self;
        Fanout { env, clients, rooms, tally }
    }

    fn presence(&mut self) -> Presence<'_> {
        let Gateway { env, rooms, outgoing, tally, slots, .. } = self;
        Presence { env, rooms, outgoing, tally, slots }
    }

    fn reader(&mut self) -> Reader<'_> {
        let Gateway { env, pending, list_requests, slots, outgoing, .. } = self;
        Reader { env, pending, list_requests, slots, outgoing }
    }

    fn users(&mut self, now: Instant) -> Users<'_> {
        let Gateway { env, clients, rooms, user_members: members, online, slots: driver, pending, outgoing, .. } = self;
        Users { env, clients, rooms, members, online, slots: BucketSlots { driver, pending, outgoing, now } }
    }

    pub(crate) fn records(&mut self) -> Records<'_> {
        let Gateway { env, clients, rooms, schedule, pending, slots, outgoing, .. } = self;
        Records { env, clients, rooms, schedule, pending, slots, outgoing }
    }
}
