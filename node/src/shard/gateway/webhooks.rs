//! Builds this shard's webhook events.
//!
//! Invariants:
//! - Without webhooks, each method costs one check for `None`.
//! - An event reports something that has already happened. Events are sent in order at the end of the turn.
//! - Internal rooms are never reported: a namespace's room, the room of a socket id and the room of a session record.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{OccupancyChange, Position, Publish},
};

use super::slots::SlotDriver;
use crate::{
    formats::envelope,
    metrics::Webhook,
    shard::{
        audience::EVERYONE,
        connection::clients::Clients,
        env::Env,
        export::{Call, Event, WebhookSink},
        handler::{self, DisconnectReason, Identity},
        recovery,
        socket_ref::SocketRef,
    },
    worker::user,
};

/// How long a room must stay empty before it is reported as vacated, so that a reconnect does not count.
const VACATED_DELAY: Duration = Duration::from_secs(3);

/// The webhook events of the current turn.
pub(super) struct WebhookEvents {
    sink: Option<Arc<dyn WebhookSink>>,
    events: Vec<Event>,
    /// Rooms that are empty and not yet reported as vacated, with the time at which they became empty.
    emptied: HashMap<RoomKey, Instant>,
}

/// The parts of a publish that its webhook event needs.
pub(super) struct PublishedMessage {
    from: ByteString,
    payload: Bytes,
}

impl WebhookEvents {
    pub(super) fn new(env: &Env) -> WebhookEvents {
        WebhookEvents { sink: env.context.webhooks.clone(), events: Vec::new(), emptied: HashMap::new() }
    }

    /// Reports a socket that has connected.
    pub(super) fn connected(&mut self, clients: &Clients, socket_ref: &SocketRef) {
        let Some(sink) = &self.sink else { return };
        let user = clients.identity(socket_ref).and_then(Identity::name);
        sink.expect_end(&socket_ref.socket, &socket_ref.namespace, user);
        if let Some(event) = self.begin(Webhook::Connected, &socket_ref.namespace) {
            let event = event.text("socket", &socket_ref.socket).optional_text("user", user);
            self.events
                .push(event.json("recovered", if clients.was_recovered(socket_ref) { "true" } else { "false" }).into());
        }
    }

    /// Reports a socket that is about to be removed.
    pub(super) fn disconnected(&mut self, clients: &Clients, socket_ref: &SocketRef, why: DisconnectReason) {
        let Some(event) = self.begin(Webhook::Disconnected, &socket_ref.namespace) else { return };
        let user = clients.identity(socket_ref).and_then(Identity::name);
        let reason = match why {
            DisconnectReason::Left => "left",
            DisconnectReason::Dismissed => "dismissed",
            DisconnectReason::Closed(reason) => reason.as_str(),
        };
        let event: Event =
            event.text("socket", &socket_ref.socket).optional_text("user", user).text("reason", reason).into();
        self.events.push(event.for_disconnect(&socket_ref.socket));
    }

    /// Reports that a socket has joined or left a room.
    pub(super) fn membership(&mut self, kind: Webhook, room: &RoomKey, socket: &ByteString) {
        if self.wants(kind)
            && room.room() != EVERYONE
            && *room.room() != **socket
            && !user::is_room(room.room())
            && let Some(event) = self.begin(kind, room.namespace())
        {
            self.events.push(event.text("room", room.room()).text("socket", socket).into());
        }
    }

    /// Copies the parts of a publish that its webhook event needs. Returns `None` if no webhook reports it.
    pub(super) fn copy_message(&self, publish: &Publish) -> Option<Box<PublishedMessage>> {
        let is_reported = self.wants(Webhook::Published) && publish.room.room() != EVERYONE;
        is_reported.then(|| Box::new(PublishedMessage { from: publish.from.clone(), payload: publish.payload.clone() }))
    }

    /// Reports a successful publish, unless it has no offset.
    pub(super) fn published(&mut self, room: &RoomKey, message: &PublishedMessage, position: Position) {
        if position.n == 0 {
            return;
        }
        let Some(args) = envelope::open(&message.payload, room.namespace()) else { return };
        let Ok(name) = args.event_name() else { return };
        let Some(event) = self.begin(Webhook::Published, room.namespace()) else { return };
        let event = event.text("room", room.room()).text("epoch", &envelope::epoch(position.lineage));
        let event = event.json("offset", &position.n.to_string()).event(&handler::Event::new(name, &args));
        self.events.push(event.optional_text("from", Some(&*message.from).filter(|from| !from.is_empty())).into());
    }

    /// Reports the rooms that have been empty for long enough. Called about once a second.
    pub(super) fn report_vacated(&mut self, now: Instant) {
        let vacated = self.emptied.extract_if(|_, since| now.saturating_duration_since(*since) >= VACATED_DELAY);
        for room in vacated.map(|(room, _)| room).collect::<Vec<_>>() {
            self.occupancy(Webhook::Vacated, &room);
        }
    }

    /// Adds the occupancy changes of the slots that this shard owns, and passes all events to the sink.
    pub(super) fn flush(&mut self, env: &Env, slots: &mut SlotDriver, now: Instant) {
        if self.sink.is_none() {
            return;
        }
        for change in slots.take_occupancy_changes() {
            match change {
                OccupancyChange::Occupied(room) | OccupancyChange::Vacated(room) if is_internal(env, &room) => {}
                OccupancyChange::Occupied(room) => {
                    if self.emptied.remove(&room).is_none() {
                        self.occupancy(Webhook::Occupied, &room);
                    }
                }
                OccupancyChange::Vacated(room) => {
                    self.emptied.insert(room, now);
                }
            }
        }
        if let (Some(sink), false) = (&self.sink, self.events.is_empty()) {
            sink.tell(self.events.drain(..));
        }
    }

    fn occupancy(&mut self, kind: Webhook, room: &RoomKey) {
        if let Some(event) = self.begin(kind, room.namespace()) {
            self.events.push(event.text("room", room.room()).into());
        }
    }

    /// Starts an event, if events of this kind are configured.
    fn begin(&self, kind: Webhook, namespace: &str) -> Option<Call<Webhook>> {
        Some(self.sink.as_ref().filter(|sink| sink.wants(kind))?.event(kind, namespace, None))
    }

    fn wants(&self, kind: Webhook) -> bool {
        self.sink.as_ref().is_some_and(|sink| sink.wants(kind))
    }
}

fn is_internal(env: &Env, room: &RoomKey) -> bool {
    let name = room.room();
    name == EVERYONE || recovery::is_record(name) || user::is_room(name) || env.context.locate_socket(name).is_some()
}
