//! Input from other threads: dispatches each mailbox message, and executes commands on this shard's sockets.
//!
//! Invariant: messages take effect in arrival order. Only a command that waits at a barrier takes effect later.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use mesh::{NodeId, room::RoomKey, slot::Want, wire::sockets::Done};
use protocol::engine::session::{CloseReason, Refusal, Session};
use tokio::sync::oneshot;

use super::{
    Gateway,
    commands::{CommandTask, LocalCommand, ReplyTo, listing},
    expiry,
    outgoing::Task,
    pending::{JoinRequest, PendingRequest, Request, Then},
    unicast::Unicast,
};
use crate::shard::{
    commands::{Command, CommandAction, CommandResult},
    connection::input_limits,
    handler::Outcome,
    message::{AdminMessage, HandlerMessage, HttpMessage, Message, PeerMessage, reply},
    room::JoinParams,
    socket_ref::Requester,
    transport::poll_reply::PollReply,
    workers::driver::Driver,
};

impl Gateway {
    /// Handles one message from another thread.
    pub(crate) fn handle(&mut self, message: Message, now: Instant) {
        match message {
            Message::Http(message) => self.handle_http(message, now),
            Message::SlotRequest(request) => self.slots.handle_request(request, now),
            Message::SlotEvent(event) => self.handle_slot_event(event),
            Message::Handler(message) => self.handle_handler_message(message, now),
            Message::Peer(message) => self.handle_peer(message, now),
            Message::Store(message) => self.slots.handle_store(message, &mut self.tally, now),
            Message::Admin(message) => self.handle_admin(message, now),
            Message::Worker(message) => Driver::new(self, now).handle(message),
            Message::Wake => {}
        }
    }

    fn handle_http(&mut self, message: HttpMessage, now: Instant) {
        match message {
            HttpMessage::Get { sid, reply: to } => self.handle_get(&sid, to, now),
            HttpMessage::GetAborted { sid, lost } => {
                // The client has aborted a poll. Ignore that if no packets were lost and its next poll has already
                // arrived.
                let connection = self.clients.find_session(&sid).and_then(|key| self.clients.get(key));
                let pending = connection.and_then(|connection| connection.polling.as_ref()?.poll.as_ref());
                if !lost && pending.is_some_and(|poll| !poll.is_closed()) {
                    return;
                }
                self.with_session(&sid, now, |session| {
                    session.handle_get_aborted();
                    if lost {
                        session.close(CloseReason::TransportError, now);
                    }
                });
            }
            HttpMessage::GetReleased { sid } => {
                self.with_session(&sid, now, Session::handle_get_released);
            }
            HttpMessage::PostStarted { sid, reply: to } => {
                let started = self.with_session(&sid, now, Session::handle_post_started);
                let limit = self.clients.find_session(&sid).map(|key| self.clients.message_max(&self.env, key));
                let limit = limit.unwrap_or(self.env.settings.session.max_payload);
                reply(to, started.unwrap_or(Err(Refusal::UNKNOWN_SID)).map(|()| limit).map_err(PollReply::from));
            }
            HttpMessage::Post { sid, body, reply: to } => self.handle_post(&sid, body, to, now),
            HttpMessage::PostProgress { sid } => {
                if let Some(connection) = self.clients.find_session(&sid).and_then(|key| self.clients.get_mut(key)) {
                    input_limits::extend_deadlines(connection, &self.env, now);
                }
            }
            HttpMessage::PostAborted { sid, why } => {
                if let Some((key, why)) = self.clients.find_session(&sid).zip(why) {
                    self.explain_close(key, why);
                }
                self.with_session(&sid, now, |session| session.handle_post_aborted());
            }
            HttpMessage::Find { sid, arrival, reply } => {
                let exists = self.clients.find_session(&sid).is_some();
                self.session_moves.find((sid, exists), arrival, reply, &self.env.context.move_policy, now);
            }
            HttpMessage::WebSocket { sid, tcp, window, is_bare, rest } => {
                self.adopt_websocket(&sid, tcp, window, is_bare, rest, now);
            }
        }
    }

