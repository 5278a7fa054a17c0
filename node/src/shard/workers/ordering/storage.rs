//! A worker's requests to store a message in a history room or to read that room, and the replies to them.
//!
//! Invariant: every request gets one reply, and holds a share of its link's budget until then.

use std::sync::Arc;

use bytestring::ByteString;
use mesh::{
    room::RoomKey,
    slot::{self, History, Position, Want},
    wire::message::Frame,
};
use protocol::{
    engine::{Message, frame},
    socketio::Encoded,
};
use serde_json::{Value, json};

use crate::{
    formats::envelope,
    logging::log_limit::warn_limited,
    policy::{
        refusal::{Code, Refused},
        value_log,
    },
    shard::{audience::Audience, env::Env, room::overlap},
    worker::{
        batch::Share,
        command::{Publish, Range},
        event::{Event, Item},
        link::Link,
        publish_id, retained,
        room_types::Part,
        rooms,
    },
};

/// The most exceptions that a stored frame carries by name. It has room for five digests of further ones, and for tags.
const NAMED_MAX: usize = 245;
const EXCEPT_MAX: usize = 5 * Audience::ROOMS_MAX;
/// The size of a page whose request states none.
const PAGE_DEFAULT: u32 = 100;

/// A worker's request that awaits its reply.
pub(crate) struct Request {
    pub(crate) link: Arc<Link>,
    pub(crate) id: u32,
    pub(crate) _share: Share,
}

/// The hidden room in which the event in `frames` is stored as its room's latest event of that name. `None` if the name
/// is not in `replay.retain`, or the room retains no events.
pub(crate) fn value_log_of(env: &Env, room: impl FnOnce() -> RoomKey, frames: &[u8]) -> Option<RoomKey> {
    let config = &env.settings.config.replay;
    let (name, room) = (&config.retain[retained::index_of(config, frames)?], room());
    env.settings.policy.has_values(room.room()).then(|| value_log::of(&room, name))
}

/// The room under which a worker's publish is stored: a hidden room for a retained event, or else the publish's own.
pub(crate) fn stored_in(env: &Env, publish: &Publish) -> RoomKey {
    value_log_of(env, || publish.room_key(), publish.broadcast.packet.frames()).unwrap_or_else(|| publish.room_key())
}

/// Whether a message is submitted to its room's owner. If not, its markers deliver it without waiting.
pub(super) fn is_stored(env: &Env, publish: &Publish) -> bool {
    value_log_of(env, || publish.room_key(), publish.broadcast.packet.frames()).is_none()
        && !is_only_delivered(env, publish)
        && check(env, publish).is_ok()
}

/// The room of a socket id has no history: the gateway would deliver the message in addition to its marker. A replay
/// cannot apply an excepted room, which the joiner may enter later.
fn is_only_delivered(env: &Env, publish: &Publish) -> bool {
    let is_socket = |name: &ByteString| env.context.locate_socket(name).is_some();
    is_socket(&publish.room) || (publish.is_for_replay && !publish.broadcast.target.except.iter().all(is_socket))
}

/// Fails if the cluster cannot store a message.
fn check(env: &Env, publish: &Publish) -> Result<(), Refused> {
    let target = &publish.broadcast.target;
    target.rooms.iter().try_for_each(|room| env.context.names.room(room)).map_err(Refused::bad_request)?;
    if target.except.len() > EXCEPT_MAX {
        return Err(Refused::bad_request(format!("a message that excepts more than {EXCEPT_MAX} rooms is not stored")));
    }
    if publish.broadcast.packet.frames().len() > env.settings.session.max_payload {
        return Err(Refused::new(Code::TooLarge, "a message larger than socketio.max_payload is not stored"));
    }
    Ok(())
}

