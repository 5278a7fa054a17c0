//! Stores the values of `replay.retain`, and removes those that a newer event has outdated without being stored.
//!
//! Invariant: once an event has been delivered, its log gets that event or a removal. If both writes fail, the node
//! stops sending all earlier values of that name.

use std::time::Instant;

use mesh::{
    room::RoomKey,
    slot::{History, Position, Publish},
    wire::message::Refusal,
};

use super::{
    host::Host,
    ordering::{
        storage::Request,
        value_writes::{Attempt, ValueRequest},
    },
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::DropReason,
    policy::value_log,
    runtime::{clock, pressure::Level},
    worker::values::{self, Stamp, Write, seen::Standing},
};

/// Adds a write. The request gets its reply when that or a later write to the log has an outcome.
pub(crate) fn push(gateway: &mut impl Host, mut write: Write, mut request: Option<Request>, now: Instant) {
    if !write.is_removal() && gateway.env().context.pressure.level() >= Level::Publishes {
        write.make_removal();
        note_refused(gateway, Refusal::BUSY);
        request.take().into_iter().for_each(|request| request.refuse(&Refusal::BUSY.into()));
    }
    let log = write.log().clone();
    let key = gateway.workers_mut().value_writes.push(write, request);
    send(gateway, &log, key, now);
}

/// Writes the idempotency key of a replaced write, and then the log's next write if that is due.
fn send(gateway: &mut impl Host, log: &RoomKey, key: Option<Publish>, now: Instant) {
    if let Some(message) = key {
        gateway.write_value(ValueRequest::Key(log.clone()), message, now);
    }
    if let Some(message) = gateway.workers_mut().value_writes.start(log, now) {
        gateway.write_value(ValueRequest::Write(log.clone()), message, now);
    }
}

/// Handles the reply to a `ValueRequest::Write`.
pub(crate) fn complete(gateway: &mut impl Host, log: &RoomKey, result: Result<Position, Refusal>, now: Instant) {
    let Attempt { requests, is_given_up, key } = gateway.workers_mut().value_writes.complete(log, result.is_ok(), now);
    match result {
        Ok(position) => requests.into_iter().for_each(|request| request.reply_position(position)),
        Err(why) => {
            note_refused(gateway, why);
            requests.into_iter().for_each(|request| request.refuse(&why.into()));
        }
    }
    if let Some((name, _)) = value_log::parse(log.room()).filter(|_| is_given_up) {
        gateway.env().context.workers.retained_names().end_values(name, clock::wall_ms());
    }
    send(gateway, log, key, now);
}

pub(super) fn handle_tick(gateway: &mut impl Host, now: Instant) {
    for message in gateway.workers_mut().value_writes.start_due(now) {
        gateway.write_value(ValueRequest::Write(message.room.clone()), message, now);
    }
}

/// Reads a log whose last event may never be stored.
pub(super) fn check(gateway: &mut impl Host, log: RoomKey) {
    gateway.read_value(ValueRequest::Check(log));
}

/// Removes the value that a check has found, if that is outdated. The missing event still wins if it arrives later.
pub(crate) fn complete_check(gateway: &mut impl Host, log: &RoomKey, history: &History, now: Instant) {
    let shared = gateway.env().context.workers.values();
    let standing = shared.seen().compare(log, &history.frames, shared.now_us());
    let value = values::newest(&history.frames).filter(|frame| !values::is_removal(frame));
    let (Standing::Behind(last), Some(value)) = (standing, value) else { return shared.seen().note_checked(log) };
    let stamp = Stamp { time_us: Stamp::of(value).time_us.saturating_add(1), ..last };
    // The check is repeated until it finds the removal.
    if let Some(write) = shared.try_write(log.clone(), stamp, None) {
        push(gateway, write, None, now);
    }
}

fn note_refused(gateway: &mut impl Host, why: Refusal) {
    gateway.tally().dropped.push(DropReason::Store);
    warn_limited!(?why, "a retained event was delivered but not stored");
}
