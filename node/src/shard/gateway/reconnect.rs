//! Connection state recovery: opens recoverable sessions, and resumes them on any node.
//!
//! A new session writes its first record, and only then replies to the CONNECT with its private id. A recovery runs as
//! follows:
//!
//! 1. The shard publishes a claim on the session, reads its records, and checks the client's token against them.
//! 2. It disconnects the session's previous socket, and rejoins each room from the client's position there.
//! 3. When every room has returned all missed messages, it rewrites the record with this node as the holder.
//! 4. It replies to the CONNECT, then sends the missed messages and those that arrived in the meantime.
//!
//! Invariants:
//! - A client gets a private id only when its record is replicated. If the first write fails, it gets none.
//! - Recovery is all or nothing: any failure gives the client a new session.
//! - The client is authenticated first, and rejoins only the rooms that it may join now.
//! - The newest claim wins.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use mesh::{
    NodeId,
    slot::{Answer, History, Position, Want},
    wire::message::Refusal,
};
use tokio::sync::oneshot;

use self::replay::replay;
use super::{
    Gateway,
    awaited::{Awaited, Resume},
    outgoing::Task,
    pending::{JoinRequest, Step, Then},
};
use crate::{
    metrics::{Label as _, RecoveryResult},
    runtime::clock,
    shard::{
        audience::Audience,
        commands::{Command, CommandAction},
        disconnect::DisconnectScope,
        handler::{Decision, Outcome, Refused},
        message::{HandlerMessage, Message},
        recovery::{self, Operation, PendingConnect, Phase, Record, RecoveryAttempt, RejoinPlan, Session, Timer},
        room::JoinParams,
        socket_ref::SocketRef,
        workers::tracker::Tracker,
    },
};

mod replay;

/// The delay before a failed read of a session's record is repeated. All attempts together outlast a failover.
const TRY_AGAIN: Duration = Duration::from_millis(250);

impl Gateway {
    /// Starts a new recoverable session for a socket.
    pub(super) fn begin_session(&mut self, socket_ref: &SocketRef, connect: PendingConnect, now: Instant) {
        let mut random = [0; 16];
        match getrandom::fill(&mut random) {
            Ok(()) => self.records().open(socket_ref, recovery::pid(random).into(), connect, now),
            Err(_) => self.accept_socket(socket_ref, None, connect, now),
        }
    }

    /// Handles a slot's reply to an operation on a session's record.
    pub(super) fn handle_record_reply(&mut self, socket_ref: &SocketRef, step: Step, answer: Answer) {
        let now = clock::now();
        match (step, answer) {
            (Step::Write, Answer::Published(result)) => self.handle_written(socket_ref, result, now),
            (Step::Claim, Answer::Published(result)) => {
                let Some(recovering) = self.clients.recovering_mut(socket_ref) else { return };
                let Ok(claim) = result else {
                    return self.fail_recovery(socket_ref, RecoveryResult::Unreachable, now);
                };
                recovering.set_claim(claim);
                self.read_record(socket_ref, now);
            }
            (Step::Read, Answer::History(result)) => self.handle_records(socket_ref, result, now),
            // Nothing waits for a session's last write, and a slot's reply always matches the request.
            (Step::End | Step::Write | Step::Claim | Step::Read, _) => {}
        }
    }

    pub(super) fn handle_record_timer(&mut self, socket_ref: &SocketRef, due: Timer, now: Instant) {
        match due {
            Timer::Renew => {
                Tracker::new(self, now).prepare_renewal(socket_ref);
                self.records().renew(socket_ref, now);
            }
            Timer::Checkpoint => Tracker::new(self, now).renew(socket_ref),
            Timer::Retry => self.records().write(socket_ref, now),
            Timer::ReadAgain => self.read_record(socket_ref, now),
        }
    }

    fn handle_written(&mut self, socket_ref: &SocketRef, result: Result<Position, Refusal>, now: Instant) {
        let Some(session) = self.clients.recovery_mut(socket_ref) else { return };
        let written = session.end_write(result.is_ok());
        match (&session.phase, &result) {
            (Phase::Opening(_), _) => return self.finish_opening(socket_ref, result.is_ok(), now),
            (Phase::Recovering(_), Ok(_)) => return self.finish_recovery(socket_ref, now),
            (Phase::Recovering(_), Err(_)) => return self.fail_recovery(socket_ref, RecoveryResult::Unreachable, now),
            (Phase::Live, Ok(_)) => self.records().write(socket_ref, now),
            (Phase::Live, Err(why)) => {
                tracing::debug!(?why, "failed to write a session's recovery record");
                self.records().retry_later(socket_ref, now);
            }
        }
        self.release_waiting(socket_ref, result.map(|_| written), now);
    }

