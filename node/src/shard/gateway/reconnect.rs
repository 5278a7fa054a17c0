//! The steps of a recovery that act on a socket of the built-in rooms. `shard::recovery_task` runs them.
//!
//! Invariants:
//! - Recovery is all or nothing: any failure gives the client a new session.
//! - The client receives the reply to its CONNECT, then the missed messages, then those that arrived in the meantime.

use std::{sync::Arc, time::Instant};

use bytestring::ByteString;
use mesh::{
    NodeId,
    room::RoomKey,
    slot::{History, Want},
    wire::message::Frame,
};
use tokio::sync::oneshot;

use self::replay::replay;
use super::{
    Gateway,
    awaited::{Awaited, Resume},
    outgoing::Task,
    pending::{JoinRequest, Then},
};
use crate::{
    metrics::{Label as _, RecoveryResult},
    shard::{
        audience::Audience,
        commands::{Command, CommandAction},
        disconnect::DisconnectScope,
        handler::{Decision, Refused},
        message::{HandlerMessage, Message},
        recovery::{self, CANCELLED, Kind, Record, RejoinPlan, Session, SessionId},
        room::JoinParams,
        socket_ref::SocketRef,
    },
};

mod replay;

/// A view for one step of a socket's recovery.
pub(crate) struct Rejoiner<'a> {
    gateway: &'a mut Gateway,
    /// With its present id, which is the session's after [`Rejoiner::take_over`].
    socket: SocketRef,
    now: Instant,
}

