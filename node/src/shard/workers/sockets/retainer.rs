//! Sends a new member the values of `replay.retain`: the newest event of each name in its room.
//!
//! A retained event is delivered like any broadcast, and a copy is stored in the log of its name and room. When the
//! handlers of a new member have finished, the shard reads those logs, without a subscription.
//!
//! Invariants:
//! - No event or operation waits for a value, or for its copy to be stored.
//! - A value is sent only if no event of its name is known to be on its way to this shard or to the log.

use std::{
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
            ordering::join_waits::values::{Delivery, Read, ValueRead},
        },
    },
    worker::{command::Broadcast, retained},
};

/// Must follow a join that its worker has announced.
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

/// Must precede the delivery of a worker's broadcast.
pub(crate) fn note_broadcast(gateway: &mut impl Host, Broadcast { target, packet, .. }: &Broadcast) {
    if gateway.workers().waits.has_values()
        && let Some(name) = retained::index_of(&gateway.env().settings.config.replay, packet.frames())
    {
        let excluded = gateway.selector().excluded(target);
        for room in audience(target) {
            gateway.workers_mut().waits.note_live(&room, name, |key| excluded.contains(key));
        }
    }
}

/// Ends the waits that need nothing more or have timed out, and reads the values of those that are due.
pub(crate) fn handle_tick(gateway: &mut impl Host, now: Instant) {
    for result in gateway.workers_mut().waits.take_ended_values(now) {
        count(gateway, result);
    }
    read_due(gateway, now);
}

fn read_due(gateway: &mut impl Host, now: Instant) {
    let workers = gateway.workers_mut();
    // A newcomer has yet to receive some events since its join, which may be older than the value.
    for (room, names) in workers.waits.begin_rounds(|room| workers.newcomers.of(room).is_none(), now) {
        let retained = gateway.env().settings.config.replay.retain.iter().enumerate();
        let lacked = retained.filter(|(name, _)| names & 1 << name != 0);
        let reads =
            lacked.map(|(name, event)| ValueRead { room: room.clone(), name, log: value_log::of(&room, event) });
        Vec::from_iter(reads).into_iter().for_each(|read| gateway.read_value(read));
    }
}

/// Handles the reply to `Host::read_value`, which is `None` if the read has failed.
pub(crate) fn complete(gateway: &mut impl Host, read: &ValueRead, history: Option<&History>, now: Instant) {
    let result = history.map_or(Read::Again, |history| examine(gateway, read, &history.frames, now));
    for Delivery { socket, values, is_last } in
        gateway.workers_mut().waits.complete_read(&read.room, read.name, result, now)
    {
        let is_member = gateway.members().is_in(&socket, read.room.room());
        for value in values.iter().filter(|_| is_member) {
            if !gateway.members().is_excluded(&socket, &value.except) {
                gateway.delivery().multicast(
                    std::iter::once(socket.key),
                    &socket.namespace,
                    Message::of(&value.payload),
                );
            }
        }
        if is_last {
            count(gateway, if is_member { ReplayResult::Sent } else { ReplayResult::Left });
        }
    }
}

fn examine(gateway: &mut impl Host, read: &ValueRead, frames: &[Arc<Frame>], now: Instant) -> Read {
    if gateway.workers_mut().order.sequencer_mut().is_outdated(&read.log, frames, now) {
        return Read::Again;
    }
    let (config, context) = (&gateway.env().settings.config.replay, &gateway.env().context);
    let floor = context.workers.retained_names().floor(&config.retain[read.name]);
    let is_current = |frame: &&Arc<Frame>| {
        let age = Duration::from_millis(clock::wall_ms().saturating_sub(frame.time_ms));
        !frame.is_removed() && age <= config.ttl && floor.is_some_and(|floor| floor <= frame.time_ms)
    };
    Read::Final(frames.last().filter(is_current).cloned())
}

fn count(gateway: &impl Host, result: ReplayResult) {
    gateway.env().context.metrics.worker_values.of(result).inc();
    if !matches!(result, ReplayResult::Sent | ReplayResult::Left) {
        warn_limited!(reason = result.as_str(), "a socket has joined a room without its retained events");
    }
}