    /// Resumes the requests that waited for the session's record to be written, up to version `written`. If the write
    /// failed, resumes all of them and fails the joins.
    pub(super) fn release_waiting(&mut self, socket_ref: &SocketRef, written: Result<u64, Refusal>, now: Instant) {
        for act in self.schedule.take_waiting(socket_ref, written.unwrap_or(u64::MAX)) {
            match (act, written) {
                (Operation::Join { room, entry, ask }, Ok(_)) => self.send_join(socket_ref, &room, entry, ask, now),
                (Operation::Join { ask, .. }, Err(why)) => self.handle_reply(ask.token, Answer::Joined(Err(why))),
                (Operation::Resolve { token }, _) => self.pending.set_ready(token),
            }
        }
    }

    fn finish_opening(&mut self, socket_ref: &SocketRef, is_written: bool, now: Instant) {
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        let Some(mut session) = socket.recovery.take() else { return };
        let Phase::Opening(connect) = std::mem::replace(&mut session.phase, Phase::Live) else { return };
        if !is_written {
            return self.accept_socket(socket_ref, None, connect, now);
        }
        let pid = session.pid.clone();
        socket.recovery = Some(session);
        self.records().activate(socket_ref, now);
        self.accept_socket(socket_ref, Some(&pid), connect, now);
    }

    fn read_record(&mut self, socket_ref: &SocketRef, now: Instant) {
        let Some(recovering) = self.clients.recovering_mut(socket_ref) else { return };
        if !recovering.begin_read() {
            return self.fail_recovery(socket_ref, RecoveryResult::Unreachable, now);
        }
        self.records().read(socket_ref);
    }

    /// Decides from the session's records whether the client can recover it.
    fn handle_records(&mut self, socket_ref: &SocketRef, result: Result<History, Refusal>, now: Instant) {
        let window = self.env.settings.policy.recovery_window(&socket_ref.namespace);
        let Some(recovering) = self.clients.recovering_mut(socket_ref) else { return };
        let Ok(history) = result else { return self.schedule.set_timer(now + TRY_AGAIN, socket_ref, Timer::ReadAgain) };
        match recovering.decide(&socket_ref.namespace, &history, window) {
            Ok((claim, record, plans)) => self.take_over(socket_ref, claim, &record, plans, now),
            Err(why) => self.fail_recovery(socket_ref, why, now),
        }
    }

    /// Takes over a claimed session: its socket id, and then each of its rooms.
    fn take_over(&mut self, socket_ref: &SocketRef, claim: u64, record: &Record, plans: Vec<RejoinPlan>, now: Instant) {
        let id = ByteString::from(record.socket.as_str());
        self.evict(&socket_ref.namespace, &id, NodeId(record.node), now);
        let Some(socket_ref) = self.clients.rename_socket(socket_ref, id) else {
            return self.fail_recovery(socket_ref, RecoveryResult::Taken, now);
        };
        let Some(socket) = self.clients.socket_mut(&socket_ref) else { return };
        let Some(session) = socket.recovery.as_deref_mut() else { return };
        let Phase::Recovering(recovering) = &session.phase else { return };
        session.claim = claim;
        let identity = recovering.identity().clone();
        socket.identity = (!identity.is_anonymous()).then(|| Box::new(identity));
        for plan in plans {
            // Only the rooms that the client joined itself are authorized again.
            if !plan.options.asked {
                self.rejoin(&socket_ref, &plan, now);
            } else if let Some(decision) = self
                .call_handler(socket_ref.clone(), now, |handler, socket| handler.on_rejoin(socket, plan.room.room()))
            {
                self.handle_rejoin_decision(&socket_ref, plan, decision, now);
            }
        }
        self.count_room_done(&socket_ref, now);
    }

    /// Closes the connection that holds the socket `id` on `node`.
    fn evict(&mut self, namespace: &ByteString, id: &ByteString, node: NodeId, now: Instant) {
        let audience = Audience::of_room(namespace.clone(), id.clone());
        let order = Command {
            issuer: self.env.context.node,
            audience,
            action: CommandAction::Disconnect(DisconnectScope::Connection),
        };
        if node != self.env.context.node {
            return self.outgoing.spawn(Task::Evict { node, command: order });
        }
        if let Some(holder) = self.clients.find_socket(id) {
            return self.disconnect(&holder, DisconnectScope::Connection, now);
        }
        let order = Arc::new(order);
        self.outgoing.send_to_shards(Some(self.env.shard), || {
            Message::Handler(HandlerMessage::Command { command: order.clone(), reply: oneshot::channel().0 })
        });
    }

