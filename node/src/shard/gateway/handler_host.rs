//! The operations that the gateway offers to the handler API.

use std::time::{Duration, Instant};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{Publish, Want},
};
use protocol::socketio::{Args, Packet};
use serde_json::value::RawValue;

use super::{
    Gateway,
    acks::Waiter,
    commands::{CommandTask, ReplyTo},
    outgoing::Task,
    pending::{Request, Then},
};
use crate::{
    shard::{
        audience::Audience,
        commands::{Command, CommandAction},
        disconnect::DisconnectScope,
        handler::{
            Ack, Deferred, EmitError, Handled, Identity, Node, Refused,
            host::{AckCallback, AckSink, Call, SocketHost},
        },
        message::broadcast_ack::BroadcastAck,
        room::{JoinParams, listeners::ListenerTx},
        socket_ref::SocketRef,
    },
    state::{NodeState, settings::Settings},
};

impl SocketHost for Gateway {
    fn node(&self) -> Node {
        Node::new(self.env.context.clone())
    }

    fn state(&self) -> &NodeState {
        &self.env.context.state
    }

    fn settings(&self) -> &Settings {
        &self.env.settings
    }

    fn check_in_time(&self) -> Result<(), Refused> {
        self.pending.check_in_time()
    }

    fn has_socket(&self, socket: &SocketRef) -> bool {
        self.clients.socket(socket).is_some()
    }

    fn was_recovered(&self, socket: &SocketRef) -> bool {
        self.clients.was_recovered(socket)
    }

    fn identity(&self, socket: &SocketRef) -> Option<&Identity> {
        self.clients.identity(socket)
    }

    fn set_identity(&mut self, socket: &SocketRef, identity: Identity, now: Instant) {
        Gateway::set_identity(self, socket, identity, now);
    }

    fn set_data(&mut self, socket: &SocketRef, data: Option<Box<RawValue>>) {
        self.clients.set_data(socket, data);
    }

    fn room_names(&self, socket: &SocketRef) -> Vec<&str> {
        self.members().room_names(socket)
    }

    fn is_in(&self, socket: &SocketRef, room: &str) -> bool {
        self.members().is_in(socket, room)
    }

    fn leave(&mut self, socket: &SocketRef, room: &str, now: Instant) {
        Gateway::leave(self, socket, room, now);
    }

    fn hold_events(&mut self, socket: SocketRef, later: Deferred<Handled>) {
        self.await_handled(socket, String::new(), later);
    }

    fn disconnect_after_call(&mut self, socket: SocketRef, scope: DisconnectScope) {
        self.queues.push_disconnect(socket, scope);
    }

    fn send(&mut self, socket: &SocketRef, packet: &Packet) {
        self.unicast().send(socket, packet);
    }

    fn send_volatile(&mut self, socket: &SocketRef, packet: &Packet) -> bool {
        self.unicast().send_volatile(socket, packet)
    }

    fn note_chosen_name(&mut self, socket: &SocketRef, event: &str) {
        self.tally.by_name.note_chosen(socket.key, event);
    }

    fn flush_rooms(&mut self, socket: &SocketRef) {
        self.fanout().deliver_socket(socket, DisconnectScope::Namespace);
    }

    fn ack(&mut self, ack: Ack, args: Args) {
        self.unicast().ack(ack, args);
    }

    fn refuse(&mut self, ack: Option<Ack>, why: &Refused) {
        self.unicast().refuse(ack, why);
    }

    fn next_ack_id(&mut self) -> u64 {
        self.acks.next_id()
    }

    fn expect_ack(&mut self, socket: &SocketRef, id: u64, due: Instant, then: AckCallback) -> Result<(), EmitError> {
        self.acks.expect_ack(socket, id, due, Waiter::Call(then))
    }

    fn ask_all(&mut self, to: Audience, encode: &dyn Fn(u64) -> Bytes, sink: AckSink, timeout: Duration, now: Instant) {
        let (id, reply_to) = (self.acks.next_cluster_id(), self.broadcasts.next_address(&self.env));
        let broadcast = BroadcastAck { audience: to, id, payload: encode(id), due: now + timeout, reply_to };
        self.broadcasts.start(&self.env, broadcast, sink, timeout, &mut self.outgoing);
    }

    fn join(&mut self, socket: &SocketRef, room: &RoomKey, params: JoinParams, now: Instant) -> u64 {
        Gateway::join(self, socket, room, params, now)
    }

    fn publish(&mut self, socket: &SocketRef, publish: Publish, now: Instant) -> u64 {
        Gateway::publish(self, socket, publish, now)
    }

    fn read_history(&mut self, socket: &SocketRef, room: &RoomKey, want: Want) -> u64 {
        self.reader().history(socket, room, want)
    }

    fn read_presence(&mut self, socket: &SocketRef, room: &RoomKey) -> u64 {
        self.reader().presence(socket, room)
    }

    fn submit_command(&mut self, socket: &SocketRef, to: Audience, action: CommandAction, timeout: Duration) -> u64 {
        let is_listing = matches!(action, CommandAction::List { limit: 1.., .. } | CommandAction::Rooms { .. });
        let request = if is_listing { Request::List } else { Request::Bulk };
        if let Err(why) = self.pending.admit(socket.key, request.weight()) {
            return self.pending.insert_ready(socket, Err(why));
        }
        let token = self.pending.insert(socket, request).token;
        let command = Command { issuer: self.env.context.node, audience: to, action };
        self.outgoing.spawn(Task::Execute(CommandTask { command, reply_to: ReplyTo::Request { token, timeout } }));
        token
    }

    fn await_record(&mut self, socket: &SocketRef) -> u64 {
        self.records().when_written(socket)
    }

    fn await_all(&mut self, socket: &SocketRef, parts: &[u64]) -> u64 {
        self.pending.insert_union(socket, parts)
    }

    fn then_ack(&mut self, token: u64, ack: Ack) {
        self.pending.set_then(token, Then::Ack(ack));
    }

    fn then_call(&mut self, token: u64, call: Call) {
        self.pending.set_then(token, Then::Call(call));
    }

    fn merge_outbound(&mut self, parts: &[u64], rooms: &[ByteString]) {
        self.pending.merge_outbound(parts, rooms);
    }

    fn add_listener(&mut self, room: &RoomKey, sender: ListenerTx) {
        self.workers.note_listener(room);
        let id = self.rooms.find_or_create(room);
        if let Some(room) = self.rooms.get_mut(id) {
            room.listeners.push(sender);
        }
    }

    fn remove_closed_listeners(&mut self, room: &RoomKey, now: Instant) {
        let Some(id) = self.rooms.find(room) else { return };
        if let Some(room) = self.rooms.get_mut(id) {
            room.listeners.retain(|sender| !sender.is_closed());
        }
        self.release_room(id, now);
    }
}