impl<'a> Rejoiner<'a> {
    /// Finds the recovery that began with the socket id of `reserved`, unless it has ended.
    pub(crate) fn find(gateway: &'a mut Gateway, reserved: &SocketRef, now: Instant) -> Option<Rejoiner<'a>> {
        let socket = gateway.clients.socket_in(reserved.key, &reserved.namespace)?;
        let is_same = gateway.clients.recovering_mut(&socket)?.fallback_id() == &reserved.socket;
        is_same.then_some(Rejoiner { gateway, socket, now })
    }

    /// Gives the socket the id of the session that it has claimed. Returns the rooms to rejoin.
    pub(crate) fn take_over(
        mut self,
        id: &SessionId,
        claim: u64,
        record: &Record,
        token: Option<&str>,
    ) -> Result<Vec<RejoinPlan>, RecoveryResult> {
        let identity = self.gateway.clients.recovering_mut(&self.socket).ok_or(CANCELLED)?.identity().clone();
        let plans = recovery::plan(&self.socket.namespace, record, identity.room().as_deref(), token)?;
        let socket_id = ByteString::from(record.socket.as_str());
        self.evict(&socket_id, NodeId(record.node));
        let renamed = self.gateway.clients.rename_socket(&self.socket, socket_id).ok_or(RecoveryResult::Taken)?;
        let socket = self.gateway.clients.socket_mut(&renamed).ok_or(CANCELLED)?;
        socket.identity = (!identity.is_anonymous()).then(|| Box::new(identity));
        let session = socket.recovery.as_deref_mut().ok_or(CANCELLED)?;
        (session.id, session.claim) = (id.clone(), claim);
        Ok(plans)
    }

    /// Closes the connection that holds the socket `id` on `node`.
    fn evict(&mut self, id: &ByteString, node: NodeId) {
        let gateway = &mut *self.gateway;
        let command = Command {
            issuer: gateway.env.context.node,
            audience: Audience::of_room(self.socket.namespace.clone(), id.clone()),
            action: CommandAction::Disconnect(DisconnectScope::Connection),
        };
        if node != gateway.env.context.node {
            return gateway.outgoing.spawn(Task::Evict { node, command });
        }
        if let Some(holder) = gateway.clients.find_socket(id) {
            return gateway.disconnect(&holder, DisconnectScope::Connection, self.now);
        }
        let command = Arc::new(command);
        gateway.outgoing.send_to_shards(Some(gateway.env.shard), || {
            Message::Handler(HandlerMessage::Command { command: command.clone(), reply: oneshot::channel().0 })
        });
    }

    /// Has the handler decide whether the client may still be in a room.
    pub(crate) fn authorize(self, room: &RoomKey) -> oneshot::Receiver<Result<(), Refused>> {
        let (Rejoiner { gateway, socket, now }, (to, reply)) = (self, oneshot::channel());
        if let Some(decision) =
            gateway.call_handler(socket.clone(), now, |handler, socket| handler.on_rejoin(socket, room.room()))
        {
            send_decision(gateway, socket, decision, to);
        }
        reply
    }

    /// Notes a room that the client may no longer join.
    pub(crate) fn remove_room(self, room: &RoomKey, why: Refused) {
        if let Some(attempt) = self.gateway.clients.recovering_mut(&self.socket) {
            attempt.remove_room(room.room(), why);
        }
    }

    /// Joins one of the session's rooms. The reply has the messages that the client has missed.
    pub(crate) fn rejoin(self, plan: &RejoinPlan) -> oneshot::Receiver<History> {
        let (Rejoiner { gateway, socket, now }, (to, reply)) = (self, oneshot::channel());
        let RejoinPlan { ref room, lineage, after, options, .. } = *plan;
        let id = gateway.rooms.find_or_create(room);
        let request = JoinRequest { room: id, history: true, replay: false, options, cancelled: false };
        let ask = gateway.register_join(&socket, request);
        gateway.pending.set_then(ask.token, Then::Rejoin(to));
        if let Some(state) = gateway.clients.socket_mut(&socket) {
            state.joining.push((id, ask.token));
            state.recovery.iter_mut().for_each(|session| session.rejoin(id, plan));
        }
        let params = JoinParams { want: Want::Missed { after, lineage }, replay: false, options };
        gateway.send_join(&socket, room, params, ask, now);
        reply
    }

    /// Adds the messages that the client has missed in a rejoined room.
    pub(crate) fn add_missed(self, room: &RoomKey, frames: Vec<Arc<Frame>>) -> Result<(), RecoveryResult> {
        // The handler may have removed the socket from the room since.
        let Some(id) = self.gateway.rooms.find(room) else { return Ok(()) };
        self.gateway.clients.recovering_mut(&self.socket).ok_or(CANCELLED)?.add_missed(id, frames)
    }

    /// The session's record with this node as its holder.
    pub(crate) fn record(self) -> Option<Record> {
        let Gateway { clients, env, rooms, .. } = self.gateway;
        let session = clients.socket(&self.socket)?.recovery.as_deref()?;
        let user = clients.identity(&self.socket).and_then(|identity| identity.name());
        Some(session.record(Kind::Live, &self.socket.socket, env.context.node.0, user, rooms))
    }

    /// Replies to the CONNECT, with the recovered session or with a new one.
    pub(crate) fn conclude(self, prepared: Result<(), RecoveryResult>) {
        let has_overflowed = self.gateway.clients.recovering_mut(&self.socket).is_some_and(|it| it.has_overflowed());
        match prepared {
            Ok(()) if has_overflowed => self.fail(RecoveryResult::TooMuch),
            Ok(()) => self.finish(),
            Err(why) => self.fail(why),
        }
    }

    fn finish(self) {
        let Rejoiner { gateway, socket, now } = self;
        let Some(session) = gateway.clients.recovery_mut(&socket) else { return };
        let Some(attempt) = session.take_attempt() else { return };
        session.recovered = true;
        let id = session.id.clone();
        gateway.tracer().recovery_ended(&socket, RecoveryResult::Recovered);
        tracing::debug!(socket = %socket.socket, rooms = attempt.rejoined_rooms(), "session recovered");
        let (connect, backlog) = attempt.finish();
        gateway.records().activate(&socket, now);
        gateway.records().write(&socket, now);
        gateway.unicast().accept_connect(&socket, Some(id.pid()));
        replay(&mut gateway.unicast(), &socket, backlog);
        gateway.activate_socket(&socket, connect, now);
    }

    /// Undoes the recovery, and gives the client a new session.
    fn fail(self, why: RecoveryResult) {
        let Rejoiner { gateway, socket, now } = self;
        let Some(attempt) = gateway.clients.recovery_mut(&socket).and_then(Session::take_attempt) else { return };
        let (connect, fresh) = attempt.abandon();
        let Some(state) = gateway.clients.socket_mut(&socket) else { return };
        state.recovery = None;
        let joining = state.joining.iter().filter_map(|(id, _)| Some(gateway.rooms.get(*id)?.key.room().to_owned()));
        let joining: Vec<String> = joining.collect();
        let joined: Vec<String> = gateway.members().room_names(&socket).into_iter().map(str::to_owned).collect();
        joined.into_iter().chain(joining).for_each(|room| gateway.leave(&socket, &room, now));
        let Some(state) = gateway.clients.socket_mut(&socket) else { return };
        state.identity = None;
        let Some(socket) = gateway.clients.rename_socket(&socket, fresh) else { return };
        gateway.tracer().recovery_ended(&socket, why);
        let why = why.as_str();
        tracing::info!(
            socket = %socket.socket,
            why,
            "recovery failed: the client could not come back to its session and gets a new one"
        );
        gateway.begin_session(&socket, connect, now);
    }
}

/// Sends the handler's decision about a room to the recovery that waits for it, once it is final.
pub(super) fn send_decision(
    gateway: &mut Gateway,
    socket_ref: SocketRef,
    decision: Decision,
    to: oneshot::Sender<Result<(), Refused>>,
) {
    // The recovery may have ended in the meantime.
    match decision {
        Decision::Allow | Decision::Default => _ = to.send(Ok(())),
        Decision::Refuse(why) => _ = to.send(Err(why)),
        Decision::Later(later) => {
            let resume = |finish| Resume::Rejoin { socket_ref, to, finish };
            gateway.outgoing.spawn(Task::Await(Awaited::new(later, resume)));
        }
    }
}