    fn handle_handler_message(&mut self, message: HandlerMessage, now: Instant) {
        match message {
            HandlerMessage::Direct(direct) => self.deliver_direct(&direct),
            HandlerMessage::Ack { ack, args } => self.unicast().ack(ack, args),
            HandlerMessage::BroadcastAck(survey) => {
                let Gateway { env, clients, rooms, outgoing, tally, acks, .. } = self;
                acks.send_broadcast(&survey, &mut Unicast { env, clients, rooms, outgoing, tally });
            }
            HandlerMessage::AckReport { from, broadcast: survey, report } => {
                if let Some(finished) = self.broadcasts.add_report(&self.env, survey, from, report) {
                    self.complete_broadcast(finished, now);
                }
            }
            HandlerMessage::Command { command, reply: to } => self.handle_command(&command, to, now),
            HandlerMessage::Survey(survey) => self.users(now).survey(&survey),
            HandlerMessage::SocketTask { socket, task } => {
                if let Some(socket_ref) = self.clients.find_socket(&socket) {
                    self.call_handler(socket_ref, now, |_, socket| task(socket));
                }
            }
            HandlerMessage::SocketlessTask { requester, task } => {
                self.call_handler(requester.socket_ref(), now, |_, socket| task(socket));
            }
        }
    }

    fn handle_peer(&mut self, message: PeerMessage, now: Instant) {
        match message {
            PeerMessage::View(view) => self.slots.handle_view(&view, now),
            PeerMessage::LinkUp { node, generation } => self.slots.handle_link_up(node, generation, now),
            PeerMessage::LinkDown(node) => {
                self.slots.handle_link_down(node, now);
                self.abandon_broadcasts(node, now);
            }
            PeerMessage::Frame { from, frame } => self.slots.handle_peer_frame(from, &frame, &mut self.tally, now),
            PeerMessage::Request { body, responder } => self.slots.handle_peer_request(&body, responder),
            PeerMessage::Command { command, responder } => {
                self.outgoing.spawn(Task::Execute(CommandTask { command, reply_to: ReplyTo::Peer(responder) }));
            }
            PeerMessage::Forwarded(forwarded) => self.outgoing.spawn(Task::Serve(forwarded)),
        }
    }

    /// Handles a peer's reply to `Task::Fetch`.
    pub(crate) fn handle_fetched(&mut self, read: u64, body: Option<Bytes>) {
        self.slots.handle_fetched(read, body);
    }

    /// Makes all broadcasts stop waiting for the acks from an unreachable node.
    pub(super) fn abandon_broadcasts(&mut self, node: NodeId, now: Instant) {
        for id in self.broadcasts.waiting_for(node) {
            if let Some(finished) = self.broadcasts.abandon_node(&self.env, id, node) {
                self.complete_broadcast(finished, now);
            }
        }
    }

    fn handle_admin(&mut self, message: AdminMessage, now: Instant) {
        match message {
            // Clients with a revoked token are closed without details. They learn the reason when their reconnect is
            // refused.
            AdminMessage::Revoked => {
                for key in expiry::revoked(&self.clients, &self.env) {
                    self.close(key, CloseReason::Unauthorized, now);
                }
            }
            AdminMessage::Handover { reply: to } => self.slots.request_handover(to),
            AdminMessage::Seats { slot, reply: to } => reply(to, self.slots.replica_set(slot)),
            AdminMessage::Stored { request, replies } => self.slots.handle_stored(request, &replies, now),
            AdminMessage::ExpireUsers { reply: to } => reply(to, self.online.expire_users(now)),
            AdminMessage::Shed { count, reason, motive, reply: to } => {
                reply(to, self.shed_some(count, reason, motive, now));
            }
        }
    }

    /// Delivers the merged result of a command that `submit_command` started.
    pub(crate) fn complete_command(&mut self, token: u64, carried: CommandResult) {
        let Some(PendingRequest { socket_ref, then, request }) = self.pending.take(token) else {
            return;
        };
        let is_listing = matches!(request, Request::List);
        self.resolve(socket_ref, then, Ok(if is_listing { Outcome::Listed(carried) } else { Outcome::Bulk(carried) }));
    }

