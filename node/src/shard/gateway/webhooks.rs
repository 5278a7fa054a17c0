//! What this shard tells the application of (`backend::webhooks`).
//!
//! Invariants: where nobody is told, this is a look at a `None`; what is told has happened, and leaves in its order with the turn;
//! rooms that the node made for itself (a namespace, a socket's id, a session's record) are nobody's business.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{News, Publish, Stamp},
};

use super::{Asker, EVERYONE, Gateway};
use crate::{
    metrics::Webhook,
    shard::{
        export::{Call, Event},
        handler::{self, Departure, Identity},
        recovery,
        room::RoomId,
    },
    util::envelope,
};

/// How long a room must be empty before that is told: whoever reconnects has not left it.
const EMPTY: Duration = Duration::from_secs(3);

/// See the module.
#[derive(Default)]
pub(super) struct Telling {
    events: Vec<Event>,
    /// Messages that are not answered yet, by the token of their question.
    publishing: HashMap<u64, Message>,
    /// Rooms that are empty, and since when.
    emptied: HashMap<RoomKey, Instant>,
}

/// A message as it was published.
struct Message {
    room: RoomKey,
    from: ByteString,
    payload: Bytes,
}

impl Gateway {
    /// Tells of something, if anybody wants to hear of it.
    fn tell(
        &mut self,
        kind: Webhook,
        namespace: &str,
        id: Option<&str>,
        about: impl FnOnce(Call<Webhook>) -> Call<Webhook>,
    ) {
        if let Some(webhooks) = self.context.webhooks.as_ref().filter(|webhooks| webhooks.wants(kind)) {
            self.telling.events.push(about(webhooks.event(kind, namespace, id)).into());
        }
    }

    fn is_told(&self, kind: Webhook) -> bool {
        self.context.webhooks.as_ref().is_some_and(|webhooks| webhooks.wants(kind))
    }

    /// A socket is there.
    pub(super) fn tell_connected(&mut self, asker: &Asker) {
        let Some(webhooks) = &self.context.webhooks else { return };
        let (user, recovered) = (self.user_of(asker), self.was_recovered(asker));
        webhooks.expect_end(&asker.socket, &asker.namespace, user.as_deref());
        self.tell(Webhook::Connected, &asker.namespace, None, |event| {
            let event = event.text("socket", &asker.socket).maybe("user", user.as_deref());
            event.json("recovered", if recovered { "true" } else { "false" })
        });
    }

    /// It is gone.
    pub(super) fn tell_gone(&mut self, asker: &Asker, why: Departure) {
        if !self.is_told(Webhook::Disconnected) {
            return;
        }
        let user = self.user_of(asker);
        let reason = match why {
            Departure::Left => "left",
            Departure::Dismissed => "dismissed",
            Departure::Closed(reason) => reason.as_str(),
        };
        let Some(webhooks) = &self.context.webhooks else { return };
        let event = webhooks.event(Webhook::Disconnected, &asker.namespace, None).text("socket", &asker.socket);
        let event: Event = event.maybe("user", user.as_deref()).text("reason", reason).into();
        self.telling.events.push(event.ending(&asker.socket));
    }

    /// A socket came to a room or left it.
    pub(super) fn tell_member(&mut self, kind: Webhook, room: RoomId, socket: &ByteString) {
        if !self.is_told(kind) {
            return;
        }
        let Some(room) = self.rooms.get(room).map(|room| room.key.clone()) else { return };
        if room.room() != EVERYONE && *room.room() != **socket {
            self.tell(kind, room.namespace(), None, |event| event.text("room", room.room()).text("socket", socket));
        }
    }

    /// Keeps what is published until it has its place.
    pub(super) fn note_publishing(&mut self, token: u64, publish: &Publish) {
        if self.is_told(Webhook::Published) && publish.room.room() != EVERYONE {
            let Publish { room, from, payload, .. } = publish;
            let message = Message { room: room.clone(), from: from.clone(), payload: payload.clone() };
            self.telling.publishing.insert(token, message);
        }
    }

    /// It has, or it never will.
    pub(super) fn note_published(&mut self, token: u64, stamp: Option<Stamp>) {
        if self.telling.publishing.is_empty() {
            return;
        }
        let Some(Message { room, from, payload }) = self.telling.publishing.remove(&token) else { return };
        let Some(Stamp { lineage, n }) = stamp.filter(|stamp| stamp.n > 0) else { return };
        let Some(all) = envelope::open(&payload, room.namespace()) else { return };
        let Ok(name) = all.event_name() else { return };
        let published = handler::Event::new(name, &all);
        self.tell(Webhook::Published, room.namespace(), None, |event| {
            let event = event.text("room", room.room()).text("epoch", &envelope::epoch(lineage));
            let event = event.json("offset", &n.to_string()).event(&published);
            event.maybe("from", Some(&*from).filter(|from| !from.is_empty()))
        });
    }

    /// What the slots owned here know of their rooms.
    fn tell_news(&mut self, now: Instant) {
        for news in self.slots.take_news() {
            match news {
                News::Occupied(room) if self.is_private(&room) => {}
                News::Vacated(room) if self.is_private(&room) => {}
                News::Occupied(room) => {
                    if self.telling.emptied.remove(&room).is_none() {
                        self.tell_room(Webhook::Occupied, &room);
                    }
                }
                News::Vacated(room) => {
                    self.telling.emptied.insert(room, now);
                }
            }
        }
    }

    /// Tells of rooms that have been empty for long enough. Called about once a second.
    pub(super) fn tell_emptied(&mut self, now: Instant) {
        if self.telling.emptied.is_empty() {
            return;
        }
        let over = |since: &mut Instant| now.saturating_duration_since(*since) >= EMPTY;
        let rooms: Vec<RoomKey> =
            self.telling.emptied.extract_if(|_, since| over(since)).map(|(room, _)| room).collect();
        rooms.iter().for_each(|room| self.tell_room(Webhook::Vacated, room));
    }

    fn tell_room(&mut self, kind: Webhook, room: &RoomKey) {
        self.tell(kind, room.namespace(), None, |event| event.text("room", room.room()));
    }

    /// Ends a turn: what was told leaves.
    pub(super) fn send_events(&mut self, now: Instant) {
        if self.context.webhooks.is_none() {
            return;
        }
        self.tell_news(now);
        if let (Some(webhooks), false) = (&self.context.webhooks, self.telling.events.is_empty()) {
            webhooks.tell(self.telling.events.drain(..));
        }
    }

    /// Whether the node made a room for itself.
    fn is_private(&self, room: &RoomKey) -> bool {
        let name = room.room();
        name == EVERYONE || recovery::is_record(name) || self.place_of(name).is_some()
    }

    fn user_of(&self, asker: &Asker) -> Option<String> {
        self.socket_of(asker)?.identity.as_deref().and_then(Identity::name).map(str::to_owned)
    }
}
