//! Submits the workers' messages to the owners of history rooms, and reads those rooms for the workers.
//!
//! Invariant: every request gets one reply, and holds a share of its link's budget until then.

use std::{sync::Arc, time::Instant};

use mesh::{
    room::RoomKey,
    slot::{self, History, Want},
    wire::message::Frame,
};
use protocol::{
    engine::{Message, frame},
    socketio::Encoded,
};
use serde_json::json;

use crate::{
    shard::{
        gateway::{Gateway, Requester, env::Env, pending::NO_POSITION},
        handler::{Code, Outcome, Refused, Then},
    },
    util::{envelope, log_limit::warn_limited},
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
pub(super) struct Request {
    pub(super) link: Arc<Link>,
    pub(super) id: u32,
    pub(super) _share: Share,
}

/// Whether a message is submitted to its room's owner. If not, its markers deliver it without waiting.
pub(super) fn is_stored(env: &Env, publish: &Publish) -> bool {
    env.locate_socket(&publish.room).is_none() && check(env, publish).is_ok()
}

/// Fails if the cluster cannot store a message.
fn check(env: &Env, publish: &Publish) -> Result<(), Refused> {
    env.context.names.room(&publish.room).map_err(Refused::bad_request)?;
    if publish.broadcast.packet.frames().len() > env.settings.session.max_payload {
        return Err(Refused::new(Code::TooLarge, "a message larger than socketio.max_payload is not stored"));
    }
    Ok(())
}

/// Publishes a message through its room's owner.
pub(super) fn submit(gateway: &mut Gateway, request: Request, publish: &Publish, now: Instant) {
    let (target, requester) = (&publish.broadcast.target, Requester::Program.socket_ref());
    let except = target.except.iter().filter(|name| gateway.env.context.names.room(name).is_ok()).take(EXCEPT_MAX);
    let message = slot::Publish {
        room: RoomKey::new(&target.namespace, &publish.room),
        flags: 0,
        id: publish_id(&request.link.hello().id, publish.number).into(),
        from: Default::default(),
        // Copies, because the stored frame must not keep the link's read buffer alive.
        except: except.map(|name| (&**name).into()).collect(),
        payload: publish.broadcast.packet.frames().clone(),
    };
    let token = match check(&gateway.env, publish) {
        // The room of a socket id has no history. The gateway would deliver the message in addition to its marker.
        _ if gateway.env.locate_socket(&publish.room).is_some() => {
            gateway.pending.insert_ready(&requester, Ok(NO_POSITION))
        }
        Ok(()) => gateway.publish(&requester, message, now),
        Err(why) => gateway.pending.insert_ready(&requester, Err(why)),
    };
    request.reply_to(gateway, token);
}

/// Reads a page of a room's history.
pub(super) fn read(gateway: &mut Gateway, request: Request, namespace: &str, room: &str, range: &Range) {
    let since = range.before.or(range.since).map(|offset| (offset, range.epoch.as_deref().and_then(envelope::lineage)));
    let want = Want::Page {
        limit: range.last.or(range.limit).unwrap_or(PAGE_DEFAULT),
        since,
        reverse: range.before.is_some(),
    };
    let requester = Requester::Program.socket_ref();
    let token = match gateway.env.context.names.room(room) {
        Ok(()) => gateway.reader().history(&requester, &RoomKey::new(namespace, room), want),
        Err(why) => gateway.pending.insert_ready(&requester, Err(Refused::bad_request(why))),
    };
    request.reply_to(gateway, token);
}

impl Request {
    /// Replies when the gateway's request `token` has an outcome.
    fn reply_to(self, gateway: &mut Gateway, token: u64) {
        gateway.pending.set_then(token, Then::Call(Box::new(move |_, outcome| self.reply(outcome))));
    }

    fn reply(self, outcome: Result<Outcome, Refused>) {
        match outcome {
            Ok(Outcome::Published(position)) => {
                let reply = json!({"epoch": envelope::epoch(position.lineage), "offset": position.n});
                self.link.queue(Event::Reply(self.id, &reply));
            }
            Ok(Outcome::History(History { lineage, frames, complete, gap, .. })) => {
                let page = json!({"epoch": envelope::epoch(lineage), "more": !complete, "gap": gap});
                let mut items: Vec<Item> = frames.iter().filter_map(|frame| item(frame)).collect();
                items.sort_unstable_by_key(|item| item.offset);
                self.link.queue(Event::History { request: self.id, page: &page, items: &items });
            }
            Ok(_) => self.link.send_error(self.id, Code::Internal.as_str(), "the reply is of the wrong kind"),
            Err(why) => {
                warn_limited!(reason = %why.message, "refused a worker's request to a history room");
                self.link.send_error(self.id, why.code.as_str(), &why.message);
            }
        }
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
