//! The steps of a recovery that need the gateway, from the client's CONNECT to the replay.
//!
//! Invariant: the replay is computed, and the socket joins its rooms, in one step. Each operation is therefore either
//! in the replay or applied live.

use std::{sync::Arc, time::Instant};

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{History, Want},
};
use protocol::{engine::session::CloseReason, socketio::Encoded};
use tokio::sync::oneshot;

use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{Credential, Label as _, RecoveryResult},
    runtime::clock,
    shard::{
        recovery::{
            CANCELLED, Claimant, JoinedRoom, Kind, Mode, Positions, Record, RecoveryIntent, Session,
            missed::{Entries, Replay},
        },
        socket_ref::SocketRef,
        trace::causes,
        workers::{
            clients::sessions::{Admitted, Attempt, Failure, Refusal, Taken, Waiter},
            delivery::Message,
            host::Host,
            ordering::sequencer,
            sockets::{
                admission::{self, Admission},
                cancellation::end_attempt,
                closing::close,
                membership::Membership,
                tracker::Tracker,
            },
            state::Workers,
        },
    },
    worker::{command::Admit, event::Event, link::Link},
};

type Result<T> = std::result::Result<T, RecoveryResult>;

/// A view for recovering sessions. A `socket` is the reservation for a client's CONNECT.
pub(crate) struct Restorer<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