    pub(super) fn handle_rejoin_decision(
        &mut self,
        socket_ref: &SocketRef,
        plan: RejoinPlan,
        decision: Decision,
        now: Instant,
    ) {
        let Some(recovering) = self.clients.recovering_mut(socket_ref) else { return };
        match decision {
            Decision::Allow | Decision::Default => self.rejoin(socket_ref, &plan, now),
            Decision::Refuse(why) => {
                recovering.remove_room(plan.room.room(), why);
                self.count_room_done(socket_ref, now);
            }
            Decision::Later(later) => {
                let socket_ref = socket_ref.clone();
                self.outgoing.spawn(Task::Await(Awaited::new(later, |finish| Resume::Rejoin {
                    socket_ref,
                    plan,
                    finish,
                })));
            }
        }
    }

    /// Joins one of the session's rooms, requesting the messages that the client has missed.
    fn rejoin(&mut self, socket_ref: &SocketRef, plan: &RejoinPlan, now: Instant) {
        let RejoinPlan { ref room, lineage, after, options, .. } = *plan;
        let id = self.rooms.find_or_create(room);
        let ask = self.register_join(
            socket_ref,
            JoinRequest { room: id, history: true, replay: false, options, cancelled: false },
        );
        self.pending.set_then(ask.token, Then::Rejoin);
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        socket.joining.push((id, ask.token));
        if let Some(session) = socket.recovery.as_deref_mut() {
            session.rejoin(id, plan);
        }
        let params = JoinParams { want: Want::Missed { after, lineage }, replay: false, options };
        self.send_join(socket_ref, room, params, ask, now);
    }

    /// Handles the outcome of `rejoin`.
    pub(super) fn handle_rejoined(&mut self, socket_ref: &SocketRef, outcome: Result<Outcome, Refused>) {
        let now = clock::now();
        let Ok(Outcome::Joined(joined)) = outcome else {
            return self.fail_recovery(socket_ref, RecoveryResult::Unreachable, now);
        };
        let Some(id) = self.rooms.find(&joined.room) else { return };
        let Some(session) = self.clients.recovery_mut(socket_ref) else { return };
        let fence = session.room_mut(id).and_then(|entered| entered.fence);
        let Phase::Recovering(recovering) = &mut session.phase else { return };
        match recovering.add_missed(id, fence, joined.history) {
            Ok(()) => self.count_room_done(socket_ref, now),
            Err(why) => self.fail_recovery(socket_ref, why, now),
        }
    }

    /// Counts a room that was rejoined or refused. After the last, rewrites the record with this node as holder.
    fn count_room_done(&mut self, socket_ref: &SocketRef, now: Instant) {
        if self.clients.recovering_mut(socket_ref).is_some_and(RecoveryAttempt::count_room) {
            self.records().rewrite(socket_ref, now);
        }
    }

    /// Replies to the CONNECT of a recovered session, and sends the messages that its client has missed.
    fn finish_recovery(&mut self, socket_ref: &SocketRef, now: Instant) {
        let Some(session) = self.clients.recovery_mut(socket_ref) else { return };
        if matches!(&session.phase, Phase::Recovering(recovering) if recovering.has_overflowed()) {
            return self.fail_recovery(socket_ref, RecoveryResult::TooMuch, now);
        }
        let Some(attempt) = session.take_attempt() else { return };
        session.recovered = true;
        let pid = session.pid.clone();
        self.env.context.metrics.recoveries.of(RecoveryResult::Recovered).inc();
        tracing::debug!(socket = %socket_ref.socket, rooms = attempt.rejoined_rooms(), "session recovered");
        let (connect, backlog) = attempt.finish();
        self.records().activate(socket_ref, now);
        self.unicast().accept_connect(socket_ref, Some(&pid));
        replay(&mut self.unicast(), socket_ref, backlog);
        self.activate_socket(socket_ref, connect, now);
    }

    /// Undoes a recovery in progress, and gives the client a new session.
    fn fail_recovery(&mut self, socket_ref: &SocketRef, why: RecoveryResult, now: Instant) {
        let Some(attempt) = self.clients.recovery_mut(socket_ref).and_then(Session::take_attempt) else { return };
        let (connect, fresh) = attempt.abandon();
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        socket.recovery = None;
        let joining = socket.joining.iter().filter_map(|(id, _)| Some(self.rooms.get(*id)?.key.room().to_owned()));
        let joining: Vec<String> = joining.collect();
        let joined: Vec<String> = self.members().room_names(socket_ref).into_iter().map(str::to_owned).collect();
        joined.into_iter().chain(joining).for_each(|room| self.leave(socket_ref, &room, now));
        let Some(socket) = self.clients.socket_mut(socket_ref) else { return };
        socket.identity = None;
        let Some(socket_ref) = self.clients.rename_socket(socket_ref, fresh) else { return };
        self.env.context.metrics.recoveries.of(why).inc();
        let why = why.as_str();
        tracing::info!(
            socket = %socket_ref.socket,
            why,
            "recovery failed: the client could not come back to its session and gets a new one"
        );
        self.begin_session(&socket_ref, connect, now);
    }
}
