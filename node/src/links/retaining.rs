//! Stores the broadcasts that `replay.retain` names as the *values* (newest events) of their rooms.
//!
//! Every node notes that it has received such a broadcast. One node, which the worker or emitter chooses, also stores
//! it for each of its rooms, or deletes the rooms' retained events.
//!
//! Invariant: pending writes count against one limit for the whole node (`PENDING_BYTES`), not against their link's
//! limits. Until that is reached, a room's owner node that does not reply delays none of the link's commands.

use std::{sync::Arc, time::Duration};

use bytestring::ByteString;
use mesh::room::RoomKey;

use super::{batches::Batches, budget::Budget};
use crate::{
    policy::{refusal::Code, value_log},
    runtime::time::sleep,
    shard::{context::Context, message::Message},
    worker::{
        batch::{Input, WorkerMessage},
        command::{Broadcast, Publish, Start},
        event::Event,
        link::Link,
        publish_id, retained,
        room_types::Part,
        rooms,
        values::{Content, EventKey, PENDING_BYTES, Stamp, Write},
    },
};

/// The bytes that a worker's request to store a retained event counts against the write budget, until it is answered.
const REQUEST_BYTES: usize = 64;
/// The most sockets that a broadcast may except and still be retained. The exceptions are the emitting socket, and
/// those to which the worker has sent the event itself.
const EXCEPT_MAX: usize = 200;
/// How often the node checks that received retained events have been stored, and the most checks that it starts each
/// time.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const CHECKS_MAX: usize = 512;

/// Periodically finds the retained events that this node has received but whose write to the store may have been lost,
/// and makes the shards look for them in the store. Never returns.
pub(crate) async fn watch(context: &Context) {
    if context.settings().config.replay.retain.is_empty() {
        return std::future::pending().await;
    }
    let values = context.workers.values();
    // Broadcasts from before this node's start will never arrive here, so no read of a retained event should wait for
    // them.
    values.seen().note_missed(values.now_us());
    loop {
        sleep(CHECK_INTERVAL).await;
        let logs = values.seen().take_doubtful(CHECKS_MAX, values.now_us());
        for log in logs {
            context.mailbox_of_slot(log.slot()).send(Message::Worker(WorkerMessage::CheckValue(log)));
        }
    }
}

/// Where a broadcast is retained for one of its rooms. `log` is the hidden room that stores the event. `foreign` is an
/// `except` entry that excludes members who joined the room name with another type, such as the string "7" instead of
/// the number 7.
struct Target {
    log: RoomKey,
    foreign: Option<ByteString>,
}

/// Handles one link's broadcasts of the events named in `replay.retain`: notes their arrival at this node, and stores
/// or deletes their rooms' retained events.
pub(super) struct Retaining<'a> {
    context: &'a Context,
    link: Arc<Link>,
    budget: Budget,
}

