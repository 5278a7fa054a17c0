//! A worker's requests to store a message in a history room or to read that room, and the replies to them.
//!
//! Invariant: every request gets one reply, and holds a share of its link's budget until then.

use std::sync::Arc;

use mesh::{
    room::RoomKey,
    slot::{self, History, Position, Want},
    wire::message::Frame,
};
use protocol::{
    engine::{Message, frame},
    socketio::Encoded,
};
use serde_json::json;

use crate::{
    formats::envelope,
    logging::log_limit::warn_limited,
    policy::refusal::{Code, Refused},
    shard::env::Env,
    worker::{
        batch::Share,
        command::{Publish, Range},
        event::{Event, Item},
        link::Link,
        publish_id,
    },
};

/// The most exceptions that a stored frame can carry.
const EXCEPT_MAX: usize = 250;
/// The size of a page whose request states none.
const PAGE_DEFAULT: u32 = 100;

/// A worker's request that awaits its reply.
pub(crate) struct Request {
    pub(super) link: Arc<Link>,
    pub(super) id: u32,
    pub(super) _share: Share,
}

/// Whether a message is submitted to its room's owner. If not, its markers deliver it without waiting.
pub(super) fn is_stored(env: &Env, publish: &Publish) -> bool {
    env.context.locate_socket(&publish.room).is_none() && check(env, publish).is_ok()
}

/// Fails if the cluster cannot store a message.
fn check(env: &Env, publish: &Publish) -> Result<(), Refused> {
    env.context.names.room(&publish.room).map_err(Refused::bad_request)?;
    if publish.broadcast.packet.frames().len() > env.settings.session.max_payload {
        return Err(Refused::new(Code::TooLarge, "a message larger than socketio.max_payload is not stored"));
    }
    Ok(())
}

/// The message to publish through its room's owner, or `None` if there is nothing to store.
pub(super) fn message(env: &Env, link: &Link, publish: &Publish) -> Result<Option<slot::Publish>, Refused> {
    // The room of a socket id has no history. The gateway would deliver the message in addition to its marker.
    if env.context.locate_socket(&publish.room).is_some() {
        return Ok(None);
    }
    check(env, publish)?;
    let target = &publish.broadcast.target;
    let except = target.except.iter().filter(|name| env.context.names.room(name).is_ok()).take(EXCEPT_MAX);
    Ok(Some(slot::Publish {
        room: RoomKey::new(&target.namespace, &publish.room),
        flags: 0,
        id: publish_id(&link.hello().id, publish.number).into(),
        from: Default::default(),
        // Copies, because the stored frame must not keep the link's read buffer alive.
        except: except.map(|name| (&**name).into()).collect(),
        payload: publish.broadcast.packet.frames().clone(),
    }))
}

/// The room and the page of its history to read.
pub(super) fn page(env: &Env, namespace: &str, room: &str, range: &Range) -> Result<(RoomKey, Want), Refused> {
    env.context.names.room(room).map_err(Refused::bad_request)?;
    let since = range.before.or(range.since).map(|offset| (offset, range.epoch.as_deref().and_then(envelope::lineage)));
    let want = Want::Page {
        limit: range.last.or(range.limit).unwrap_or(PAGE_DEFAULT),
        since,
        reverse: range.before.is_some(),
    };
    Ok((RoomKey::new(namespace, room), want))
}

impl Request {
    /// Replies with the position of a stored message.
    pub(crate) fn reply_position(self, position: Position) {
        let reply = json!({"epoch": envelope::epoch(position.lineage), "offset": position.n});
        self.link.queue(Event::Reply(self.id, &reply));
    }

    /// Replies with a page of history.
    pub(crate) fn reply_page(self, History { lineage, frames, complete, gap, .. }: History) {
        let page = json!({"epoch": envelope::epoch(lineage), "more": !complete, "gap": gap});
        let mut items: Vec<Item> = frames.iter().filter_map(|frame| item(frame)).collect();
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