/// The steps of the task that prepares a recovery.
impl<'a, G: Host> Restorer<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Restorer<'a, G> {
        Restorer { gateway, now }
    }

    /// Passes a CONNECT to the connection's worker. If the client requests a session and `may_recover` is set, an
    /// attempt to recover that session comes first.
    pub(crate) fn connect(&mut self, socket: &SocketRef, auth: Option<&str>, connect: &Encoded, may_recover: bool) {
        let Some(hello) = self.gateway.workers().connections.get(socket.key).map(|owned| owned.link.hello()) else {
            return;
        };
        if hello.recovery_ms > 0 {
            let window = self.gateway.env().settings.config.workers.recovery_window_for(hello.recovery_ms);
            let (credentials, mode) =
                (self.gateway.clients().credentials(socket.key, auth), Mode::Worker { recover: hello.recover });
            let sessions = &mut self.gateway.workers_mut().sessions;
            sessions.connects.insert(socket, credentials);
            if may_recover && let Some(RecoveryIntent::Recover { pid, token }) = RecoveryIntent::of_worker_client(auth)
            {
                let credentials = credentials.hash_for(&pid);
                let claimant = Claimant { socket: socket.clone(), pid, token, window, credentials, mode };
                if sessions.begin(&claimant, connect) {
                    return self.gateway.spawn_recovery(claimant);
                }
                self.gateway.tracer().recovery_ended(socket, RecoveryResult::Unknown);
                warn_limited!("not looking for a session: its client has requested too many that do not exist");
            }
        }
        self.enter(socket, connect);
    }

    /// Passes a CONNECT to the worker without a session.
    fn enter(&self, SocketRef { key, namespace, socket }: &SocketRef, packet: &Encoded) {
        self.gateway.workers().connections.notify(*key, |conn| Event::Enter { conn, namespace, socket, packet });
    }

    /// Fails if the attempt has been cancelled.
    pub(crate) fn check(&self, socket: &SocketRef) -> Result<()> {
        self.attempt(socket).map(drop)
    }

    /// The worker of a connection that has no routing key of an event or of another session yet.
    pub(crate) fn link_without_key(&self, key: ConnKey) -> Option<Arc<Link>> {
        let owned = self.gateway.workers().connections.get(key)?;
        owned.late_keys().is_none_or(|late| !late.has_first_rooms()).then(|| owned.link.clone())
    }

    /// Runs a recovering client's CONNECT through the worker's middleware, to learn its user. The returned receiver
    /// fails if the recovery has ended.
    pub(crate) fn verify(&mut self, socket: &SocketRef) -> oneshot::Receiver<Option<ByteString>> {
        let (to, reply) = oneshot::channel();
        let Workers { connections, sessions, .. } = self.gateway.workers_mut();
        if let Some(attempt) = sessions.attempts.get_mut(socket) {
            let (SocketRef { key, namespace, socket }, packet) = (socket, attempt.verify(to));
            connections.notify(*key, |conn| Event::Verify { conn, namespace, socket, packet });
        }
        reply
    }

    pub(crate) fn handle_verified(&mut self, socket: &SocketRef, user: Option<ByteString>) {
        if let Some(attempt) = self.gateway.workers_mut().sessions.attempts.get_mut(socket) {
            attempt.handle_verified(user);
        }
    }

    /// Starts to watch rooms. The workers' operations on them keep their order after the returned positions.
    pub(crate) fn watch<'r>(
        &mut self,
        socket: &SocketRef,
        rooms: impl Iterator<Item = &'r RoomKey>,
    ) -> Result<Positions> {
        self.check(socket)?;
        let gateway = &mut *self.gateway;
        for room in rooms {
            let id = gateway.rooms_mut().find_or_create(room);
            gateway.rooms_mut().get_mut(id).into_iter().for_each(|room| room.joining += 1);
            gateway.workers_mut().sessions.attempts.watch(socket, room);
            gateway.workers_mut().note_member(room, socket.key);
        }
        Ok(gateway.workers().sessions.received.all())
    }

    /// Reads a watched room's history. Returns `None` for a room that can have none.
    pub(crate) fn subscribe(
        &mut self,
        socket: &SocketRef,
        room: &RoomKey,
        want: Want,
    ) -> Result<Option<oneshot::Receiver<History>>> {
        self.check(socket)?;
        Ok(Membership::new(self.gateway, self.now).read_for_recovery(socket, room, want))
    }

    /// Completes when this shard has applied the operations on the watched rooms up to `positions`, and fails when the
    /// attempt is cancelled.
    pub(crate) fn catch_up(&mut self, socket: &SocketRef, mut positions: Positions) -> oneshot::Receiver<()> {
        // Operations on the watched rooms up to here may have been routed past this shard, so the replay must have them.
        positions.merge(&self.gateway.workers().sessions.received.routed());
        let (env, (done, reply)) = (self.gateway.env(), oneshot::channel());
        let _wildcard = env.context.workers.room_index().wildcard(env.shard.into());
        self.gateway.workers_mut().sessions.add_waiter(Waiter { socket: socket.clone(), positions, done, _wildcard });
        reply
    }

    /// Gives the session to this attempt, and returns the record that states that.
    pub(crate) fn take_over(
        &mut self,
        socket: &SocketRef,
        mut taken: Taken,
        entries: &Entries,
        claim: u64,
    ) -> Result<Record> {
        let source = self.gateway.workers().connections.get(socket.key).ok_or(CANCELLED)?.link.hello().source();
        let owner = (source, self.gateway.workers().sessions.received.of(source));
        taken.session.take_over(entries, claim, self.gateway.env().context.node.0, owner);
        if let Some(end) = taken.session.trail().presumed_end() {
            // The replay finds a `PARK` that has already arrived. This makes a later one end the session.
            let (workers, id) = (&self.gateway.env().context.workers, &taken.session.query().socket);
            workers.reports().note_presumed(end.source, id, &end.to_park(), clock::wall_us());
        }
        let record = taken.session.to_record(Kind::Live);
        self.gateway.workers_mut().sessions.attempts.get_mut(socket).ok_or(CANCELLED)?.take(taken);
        Ok(record)
    }

    /// Whether a session recovery must wait, because the socket has missed a broadcast to a room with history that is
    /// not committed yet. This shard did not wait for the commit earlier, because the room had no members here.
    pub(crate) fn awaits_commit(&self, socket: &SocketRef) -> bool {
        let uncommitted_us = self.attempt(socket).and_then(|it| self.replay(it)).ok().and_then(|it| it.uncommitted_us);
        uncommitted_us.is_some_and(|at| clock::wall_us() < at + clock::micros(sequencer::TIMEOUT))
    }

    /// Passes the CONNECT to the worker, with the session if it can be recovered.
    pub(crate) fn conclude(&mut self, socket: &SocketRef, prepared: Result<()>) {
        let Ok(attempt) = self.attempt(socket) else { return };
        match prepared.and_then(|()| self.replay(attempt)) {
            Ok(replay) => {
                let Workers { connections, sessions, .. } = self.gateway.workers_mut();
                let has_types = connections.get(socket.key).is_some_and(|owned| owned.link.hello().types);
                let names = Vec::from_iter(replay.rooms.keys().map(String::as_str));
                let rooms = |id: &str| admission::for_worker(&names, id, has_types);
                if let Some(restore) = sessions.attempts.get_mut(socket).and_then(|it| it.offer(&replay, rooms)) {
                    connections.notify(socket.key, |conn| Event::Restore(conn, &restore));
                }
            }
            Err(why) => {
                self.enter(socket, attempt.connect());
                self.fail(socket, why);
            }
        }
    }

    fn attempt(&self, socket: &SocketRef) -> Result<&Attempt> {
        self.gateway.workers().sessions.attempts.get(socket).ok_or(CANCELLED)
    }

    /// What the session has missed up to this moment on this shard.
    fn replay(&self, attempt: &Attempt) -> Result<Replay> {
        let (Workers { order, sessions, .. }, context) = (self.gateway.workers(), &self.gateway.env().context);
        if attempt.session_socket().is_some_and(|id| context.workers.reports().is_refuted(id)) {
            return Err(RecoveryResult::Ended);
        }
        let first_live = |room: &RoomKey| order.sequencer().oldest_offset(room);
        let applied = order.applied(&sessions.received.all(), |room| attempt.watches(room));
        attempt.replay(context.workers.journal(), &applied, first_live)
    }
}