    /// Starts this shard's part of a command.
    fn handle_command(&mut self, order: &Arc<Command>, to: oneshot::Sender<Done>, now: Instant) {
        let Gateway { env, clients, rooms, .. } = &*self;
        let command = LocalCommand::new(order.clone(), to, clients, rooms);
        match &order.action {
            CommandAction::List { after, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
                let entries = listing::sockets(env, clients, rooms, &command.sockets, after, limit, now);
                command.finish_listing(entries, limit);
            }
            CommandAction::Rooms { after, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
                let entries = listing::rooms(env, clients, rooms, &command.sockets, after, limit);
                command.finish_listing(entries, limit);
            }
            CommandAction::Join(names) => {
                let Some(id) = self.commands.begin_joins(command.sockets.len(), names.len(), command.reply) else {
                    return;
                };
                let entry = JoinParams { want: Want::Settled, ..JoinParams::PLAIN };
                for socket in &command.sockets {
                    for name in names {
                        let token = self.join(socket, &RoomKey::new(&socket.namespace, name), entry, now);
                        self.pending.set_then(token, Then::Command(id));
                    }
                }
            }
            CommandAction::Leave(_) | CommandAction::Disconnect(_) | CommandAction::Flush(_) => {
                self.hold_at_barrier(command, now);
            }
        }
    }

    /// Delays a command until its sockets have received everything that was sent to them before it.
    fn hold_at_barrier(&mut self, command: LocalCommand, now: Instant) {
        let rooms = command.affected_rooms(&self.clients, &self.rooms);
        let peer =
            Some(command.order.issuer).filter(|node| *node != self.env.context.node && !command.sockets.is_empty());
        let arrivals = rooms.len() + usize::from(peer.is_some());
        if arrivals == 0 {
            return self.execute_command(command, now);
        }
        let (barrier, deadline) = self.commands.add_barrier(command, arrivals, now);
        if let Some(peer) = peer {
            self.broadcasts.probe(&self.env, peer, barrier, deadline, &mut self.outgoing);
        }
        // Send each room a join that is already cancelled. It adds no member, and its reply arrives after every message
        // that the room's owner has committed.
        let (socket_ref, entry) =
            (Requester::Barrier.socket_ref(), JoinParams { want: Want::Settled, ..JoinParams::PLAIN });
        for id in rooms {
            let Some(room) = self.rooms.get(id).map(|room| room.key.clone()) else {
                self.arrive_at_barrier(barrier, now);
                continue;
            };
            let join = JoinRequest { room: id, history: false, replay: false, options: entry.options, cancelled: true };
            let ask = self.register_join(&socket_ref, join);
            self.pending.set_then(ask.token, Then::Barrier(barrier));
            self.send_join(&socket_ref, &room, entry, ask, now);
        }
    }

    /// Records that one room or node of a barrier has no earlier message in flight. After the last one, executes the
    /// waiting command.
    pub(super) fn arrive_at_barrier(&mut self, barrier: u64, now: Instant) {
        if let Some(command) = self.commands.advance_barrier(barrier) {
            self.execute_command(command, now);
        }
    }

    /// Executes a leave, disconnect or flush that has finished waiting for earlier messages.
    pub(super) fn execute_command(&mut self, command: LocalCommand, now: Instant) {
        match &command.order.action {
            CommandAction::Leave(rooms) => {
                for socket in &command.sockets {
                    rooms.iter().for_each(|room| self.leave(socket, room, now));
                }
            }
            CommandAction::Disconnect(leaving) => {
                command.sockets.iter().for_each(|socket| self.disconnect(socket, *leaving, now));
            }
            CommandAction::Flush(_) => {
                for room in command.affected_rooms(&self.clients, &self.rooms) {
                    self.fanout().deliver_room(room);
                }
            }
            // These never wait at a barrier.
            CommandAction::List { .. } | CommandAction::Join(_) | CommandAction::Rooms { .. } => {}
        }
        command.finish();
    }
}
