//! Sends a socket that joins a room the room's latest event of each name in `replay.retain`.
//!
//! Such an event is delivered like any broadcast, and a copy is stored in a hidden room for its room and name. When a
//! new member's handlers have finished, the shard reads those hidden rooms without subscribing to them.
//!
//! Invariants:
//! - No other event or operation waits for a retained event to be read or stored.
//! - A stored event is sent only if no event of its name is known to be in transit to this shard or to the store.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use mesh::{room::RoomKey, slot::History, wire::message::Frame};

use crate::{
    logging::log_limit::warn_limited,
    metrics::{Label as _, ReplayResult},
    policy::value_log,
    runtime::clock,
    shard::{
        socket_ref::SocketRef,
        workers::{
            delivery::{Message, selection::audience},
            host::Host,
            ordering::{
                join_waits::values::{Delivery, Found, Read, Value, ValueRead},
                value_writes::ValueRequest,
            },
        },
    },
    worker::{
        command::Broadcast,
        retained,
        values::{self, Stamp, seen::Freshness},
    },
};

/// If this node has received a retained event but a read finds nothing stored, the write may still be in transit, so
/// the read is retried. This long after the event's arrival, the retries stop and the event counts as deleted.
const FIRST_WRITE_MAX: Duration = Duration::from_secs(10);

/// Records that a new member awaits the room's retained events. Call this after a join for which the socket's
/// worker has sent `AWAIT_REPLAY` or `AWAIT_REPLAY_SINCE`.
pub(crate) fn note_join(gateway: &mut impl Host, room: &RoomKey, socket: &SocketRef) {
    let settings = &gateway.env().settings;
    let names = settings.config.replay.retain.len();
    if settings.policy.has_values(room.room()) && !gateway.workers_mut().waits.await_values(room, socket.key, names) {
        count(gateway, ReplayResult::Overflow);
    }
}

pub(crate) fn note_leave(gateway: &mut impl Host, room: &RoomKey, socket: &SocketRef) {
    if gateway.workers_mut().waits.end_values(room, socket.key) {
        count(gateway, ReplayResult::Left);
    }
}

/// Records a live broadcast whose name is in `replay.retain`, so that new members are not sent an older stored event
/// after it. Call this before delivering the broadcast.
pub(crate) fn note_broadcast(gateway: &mut impl Host, Broadcast { target, packet, .. }: &Broadcast, now: Instant) {
    if gateway.workers().waits.has_values()
        && let Some(name) = retained::index_of(&gateway.env().settings.config.replay, packet.frames())
    {
        let (excluded, time_us) =
            (gateway.selector().excluded(target), gateway.env().context.workers.values().now_us());
        for room in audience(target) {
            let event = Value::new(name, time_us, packet.frames().clone(), Vec::new());
            gateway.workers_mut().waits.note_live(&room, event, |key| excluded.contains(key), now);
        }
    }
}

/// Sends the retained events that have been read, counts the joins that have stopped waiting for theirs, and starts the
/// reads for new members whose handlers have finished.
pub(crate) fn handle_tick(gateway: &mut impl Host, now: Instant) {
    let (deliveries, results) = gateway.workers_mut().waits.take_values(now);
    deliveries.iter().for_each(|delivery| send(gateway, delivery));
    results.into_iter().for_each(|result| count(gateway, result));
    read_due(gateway, now);
}

/// Sends a connection its retained events, each only once even if several rooms have it. An event that the socket
/// already has is repeated only after an older one of the same name, so that the client ends up with the newest.
fn send(gateway: &mut impl Host, delivery: &Delivery) {
    // For each socket and name: the time of the last event, and whether this call has sent any.
    let mut last = BTreeMap::new();
    for (socket, room, Found { value, is_sent, .. }) in delivery {
        let members = gateway.members();
        if !members.is_in(socket, room.room()) || members.is_excluded(socket, &value.except) {
            continue;
        }
        let (time_us, has_sent) = last.entry((&socket.socket, value.name)).or_insert((None, false));
        if time_us.replace(value.time_us) != Some(value.time_us) && (*has_sent || !is_sent) {
            *has_sent = true;
            gateway.delivery().multicast(std::iter::once(socket.key), &socket.namespace, Message::of(&value.payload));
        }
    }
}

fn read_due(gateway: &mut impl Host, now: Instant) {
    let workers = gateway.workers_mut();
    // Skip a room while this shard's subscription to it is incomplete. A new member then still lacks live events, which
    // may be older than the retained one.
    for (room, names) in workers.waits.begin_rounds(|room| workers.newcomers.of(room).is_none(), now) {
        let retained = gateway.env().settings.config.replay.retain.iter().enumerate();
        let lacked = retained.filter(|(name, _)| names & 1 << name != 0);
        let reads =
            lacked.map(|(name, event)| ValueRead { room: room.clone(), name, log: value_log::of(&room, event) });
        Vec::from_iter(reads).into_iter().for_each(|read| gateway.read_value(ValueRequest::Read(read)));
    }
}

/// Handles the reply to a read of a retained event for new members. `history` is `None` if the read has failed.
pub(crate) fn complete(gateway: &mut impl Host, read: &ValueRead, history: Option<&History>, now: Instant) {
    let result = history.map_or(Read::Again, |history| examine(gateway, read, &history.frames));
    gateway.workers_mut().waits.complete_read(&read.room, read.name, result, now);
}

fn examine(gateway: &impl Host, read: &ValueRead, frames: &[Arc<Frame>]) -> Read {
    let (config, workers) = (&gateway.env().settings.config.replay, &gateway.env().context.workers);
    let floor = workers.retained_names().floor(&config.retain[read.name]);
    let is_valid = |frame: &&Arc<Frame>| {
        let age = Duration::from_millis(clock::wall_ms().saturating_sub(frame.time_ms));
        !values::is_removal(frame)
            && age <= config.ttl
            && floor.is_some_and(|floor| floor <= frame.time_ms)
            && !workers.retained_names().outdated().covers(&read.log, Stamp::of(frame).time_us)
    };
    let now_us = workers.values().now_us();
    let freshness = workers.values().seen().compare(&read.log, frames, now_us);
    match (values::newest(frames).filter(is_valid), freshness) {
        (None, Freshness::Behind(last)) if now_us < last.time_us + clock::micros(FIRST_WRITE_MAX) => Read::Again,
        (None, _) => Read::Final(None),
        (Some(value), Freshness::Current) if !gateway.workers().order.sequencer().is_undelivered(value) => {
            let time_us = Stamp::of(value).time_us;
            Read::Final(Some(Value::new(read.name, time_us, value.payload.clone(), value.except.clone())))
        }
        (Some(_), _) => Read::Again,
    }
}

fn count(gateway: &impl Host, result: ReplayResult) {
    gateway.env().context.metrics.worker_values.of(result).inc();
    if !matches!(result, ReplayResult::Sent | ReplayResult::Left) {
        warn_limited!(reason = result.as_str(), "a socket has joined a room without its retained events");
    }
}