/// The ends of an attempt.
impl<G: Host> Restorer<'_, G> {
    /// Creates the socket that a worker has admitted with its session, and sends the missed events.
    pub(crate) fn admit(&mut self, reserved: &SocketRef, admit: Admit) {
        let attempt = self.gateway.workers_mut().sessions.attempts.get_mut(reserved);
        let Some(Admitted { socket, session, offered }) = attempt.and_then(Attempt::handle_admit) else { return };
        let result = self.attempt(reserved).and_then(|attempt| self.replay(attempt));
        if let Some(key) = self.holder_of(&socket.socket, session.claim) {
            self.close_replaced(key);
        }
        let is_free = self.gateway.clients().connection_of_socket(&socket.socket).is_none();
        match result.and_then(|replay| if is_free { Ok(replay) } else { Err(RecoveryResult::Taken) }) {
            Ok(replay) => {
                if let Some(saved) = self.gateway.workers_mut().connections.saved_mut(socket.key) {
                    saved.rename(&reserved.socket, socket.socket.clone());
                }
                // The worker may not know the private id, which is in no saved state.
                let admit = &Admit { packet: admit.packet.with_pid(session.id.pid()), ..admit };
                if Admission::new(self.gateway, self.now).create(&socket, admit) {
                    self.restore(&socket, session, replay);
                    Admission::new(self.gateway, self.now).reconcile(&socket, &offered, &admit.rooms);
                    self.gateway.tracer().recovery_ended(&socket, RecoveryResult::Recovered);
                    end_attempt(self.gateway, reserved, None, self.now);
                }
            }
            // The worker already has the socket, so the client must reconnect to get a new one.
            Err(why) => {
                self.fail(reserved, why);
                close(self.gateway, reserved.key, CloseReason::Rebalanced, self.now);
            }
        }
    }

    fn restore(&mut self, socket: &SocketRef, mut session: Session, replay: Replay) {
        let Replay { events, rooms, mut trail, token, .. } = replay;
        trail.note_recovery(clock::wall_us());
        let (gateway, owner) = (&mut *self.gateway, trail.owner());
        for room in rooms.values() {
            let id = gateway.rooms_mut().find_or_create(&RoomKey::new(&socket.namespace, &room.name));
            session.rooms.push(JoinedRoom { room: id, fence: room.fence, options: room.manner });
        }
        let joined = session.rooms.clone();
        (session.positions, session.trail) = (token, Some(Box::new(trail)));
        Tracker::new(gateway, self.now).open(socket, session);
        joined.iter().for_each(|room| gateway.add_member(socket, room.room, room.options));
        Membership::new(gateway, self.now).mark_own_room(socket, rooms.contains_key(&*socket.socket));
        // The client may have filled its token with anything.
        Tracker::new(gateway, self.now).prune_token(socket);
        for event in &events {
            let stored = event.stored.as_ref().map(|(room, at)| (room, *at));
            gateway.delivery().send(
                socket.key,
                &socket.namespace,
                Message { stored, source: event.source, ..Message::of(&event.frames) },
            );
        }
        gateway.tally().deliveries += events.len() as u64;
        Tracker::new(gateway, self.now).note_owner(socket, owner);
    }

    /// Closes the connection that has a socket under a claim before `claim`. One that only waits for its worker's last
    /// report ends by itself, and closing it would drop the joins of a handler that still runs.
    pub(crate) fn evict(&mut self, id: &ByteString, claim: u64) {
        if let Some(key) = self.holder_of(id, claim)
            && self.gateway.workers().connections.parks_after(key).is_none()
        {
            self.close_replaced(key);
        }
    }

    fn close_replaced(&mut self, key: ConnKey) {
        self.gateway.clients_mut().explain(key, causes::replaced());
        close(self.gateway, key, CloseReason::TransportClose, self.now);
    }

    /// The connection that has a socket, or is about to get it, under a claim before `claim`.
    fn holder_of(&mut self, id: &ByteString, claim: u64) -> Option<ConnKey> {
        let clients = self.gateway.clients_mut();
        let socket =
            clients.find_socket(id).filter(|socket| clients.recovery_mut(socket).is_some_and(|it| it.claim < claim));
        socket.map(|socket| socket.key).or_else(|| self.gateway.workers().sessions.attempts.holder_of(id, claim))
    }

    /// Gives a new session to a client whose middleware has named another user than the session's.
    pub(crate) fn decline(&mut self, key: ConnKey, namespace: &str) {
        let attempt = self.gateway.workers().sessions.attempts.in_namespace(key, namespace);
        if let Some(socket) = attempt.filter(|it| it.has_session()).map(|it| it.socket().clone()) {
            self.gateway.env().context.metrics.recovery_mismatches.of(Credential::User).inc();
            self.conclude(&socket, Err(RecoveryResult::OtherUser));
        }
    }

    /// Handles a refusal by the middleware. Returns false if the client is to receive it.
    pub(crate) fn abandon_verified(&mut self, key: ConnKey, namespace: &str) -> bool {
        let Refusal::Reconnect(attempt) = self.gateway.workers().sessions.handle_refusal(key, namespace) else {
            return false;
        };
        if let Some(socket) = attempt {
            self.gateway.tracer().recovery_ended(&socket, RecoveryResult::Ended);
            end_attempt(self.gateway, &socket, Some(Kind::Ended), self.now);
        }
        warn_limited!("ending a session: the middleware accepted its client's new credentials only once");
        close(self.gateway, key, CloseReason::Rebalanced, self.now);
        true
    }

    fn fail(&mut self, socket: &SocketRef, why: RecoveryResult) {
        let Failure { is_final, last_record } = self.gateway.workers_mut().sessions.handle_failure(socket, why);
        if is_final {
            self.gateway.tracer().recovery_ended(socket, why);
            warn_limited!(why = why.as_str(), "a worker's session could not be recovered; its client gets a new one");
        }
        end_attempt(self.gateway, socket, Some(last_record), self.now);
    }
}