impl<'a> Retaining<'a> {
    /// Returns `None` if `replay.retain` is empty.
    pub(super) fn new(context: &'a Context, link: &Arc<Link>) -> Option<Retaining<'a>> {
        if context.settings().config.replay.retain.is_empty() {
            return None;
        }
        let (values, hello) = (context.workers.values(), link.hello());
        if hello.position > 0 && !matches!(hello.start, Start::Continued { .. }) {
            values.seen().note_missed(values.now_us());
        }
        Some(Retaining { context, link: link.clone(), budget: Budget::shared(values.free().clone(), PENDING_BYTES) })
    }

    /// Records that this node has received a broadcast whose event is in `replay.retain`, and schedules a check that
    /// the event was stored. It may not be, because the worker requests that in a separate `RETAIN` frame. That frame
    /// is never resent.
    pub(super) fn note(&self, broadcast: &Broadcast) {
        let targets = self.targets(broadcast);
        if !targets.is_empty() {
            self.note_event(&targets, EventKey::of_content(broadcast.packet.frames()), None);
        }
    }

    /// Handles a worker's `RETAIN` frame: stores the broadcast as the retained event of its rooms if `is_value`, and
    /// otherwise deletes their retained event.
    pub(super) async fn retain(&self, broadcast: &Broadcast, is_value: bool, batches: &mut Batches<'_>) {
        let targets = self.targets(broadcast);
        let stamp = self.note_event(&targets, EventKey::of_content(broadcast.packet.frames()), None);
        self.store(targets.into_iter().map(|target| (target, stamp)), broadcast, is_value, batches).await;
    }

    /// Stores an emitter's broadcast as the retained event of its rooms, after this node has delivered it. If its
    /// `except` list is not empty, deletes their retained event instead.
    pub(super) async fn retain_emitted(&self, broadcast: &Broadcast, batches: &mut Batches<'_>) {
        let event = EventKey::of_content(broadcast.packet.frames());
        let stamped = |target| self.stamp_of_earlier(&target, event).map(|stamp| (target, stamp));
        let targets = self.targets(broadcast).into_iter().filter_map(stamped);
        self.store(targets, broadcast, broadcast.target.except.is_empty(), batches).await;
    }

    /// Stores a broadcast as the retained event of each target room if `is_value`, and otherwise deletes that retained
    /// event.
    async fn store(
        &self,
        targets: impl Iterator<Item = (Target, Stamp)>,
        broadcast: &Broadcast,
        is_value: bool,
        batches: &mut Batches<'_>,
    ) {
        for (target, stamp) in targets {
            let write = self.write(target, stamp, broadcast, is_value.then(ByteString::new), batches).await;
            batches.push_for_room(&write.log().clone(), Input::Value { write, request: None });
        }
    }

    /// Handles a `PUBLISH` frame of a retained event: records its arrival, and stores it if the frame requests that.
    /// Returns false if the event is not retained in its room.
    pub(super) async fn publish(&self, publish: &Publish, batches: &mut Batches<'_>) -> bool {
        let (Publish { number, broadcast, .. }, hello) = (publish, self.link.hello());
        let Some(target) = self.targets(broadcast).pop() else { return false };
        let id = publish_id(&hello.id, *number);
        let event = EventKey::of_publish(&id);
        let stamp = if publish.is_marker {
            Some(self.note_event(std::slice::from_ref(&target), event, Some(&self.link)))
        } else if *number > hello.position || matches!(hello.start, Start::Continued { .. }) {
            self.stamp_of_earlier(&target, event)
        } else {
            Some(self.new_stamp(event))
        };
        let Some(request) = publish.submit else { return true };
        let Some(stamp) = stamp else {
            self.link.send(Event::Reply(request, &serde_json::json!({})));
            return true;
        };
        let write = self.write(target, stamp, broadcast, Some(id.into()), batches).await;
        let request = if self.is_too_large(broadcast) {
            let why = "a message larger than socketio.max_payload is not stored";
            self.link.send_error(request, Code::TooLarge.as_str(), why);
            None
        } else {
            Some((request, batches.take_share(&self.budget, REQUEST_BYTES).await))
        };
        batches.push_for_room(&write.log().clone(), Input::Value { write, request });
        true
    }

    fn targets(&self, Broadcast { target, packet, .. }: &Broadcast) -> Vec<Target> {
        let (context, settings) = (self.context, self.context.settings());
        let Some(index) = retained::index_of(&settings.config.replay, packet.frames()) else { return Vec::new() };
        let is_storable = |name: &str| context.names.room(name).is_ok() && context.locate_socket(name).is_none();
        let named = target.types.of(Part::Rooms, &target.rooms).filter(|(name, _)| is_storable(name));
        let named = named.map(|(name, kind)| (Some(name), kind.map(|kind| kind.foreign_mark(name).into())));
        let to_target = |(name, foreign)| {
            let room = rooms::room_or_namespace(&target.namespace, name);
            let log = || value_log::of(&room, &settings.config.replay.retain[index]);
            settings.policy.has_values(room.room()).then(|| Target { log: log(), foreign })
        };
        named.chain(target.rooms.is_empty().then_some((None, None))).filter_map(to_target).collect()
    }

    fn new_stamp(&self, event: EventKey) -> Stamp {
        Stamp { time_us: self.context.workers.values().now_us(), event: Some(event) }
    }

    fn note_event(&self, targets: &[Target], event: EventKey, sender: Option<&Arc<Link>>) -> Stamp {
        let mut seen = self.context.workers.values().seen();
        let stamp = self.new_stamp(event);
        targets.iter().for_each(|target| seen.note(&target.log, event, sender, stamp.time_us));
        stamp
    }

    /// The timestamp that orders the retained `event` in the room of `target`: the one recorded when the event arrived,
    /// or a new one if the room has no record. `None` if a different event has arrived since, which supersedes `event`.
    fn stamp_of_earlier(&self, target: &Target, event: EventKey) -> Option<Stamp> {
        let last = self.context.workers.values().seen().last(&target.log);
        Some(last.unwrap_or_else(|| self.new_stamp(event))).filter(|stamp| stamp.event == Some(event))
    }

    fn is_too_large(&self, broadcast: &Broadcast) -> bool {
        broadcast.packet.frames().len() > self.context.settings().session.max_payload
    }

    /// Creates the write that stores a broadcast as a room's retained event. The write deletes the retained event
    /// instead if `id` is `None`, or the broadcast is too large or not for the whole room.
    async fn write(
        &self,
        Target { log, foreign }: Target,
        stamp: Stamp,
        broadcast: &Broadcast,
        id: Option<ByteString>,
        batches: &mut Batches<'_>,
    ) -> Write {
        let except = &broadcast.target.except;
        let is_for_room =
            except.len() <= EXCEPT_MAX && except.iter().all(|name| self.context.locate_socket(name).is_some());
        let content = id.filter(|_| is_for_room && !self.is_too_large(broadcast)).map(|id| Content {
            id,
            // Copy the names, because the stored frame must not keep the link's read buffer alive.
            except: foreign.into_iter().chain(except.iter().map(|name| ByteString::from(&**name))).collect(),
            payload: broadcast.packet.frames().clone(),
        });
        let share = batches.take_share(&self.budget, Write::bytes(content.as_ref())).await;
        Write::new(log, stamp, content, share)
    }
}
