//! Sends what clients publish to Redis, in the Redis adapter's format and on the plain JSON channels.
//!
//! Invariants:
//! - A shard passes on only messages that a room has accepted, and none that came from Redis.
//! - A message with an id is sent once, even if it is retried through other nodes. Redis records the id atomically with
//!   the publish.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::socketio::Broadcast;

use super::{Bridge, plain};
use crate::{
    metrics::BridgeDrop,
    shard::export::{Outbound, queue_bytes_max},
    util::{envelope, log_limit::warn_limited, mailbox},
};

/// A Lua script that publishes a message only once per id. `KEYS[1]` records the id for `ARGV[1]` milliseconds, and the
/// other arguments are pairs of channel and message. If the key cannot be stored, as at `maxmemory`, the script
/// publishes anyway and returns the reason as text.
const PUBLISH_ONCE_SCRIPT: &[u8] = b"local new = redis.pcall('SET',KEYS[1],'','NX','PX',ARGV[1]) \
if not new then return 0 end \
if new.err and string.find(new.err,'READONLY') then return new end \
for i=2,#ARGV,2 do redis.call('PUBLISH',ARGV[i],ARGV[i+1]) end return new.err or 0";
/// How long Redis remembers a message id, in milliseconds. It equals the deduplication window of rooms.
const ID_WINDOW: &[u8] = b"120000";

/// Moves the shards' outgoing messages to the outbox. Never returns.
pub(super) async fn collect(bridge: &Bridge, outward: Option<mailbox::Receiver<Outbound>>) {
    let Some(mut outward) = outward else { return std::future::pending().await };
    loop {
        for message in outward.recv().await {
            enqueue(bridge, &message);
        }
    }
}

fn enqueue(bridge: &Bridge, message: &Outbound) {
    let namespace = message.room.namespace();
    if !bridge.has(namespace) {
        return;
    }
    let Some(args) = envelope::open(&message.payload, namespace) else { return };
    let room = Some(message.room.room()).filter(|room| !room.is_empty());
    let is_merged = !message.all_rooms.is_empty();
    let broadcast = Broadcast {
        uid: bridge.uid.as_str().into(),
        nsp: namespace.into(),
        args,
        rooms: if is_merged { message.all_rooms.clone() } else { room.into_iter().map(ByteString::from).collect() },
        except: message.except.clone(),
        volatile: message.volatile && room.is_some(),
    };
    let adapter_message = (bridge.channels.broadcast(namespace, room.filter(|_| !is_merged)), broadcast.encode());
    let channels = bridge.settings().channels.iter().filter(|channel| channel.namespace == namespace);
    let plain = channels.flat_map(|channel| {
        let per_room = broadcast.rooms.iter().filter_map(|room| {
            let (uid, args) = (broadcast.uid.clone(), broadcast.args.clone());
            plain::write(&Broadcast { uid, args, rooms: vec![room.clone()], ..Broadcast::default() })
        });
        per_room.map(|body| (channel.name.clone(), Bytes::from(body)))
    });
    let limit = queue_bytes_max(bridge.context.settings().session.max_payload);
    let all: Vec<(String, Bytes)> = std::iter::once(adapter_message).chain(plain).collect();
    let mut outbox = bridge.outbox.borrow_mut();
    let dropped = if message.id.is_empty() {
        all.iter().map(|(channel, body)| outbox.push(&[b"PUBLISH", channel.as_bytes(), body], limit)).sum()
    } else {
        let key = bridge.channels.id(namespace, message.room.room(), &message.id);
        let mut command: Vec<&[u8]> = vec![b"EVAL", PUBLISH_ONCE_SCRIPT, b"1", key.as_bytes(), ID_WINDOW];
        command.extend(all.iter().flat_map(|(channel, body)| [channel.as_bytes(), body]));
        outbox.push(&command, limit)
    };
    drop(outbox);
    if dropped > 0 {
        warn_limited!(
            messages = dropped,
            limit,
            "the queue for bridge.redis.url is full; dropping its oldest messages"
        );
    }
    bridge.count_dropped(BridgeDrop::Queue, dropped);
    bridge.filled.notify_one();
}
