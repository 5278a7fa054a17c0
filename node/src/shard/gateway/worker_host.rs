//! The operations that the gateway offers to worker mode.

use std::time::Instant;

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Answer, Publish, StoreFaults, Want},
    wire::message::Refusal,
};
use protocol::{
    engine::session::CloseReason,
    socketio::{Args, Packet},
};

use super::{
    Gateway,
    outgoing::Task,
    pending::{self, JoinRequest, NO_POSITION, Then},
};
use crate::{
    formats::conn_key::ConnKey,
    policy::{refusal::Refused, value_log},
    runtime::clock,
    shard::{
        connection::clients::Clients,
        delivery::{epochs, fanout::Fanout},
        disconnect::{DisconnectReason, DisconnectScope},
        env::Env,
        handler::{Identity, Outcome},
        recovery::{Claimant, Record, SessionId, Timer},
        room::{JoinOptions, JoinParams, RoomId, Rooms},
        socket_ref::{Requester, SocketRef},
        trace::Tracer,
        workers::{
            host::{Host, KeyJob, Parts},
            ordering::{storage::Request, subscription::Subscription, value_writes::ValueRequest},
            sockets::{membership::Membership, retainer},
            state::Workers,
            value_writer,
        },
    },
};

impl Host for Gateway {
    fn env(&self) -> &Env {
        &self.env
    }

    fn clients(&self) -> &Clients {
        &self.clients
    }

    fn rooms(&self) -> &Rooms {
        &self.rooms
    }

    fn workers(&self) -> &Workers {
        &self.workers
    }

    fn parts(&mut self) -> Parts<'_> {
        let Gateway { env, clients, rooms, tally, workers, online, .. } = self;
        Parts { fanout: Fanout { env, clients, rooms, tally }, workers, online }
    }

    fn store_faults(&self) -> StoreFaults {
        self.slots.store_faults()
    }

    fn add_member(&mut self, socket: &SocketRef, room: RoomId, options: JoinOptions) {
        Gateway::add_member(self, socket, room, options);
    }

    fn remove_member(&mut self, socket: &SocketRef, room: RoomId, now: Instant) {
        Gateway::remove_member(self, socket, room, now);
    }

    fn release_room(&mut self, room: RoomId, now: Instant) {
        Gateway::release_room(self, room, now);
    }

    fn subscribe(&mut self, subscription: Subscription, want: Want, now: Instant) {
        let (room, history) = (subscription.room(), subscription.is_history_join());
        let params = JoinParams { want: epochs::internal_range(&self.env, room, want), ..JoinParams::PLAIN };
        let (id, requester) = (self.rooms.find_or_create(room), Requester::Barrier.socket_ref());
        let request = JoinRequest { room: id, history, replay: false, options: params.options, cancelled: true };
        let ask = self.register_join(&requester, request);
        self.send_join(&requester, room, params, ask, now);
        self.pending.set_then(ask.token, Then::Worker(Box::new(subscription)));
    }

    fn submit(&mut self, request: Request, message: Result<Option<Publish>, Refused>, now: Instant) {
        let requester = Requester::Program.socket_ref();
        let token = match message {
            Ok(Some(message)) => self.publish(&requester, message, now),
            Ok(None) => self.pending.insert_ready(&requester, Ok(NO_POSITION)),
            Err(why) => self.pending.insert_ready(&requester, Err(why)),
        };
        self.pending.set_then(token, reply_to(request, Want::Nothing));
    }

    fn read(&mut self, request: Request, page: Result<(RoomKey, Want), Refused>) {
        let requester = Requester::Program.socket_ref();
        let want = page.as_ref().map_or(Want::Nothing, |(_, want)| *want);
        let token = match page {
            Ok((room, want)) => self.reader().history(&requester, &room, want),
            Err(why) => self.pending.insert_ready(&requester, Err(why)),
        };
        self.pending.set_then(token, reply_to(request, want));
    }

    fn read_value(&mut self, request: ValueRequest) {
        let log = request.log().clone();
        let ask = self.pending.insert(&Requester::Program.socket_ref(), pending::Request::Value(Box::new(request)));
        self.slots.read_history(&log, Want::Last(value_log::SIZE), ask, &mut self.outgoing);
    }

    fn write_value(&mut self, request: ValueRequest, message: Publish, now: Instant) {
        let ask = self.pending.insert(&Requester::Program.socket_ref(), pending::Request::Value(Box::new(request)));
        self.slots.publish(message, ask, &mut self.outgoing, now);
    }

    fn activate_session(&mut self, socket: &SocketRef, now: Instant) {
        self.records().activate(socket, now);
    }

    fn write_record(&mut self, socket: &SocketRef, now: Instant) {
        self.records().write(socket, now);
    }

    fn write_last_record(&mut self, socket: &SocketRef, id: &SessionId, record: &Record, now: Instant) {
        drop(self.records().write_for_task(socket, id, record, now));
    }

    fn schedule_checkpoint(&mut self, at: Instant, socket: &SocketRef) {
        self.schedule.set_timer(at, socket, Timer::Checkpoint);
    }

    fn handle_packet(&mut self, key: ConnKey, packet: Packet, now: Instant) {
        Gateway::handle_packet(self, key, packet, now);
    }

    fn resume_input(&mut self, key: ConnKey, now: Instant) {
        Gateway::resume_input(self, key, now);
        self.clients.arm_timer(&self.env, key);
    }

    fn pass_queued_acks(&mut self, key: ConnKey, now: Instant) {
        for ack in self.clients.get_mut(key).map(|connection| connection.limiter.take_acks()).unwrap_or_default() {
            self.dispatch(key, ack, now);
        }
    }

    fn complete_node_ack(&mut self, key: ConnKey, namespace: &str, id: u64, args: &Args, now: Instant) -> bool {
        let Some(expected) = self.acks.take(key, namespace, id) else { return false };
        self.complete_ack(expected, Ok(args.clone()), now);
        true
    }

    fn spawn_recovery(&mut self, claimant: Claimant) {
        self.outgoing.spawn(Task::Recover(claimant));
    }

    fn spawn_key_job(&mut self, job: KeyJob) {
        self.outgoing.spawn(Task::Keys(job));
    }

    fn refuse_connect(&mut self, key: ConnKey, namespace: ByteString, why: &Refused) {
        self.unicast().refuse_connect(key, namespace, why);
    }

    fn replace_identity(&mut self, socket: &SocketRef, identity: Option<Identity>, now: Instant) {
        self.users(now).replace_identity(socket, identity);
    }

    fn report_connected(&mut self, socket: &SocketRef) {
        self.webhooks.connected(&self.clients, socket);
        Tracer::new(&self.env, &mut self.clients).connected(socket, self.workers.link_of(socket.key));
    }

    fn disconnect(&mut self, socket: &SocketRef, scope: DisconnectScope, now: Instant) {
        Gateway::disconnect(self, socket, scope, now);
    }

    fn remove_socket(&mut self, socket: &SocketRef, why: DisconnectReason, now: Instant) {
        Gateway::remove_socket(self, socket, why, now);
    }

    fn remove_sockets(&mut self, key: ConnKey, why: DisconnectReason, now: Instant) {
        Gateway::remove_sockets(self, key, why, now);
    }

    fn close(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        Gateway::close(self, key, reason, now);
    }

    fn close_gracefully(&mut self, key: ConnKey, reason: CloseReason, now: Instant) {
        if let Some(connection) = self.clients.get_mut(key) {
            connection.session.close_gracefully(reason, now);
            self.drive(key, now);
        }
    }
}

