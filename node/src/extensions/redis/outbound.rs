//! Sends what clients and workers publish to Redis, in the formats of the Redis adapter, of python-socketio and of the
//! plain JSON channels.
//!
//! Invariants:
//! - A shard passes on only messages that a room has accepted, and none that came from Redis.
//! - A message with an id is sent once, even if it is retried through other nodes. Redis records the id atomically with
//!   the publish.

use bytes::Bytes;
use bytestring::ByteString;
use protocol::socketio::{Broadcast, Question};

use super::{Bridge, plain, python, requests};
use crate::{
    formats::envelope,
    logging::log_limit::warn_limited,
    metrics::BridgeDrop,
    runtime::mailbox,
    shard::export::{Effect, Export, Operation, Outbound, queue_bytes_max},
    worker::command::Target,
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

/// A channel, and a message for it.
type Publication = (String, Bytes);

/// Moves the outgoing messages and operations to the outbox. Never returns.
pub(super) async fn collect(bridge: &Bridge, outward: Option<mailbox::Receiver<Export>>) {
    let Some(mut outward) = outward else { return std::future::pending().await };
    loop {
        for export in outward.recv().await {
            match export {
                Export::Message(message) if bridge.has(message.room.namespace()) => {
                    let all = of_message(bridge, &message);
                    enqueue(bridge, [message.room.namespace(), message.room.room(), &message.id], all);
                }
                Export::Operation(operation) if bridge.has(&operation.target.namespace) => {
                    let Operation { id, target, .. } = &operation;
                    let room = target.rooms.first().map_or("", |room| room);
                    enqueue(bridge, [&target.namespace, room, id], of_operation(bridge, &operation));
                }
                Export::Message(_) | Export::Operation(_) => {}
            }
        }
    }
}

fn of_message(bridge: &Bridge, message: &Outbound) -> Option<Vec<Publication>> {
    let namespace = message.room.namespace();
    let room = Some(message.room.room()).filter(|room| !room.is_empty());
    let is_merged = !message.all_rooms.is_empty();
    let broadcast = Broadcast {
        uid: bridge.uid.as_str().into(),
        nsp: namespace.into(),
        args: envelope::open(&message.payload, namespace)?,
        rooms: if is_merged { message.all_rooms.clone() } else { room.into_iter().map(ByteString::from).collect() },
        except: message.except.clone(),
        volatile: message.volatile && room.is_some(),
    };
    Some(of_broadcast(bridge, &broadcast))
}

fn of_operation(bridge: &Bridge, Operation { id, target, effect }: &Operation) -> Option<Vec<Publication>> {
    let broadcast = |payload, volatile| {
        let Target { namespace: nsp, rooms, except, .. } = target.clone();
        let args = envelope::open(payload, &nsp)?;
        Some(Broadcast { uid: bridge.uid.as_str().into(), nsp, args, rooms, except, volatile })
    };
    let (mut all, request) = match effect {
        Effect::Event { payload, volatile } => return Some(of_broadcast(bridge, &broadcast(payload, *volatile)?)),
        Effect::EventWithAck { payload, timeout } => {
            let timeout_ms = u64::try_from(timeout.as_millis()).ok()?;
            let request = Question { id: id.as_str().into(), timeout_ms, broadcast: broadcast(payload, false)? };
            (for_python(bridge, || python::write_emit(&request.broadcast, true)), request.encode())
        }
        Effect::Bulk(action) => (
            for_python(bridge, || python::write_command(&bridge.uid, target, action)),
            requests::write_command(&bridge.uid, target, action).into(),
        ),
        Effect::ServerEvent(arguments) => (Vec::new(), requests::write_server_event(&bridge.uid, arguments)?.into()),
    };
    all.insert(0, (bridge.channels.request(&target.namespace), request));
    Some(all)
}

fn of_broadcast(bridge: &Bridge, broadcast: &Broadcast) -> Vec<Publication> {
    let room = if let [room] = &broadcast.rooms[..] { Some(&**room) } else { None };
    let body = if bridge.has_workers() { broadcast.encode_with_numeric_rooms() } else { broadcast.encode() };
    let channels = bridge.redis.channels.iter().filter(|channel| *channel.namespace == *broadcast.nsp);
    let plain = channels.flat_map(|channel| {
        let per_room = broadcast.rooms.iter().filter_map(|room| {
            let (uid, args) = (broadcast.uid.clone(), broadcast.args.clone());
            plain::write(&Broadcast { uid, args, rooms: vec![room.clone()], ..Broadcast::default() })
        });
        per_room.map(|body| (channel.name.clone(), Bytes::from(body)))
    });
    let python = for_python(bridge, || python::write_emit(broadcast, false));
    std::iter::once((bridge.channels.broadcast(&broadcast.nsp, room), body)).chain(plain).chain(python).collect()
}

fn for_python(bridge: &Bridge, write: impl Fn() -> Option<Bytes>) -> Vec<Publication> {
    bridge.python_servers.borrow().iter().filter_map(|channel| Some((channel.clone(), write()?))).collect()
}

/// Queues all forms of one message. `None` stands for a message that could not be converted.
fn enqueue(bridge: &Bridge, [namespace, room, id]: [&str; 3], all: Option<Vec<Publication>>) {
    let Some(all) = all else {
        warn_limited!("dropping a message for Redis that is not a valid event");
        return bridge.count_dropped(BridgeDrop::Malformed, 1);
    };
    let limit = queue_bytes_max(bridge.context.settings().session.max_payload);
    let mut outbox = bridge.outbox.borrow_mut();
    let dropped = if id.is_empty() {
        all.iter().map(|(channel, body)| outbox.push(&[b"PUBLISH", channel.as_bytes(), body], limit)).sum()
    } else {
        let key = bridge.channels.id(namespace, room, id);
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
