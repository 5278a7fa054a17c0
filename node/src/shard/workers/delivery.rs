//! Writes a worker's packets to clients, in order.
//!
//! A broadcast to one room is appended to a buffer that the room's members share. The shard sends that buffer at the
//! end of its event-loop iteration, after each connection's own output buffer. A later packet could therefore overtake
//! the broadcast. To prevent that, a connection's pending broadcasts are moved into its own buffer before it gets a
//! packet by another route.
//!
//! Invariant: a connection's undelivered worker packets are in its own output buffer and in the shared buffer (*log*)
//! of at most one room. Those in its own buffer are the older ones.

pub(super) mod acks;
mod backlogs;
pub(super) mod doubts;
pub(super) mod interest;
pub(super) mod selection;

use std::time::Instant;

use bytes::Bytes;
use mesh::{room::RoomKey, slot::Position, wire::message::Frame};
use protocol::{
    engine::session::CloseReason,
    socketio::{self, OpenEvent, Parser},
};

use self::{
    backlogs::Backlogs,
    selection::{Keys, Selector},
};
use super::clients::connections::Connections;
use crate::{
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{Sent, WorkerDrop},
    shard::{
        delivery::{
            epochs,
            fanout::{COPY_BYTES_MAX, Fanout},
        },
        recovery::{missed::publisher_of, room_hash, unordered_key},
        room::{DeliveryOptions, RoomId},
        transport::bodies::AFTER_TOKEN_BYTES,
    },
    worker::{
        command::Target,
        link::LinkId,
        packet::{Kind, Packet},
    },
};

/// A packet for clients, with what their recovery tokens record of it.
#[derive(Clone, Copy)]
pub(crate) struct Message<'a> {
    pub(super) frames: &'a Bytes,
    pub(super) volatile: bool,
    /// Its place in a room's history.
    pub(super) stored: Option<(&'a RoomKey, Position)>,
    /// The key of its worker in tokens, and its position there.
    pub(super) source: Option<(u64, u64)>,
}