impl Gateway {
    /// Handles the reply to a read or write of a room's retained event (`replay.retain`).
    pub(super) fn complete_value(&mut self, request: &ValueRequest, answer: &Answer) {
        let history = if let Answer::History(Ok(history)) = answer { Some(history) } else { None };
        match (request, history) {
            (ValueRequest::Read(read), _) => retainer::complete(self, read, history, clock::now()),
            (ValueRequest::Check(log), Some(history)) => value_writer::complete_check(self, log, history, clock::now()),
            // Ignore a failed read that checks whether the retained event is stored, because it is repeated later.
            // A write that only stores an idempotency key is never retried, so its outcome is ignored too.
            (ValueRequest::Check(_), None) | (ValueRequest::Key(_), _) => {}
            (ValueRequest::Write(log), _) => {
                let result = if let Answer::Published(result) = answer { *result } else { Err(Refusal::Internal) };
                value_writer::complete(self, log, result, clock::now());
            }
        }
    }

    /// Passes the reply to `Host::subscribe` to worker mode.
    pub(super) fn complete_subscription(&mut self, subscription: Subscription, outcome: Result<Outcome, Refused>) {
        let history = match outcome {
            Ok(Outcome::Joined(joined)) => Ok(joined.history),
            // A join has no other outcome.
            Ok(_) => return,
            Err(why) => Err(why),
        };
        Membership::new(self, clock::now()).complete(subscription, history);
    }
}

/// Sends the outcome of a request to its worker.
fn reply_to(request: Request, want: Want) -> Then {
    Then::Call(Box::new(move |_, outcome| match outcome {
        Ok(Outcome::Published(position)) => request.reply_position(position),
        Ok(Outcome::History(history)) => request.reply_page(&history, want),
        Ok(_) => request.fail(),
        Err(why) => request.refuse(&why),
    }))
}