/// The message to publish through its room's owner, or `None` if there is nothing to store.
pub(crate) fn message(env: &Env, link: &Link, publish: &Publish) -> Result<Option<slot::Publish>, Refused> {
    if is_only_delivered(env, publish) {
        return Ok(None);
    }
    check(env, publish)?;
    let target = &publish.broadcast.target;
    let is_meant =
        |name: &&ByteString| !target.types.has_ids(Part::Except) || env.context.locate_socket(name).is_some();
    // Copies, because the stored frame must not keep the link's read buffer alive.
    let names = target.except.iter().filter(is_meant).map(|name| ByteString::from(&*rooms::escape(name)));
    let (mut except, mut packed): (Vec<_>, Vec<_>) = names.partition(|name| env.context.names.room(name).is_ok());
    packed.extend(except.drain(except.len().min(NAMED_MAX)..));
    except.extend(packed.chunks(Audience::ROOMS_MAX).map(overlap::digest));
    let foreign = target.types.of(Part::Rooms, &target.rooms).find_map(|(name, kind)| Some(kind?.foreign_mark(name)));
    except.splice(..0, foreign.map(ByteString::from));
    Ok(Some(slot::Publish {
        room: RoomKey::new(&target.namespace, &publish.room),
        flags: 0,
        id: publish_id(&link.hello().id, publish.number).into(),
        from: Default::default(),
        except,
        payload: publish.broadcast.packet.frames().clone(),
    }))
}

/// The room and the page of its history to read.
pub(crate) fn page(env: &Env, namespace: &str, room: &str, range: &Range) -> Result<(RoomKey, Want), Refused> {
    env.context.names.room(room).map_err(Refused::bad_request)?;
    let since = range.before.or(range.since).map(|offset| (offset, range.epoch.as_deref().and_then(envelope::lineage)));
    let want = Want::Page {
        limit: range.last.or(range.limit).unwrap_or(PAGE_DEFAULT),
        since,
        reverse: range.before.is_some(),
    };
    Ok((RoomKey::new(namespace, room), want))
}

/// Whether retention may have dropped messages before those of a read that has reached the room's oldest one.
pub(crate) fn may_have_dropped(history: &History) -> bool {
    history.complete && history.frames.iter().map(|frame| frame.prev).min().unwrap_or(history.head) > 0
}

/// Adds the key `trimmed` to a reply, if it is true.
pub(crate) fn with_trimmed(mut reply: Value, is_trimmed: bool) -> Value {
    if is_trimmed {
        reply["trimmed"] = Value::Bool(true);
    }
    reply
}

impl Request {
    /// Replies with the position of a stored message.
    pub(crate) fn reply_position(self, position: Position) {
        let reply = json!({"epoch": envelope::epoch(position.lineage), "offset": position.n});
        self.link.queue(Event::Reply(self.id, &reply));
    }

    /// Replies with a page of history.
    pub(crate) fn reply_page(self, history: &History, want: Want) {
        let History { lineage, frames, complete, gap, .. } = history;
        let page = json!({"epoch": envelope::epoch(*lineage), "more": !complete, "gap": gap});
        let mut items: Vec<Item> = frames.iter().filter_map(|frame| item(frame)).collect();
        let is_short = matches!(want, Want::Page { limit, since: None, .. } if items.len() < limit as usize);
        let page = with_trimmed(page, is_short && may_have_dropped(history));
        items.sort_unstable_by_key(|item| item.offset);
        self.link.queue(Event::History { request: self.id, page: &page, items: &items });
    }

    pub(crate) fn refuse(self, why: &Refused) {
        warn_limited!(reason = %why.message, "refused a worker's request to a history room");
        self.link.send_error(self.id, why.code.as_str(), &why.message);
    }

    /// Reports an outcome that does not match the request, which is a bug.
    pub(crate) fn fail(self) {
        self.link.send_error(self.id, Code::Internal.as_str(), "the reply is of the wrong kind");
    }
}

fn item(stored: &Frame) -> Option<Item> {
    let mut messages = frame::messages(&stored.payload).map_while(Result::ok);
    let head = messages.next()?;
    let attachments =
        messages.filter_map(|message| if let Message::Binary(data) = message { Some(data) } else { None });
    Some(Item {
        offset: stored.n,
        time_ms: stored.time_ms,
        packet: Encoded { head, attachments: attachments.collect() },
    })
}