impl<'a> Message<'a> {
    pub(super) fn of(frames: &'a Bytes) -> Message<'a> {
        Message { frames, volatile: false, stored: None, source: None }
    }

    pub(super) fn of_frame(frame: &'a Frame) -> Message<'a> {
        Message {
            stored: Some((&frame.room, Position { lineage: frame.lineage, n: frame.n })),
            ..Message::of(&frame.payload)
        }
    }
}

/// The `source` of a worker's stored message that reaches a client before its marker.
pub(super) fn unordered_source(frame: &Frame) -> Option<(u64, u64)> {
    publisher_of(frame).map(|(source, position)| (unordered_key(&frame.room, source), position))
}

/// What delivery remembers between operations.
#[derive(Default)]
pub(crate) struct Output {
    /// The room of the last append. No member of it has undelivered packets in another room.
    last_room: Option<RoomId>,
    backlogs: Backlogs,
}

impl Output {
    pub(super) fn is_idle(&self) -> bool {
        self.backlogs.is_empty()
    }
}

/// A view for writing to the workers' clients.
pub(crate) struct Delivery<'a> {
    fanout: Fanout<'a>,
    connections: &'a Connections,
    output: &'a mut Output,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(fanout: Fanout<'a>, connections: &'a Connections, output: &'a mut Output) -> Delivery<'a> {
        Delivery { fanout, connections, output }
    }

    /// Sends frames to the sockets that a target selects, except those of the connections in `skip`.
    pub(super) fn broadcast(&mut self, target: &Target, sender: LinkId, message: Message<'_>, skip: &[ConnKey]) {
        let selector =
            Selector { clients: self.fanout.clients, rooms: self.fanout.rooms, connections: self.connections };
        if let [room] = &selection::audience(target)[..]
            && !target.local
            && selector.namesake(room).is_none()
        {
            if let Some(id) = selector.rooms.find(room) {
                let mut excluded = selector.excluded(target);
                excluded.extend(skip);
                self.append(id, message, &excluded);
            }
        } else {
            let recipients = selector.select(target, sender).into_iter().filter(|key| !skip.contains(key));
            self.multicast(recipients, &target.namespace, message);
        }
    }

    /// Sends the same frames to the sockets that these connections have in a namespace.
    pub(super) fn multicast(&mut self, keys: impl Iterator<Item = ConnKey>, namespace: &str, message: Message<'_>) {
        let (queue_bytes, mut recipients) = (self.fanout.env.queue_bytes(), 0);
        for key in keys {
            let Some(connection) = self.fanout.clients.get(key) else { continue };
            if message.volatile && connection.is_full(message.frames.len(), queue_bytes) {
                self.fanout.tally.missed += 1;
                self.fanout.clients.traced().probe(key).inspect(|it| it.show_skipped(message.frames, Parser::Json));
                continue;
            }
            recipients += 1;
            self.deliver(key, namespace, message, true);
        }
        self.fanout.tally.deliveries += recipients as u64;
        self.fanout.tally.by_name.note_broadcast(message.frames, recipients);
    }

    /// Sends a message to a connection's socket in `namespace`.
    pub(super) fn send(&mut self, key: ConnKey, namespace: &str, message: Message<'_>) {
        self.deliver(key, namespace, message, false);
    }

    /// Sends and counts a packet that a worker has addressed to this connection.
    pub(super) fn send_packet(&mut self, key: ConnKey, packet: &Packet, message: Message<'_>, now: Instant) {
        let is_old = self.fanout.clients.get(key).is_some_and(|connection| connection.parser() == Parser::Old);
        let converted = is_old.then(|| for_old_client(packet)).flatten();
        self.send(key, packet.namespace(), converted.as_ref().map_or(message, Message::of));
        self.fanout.tally.by_name.note_frames(key, message.frames, || now);
        self.fanout.tally.note_sent(match packet.kind() {
            Kind::Connect => Sent::Connect,
            Kind::Disconnect => Sent::Disconnect,
            Kind::Event => Sent::Event,
            Kind::Ack => Sent::Ack,
            Kind::ConnectError => Sent::ConnectError,
        });
    }

    fn deliver(&mut self, key: ConnKey, namespace: &str, message: Message<'_>, is_broadcast: bool) {
        if let Some(notice) = self.position_notice(key, message) {
            self.send(key, namespace, Message::of(&notice));
        }
        let frames = message.frames;
        self.take_from_rooms(key);
        let with_token = self.with_token(key, namespace, message);
        let own = with_token.as_ref().unwrap_or(frames);
        let token_bytes = with_token.as_ref().map(|it| it.len().saturating_sub(frames.len()));
        if !is_broadcast || self.write_shared(key, namespace, own, token_bytes).is_none() {
            self.write(key, own);
        }
        if let Some(reset) = self.fanout.env.settings.offset_reset(frames).filter(|_| with_token.is_none()) {
            self.write(key, &reset);
        }
    }

    /// The notice that precedes a stored message, if the member has requested positions.
    fn position_notice(&self, key: ConnKey, message: Message<'_>) -> Option<Bytes> {
        let ((room, at), rooms) = (message.stored?, &self.fanout.rooms);
        let encoding = rooms.get(rooms.find(room)?)?.encoding_of(&key)?;
        encoding.positions.then(|| epochs::position_notice(self.fanout.env, room, Some(at)))
    }

    /// If the cluster holds the socket's session, advances it and returns the event with its token.
    fn with_token(&mut self, key: ConnKey, namespace: &str, message: Message<'_>) -> Option<Bytes> {
        let positions = &mut self.fanout.clients.get_mut(key)?.socket_mut(namespace)?.recovery.as_mut()?.positions;
        let stored = message.stored.map(|(room, at)| (room_hash(room, at.lineage), at.n));
        stored.into_iter().chain(message.source).for_each(|(key, n)| positions.advance(key, n));
        Some(OpenEvent::of(message.frames)?.with(&positions.to_token()))
    }

    /// Notifies the connection's worker once the client has received most of the output up to here.
    pub(super) fn await_drain(&mut self, key: ConnKey) {
        self.take_from_rooms(key);
        self.output.backlogs.await_drain(key);
    }

    pub(super) fn check_backlogs(&mut self) {
        self.output.backlogs.check(self.fanout.clients, self.connections, self.fanout.env);
    }

    /// Moves what the connection's rooms hold for it into its own output.
    pub(super) fn take_from_rooms(&mut self, key: ConnKey) {
        for (room, key) in self.undelivered(std::iter::once(key), None) {
            self.fanout.queue_for_members(room, &[key]);
        }
    }

    /// The fast path: appends frames to a room's log, once for all members.
    fn append(&mut self, id: RoomId, message: Message<'_>, excluded: &Keys) {
        let Message { frames, volatile, stored, source } = message;
        if self.output.last_room.replace(id) != Some(id) {
            self.take_from_other_rooms(id);
        }
        let Fanout { clients, rooms, .. } = &self.fanout;
        let Some(room) = rooms.get(id) else { return };
        let namespace = room.key.namespace();
        // The log evaluates exceptions when it delivers, and rooms may change until then. Socket ids do not.
        let excluded = excluded.iter().filter(|key| room.contains(key));
        let except: Vec<_> =
            excluded.filter_map(|key| Some(clients.get(*key)?.socket(namespace)?.id.clone())).collect();
        self.fanout.append(
            id,
            frames,
            DeliveryOptions { at: stored.map(|(_, at)| at), source, except: &except, volatile },
        );
    }

    fn take_from_other_rooms(&mut self, id: RoomId) {
        let members = self.fanout.rooms.get(id).into_iter().flat_map(|room| room.members().copied());
        let mut undelivered = self.undelivered(members, Some(id));
        undelivered.sort_unstable();
        for of_room in undelivered.chunk_by(|a, b| a.0 == b.0) {
            let members: Vec<ConnKey> = of_room.iter().map(|(_, key)| *key).collect();
            self.fanout.queue_for_members(of_room[0].0, &members);
        }
    }

    /// The rooms, other than `except`, that hold undelivered frames for these connections.
    fn undelivered(&self, keys: impl Iterator<Item = ConnKey>, except: Option<RoomId>) -> Vec<(RoomId, ConnKey)> {
        let Fanout { clients, rooms, .. } = &self.fanout;
        if !rooms.has_pending() {
            return Vec::new();
        }
        let rooms_of = |key| {
            let sockets = clients.get(key).into_iter().flat_map(|connection| &connection.sockets);
            sockets.flat_map(move |it| rooms.holding_for(&key, &it.namespace, &it.rooms)).map(move |room| (room, key))
        };
        keys.flat_map(rooms_of).filter(|(room, _)| Some(*room) != except).collect()
    }

    /// Writes a broadcast so that the recipients' backlogs share it. `token_bytes` is set if the frames are this client's
    /// own copy. Returns `None` if they belong into the connection's own output instead.
    fn write_shared(
        &mut self,
        key: ConnKey,
        namespace: &str,
        frames: &Bytes,
        token_bytes: Option<usize>,
    ) -> Option<()> {
        let Fanout { env, clients, rooms, tally } = &mut self.fanout;
        let connection = clients.get_mut(key)?;
        let parser = connection.parser();
        if connection.polls() && (token_bytes.is_some() || parser != Parser::Json) {
            let sharing = rooms.bodies().before_token(token_bytes.unwrap_or(0), namespace);
            let result = connection.send_payload_sharing(frames, Some(sharing));
            self.finish_write(key, result);
            return Some(());
        }
        let wire = connection.websocket().filter(|wire| wire.lags() || frames.len() > COPY_BYTES_MAX)?;
        let converted = if parser == Parser::Json { None } else { Some(socketio::transcode(frames, parser).ok()?) };
        let unique_bytes = token_bytes.map_or(0, |bytes| bytes + AFTER_TOKEN_BYTES);
        let compress =
            |window| rooms.deflater().compress_frames(converted.as_ref().unwrap_or(frames), window, unique_bytes);
        let copy = wire.handle().window().and_then(compress).map(Bytes::from).or(converted);
        let sharing =
            token_bytes.or(copy.as_ref().map(|_| 0)).map(|bytes| rooms.bodies().before_token(bytes, namespace));
        let next = wire.write_shared(copy.as_ref().unwrap_or(frames), sharing, env.burst_bytes(), tally);
        clients.after_write(key, next);
        Some(())
    }

    /// Adds frames to a connection's own output.
    fn write(&mut self, key: ConnKey, frames: &Bytes) {
        if let Some(result) = self.fanout.clients.get_mut(key).map(|connection| connection.send_payload(frames)) {
            self.finish_write(key, result);
        }
    }

    /// Counts a failed write, applies the connection's limits, and schedules its output.
    fn finish_write(&mut self, key: ConnKey, result: Result<(), socketio::TranscodeError>) {
        let Fanout { env, clients, .. } = &mut self.fanout;
        let Some(connection) = clients.get_mut(key) else { return };
        if let Err(error) = result {
            env.context.metrics.worker_dropped.of(WorkerDrop::Encoding).inc();
            warn_limited!(%error, "dropping a worker's packet that cannot be converted for its client's parser");
        }
        self.output.backlogs.note_write(key, connection);
        if connection.polls_too_slowly(env.burst_bytes()) {
            clients.mark_broken(key, CloseReason::SlowConsumer);
        }
        clients.mark_dirty(key);
        self.fanout.flush_if_large(key);
    }
}

/// The frames of a CONNECT or CONNECT_ERROR packet for a Socket.IO 2 client. Other packets need no conversion here.
fn for_old_client(packet: &Packet) -> Option<Bytes> {
    let nsp = packet.namespace().clone();
    let packet = match packet.kind() {
        Kind::Connect => socketio::Packet::Connect { nsp, auth: None },
        Kind::ConnectError => socketio::Packet::ConnectError { nsp, data: Some(packet.body().into()) },
        Kind::Disconnect | Kind::Event | Kind::Ack => return None,
    };
    let mut frames = Vec::new();
    packet.encode_as(Parser::Old).put_frames(&mut frames);
    Some(frames.into())
}
