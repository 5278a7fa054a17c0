//! Stores the retained events of `replay.retain`, and deletes a stored one if a newer event could not be stored.
//!
//! Invariant: once an event has been delivered, it is either stored or the earlier event of its room and name is
//! deleted. If the store takes neither write, that earlier event is marked as outdated on all nodes.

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
        value_writes::{Attempt, Outcome, ValueRequest},
    },
};
use crate::{
    logging::log_limit::warn_limited,
    metrics::DropReason,
    runtime::pressure::Level,
    worker::values::{self, PENDING_BYTES, Stamp, Write, seen::Freshness},
};

/// Queues a write of a retained event. `request` gets its reply when this write, or a newer one that replaces it, has
/// an outcome. At the highest level of memory pressure, the request is refused and the stored event is deleted instead.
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

/// Starts the next queued write of a retained event to the hidden room `log`, if it is ready. `key` is published first:
/// it is a message that stores only the idempotency key of a superseded write.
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
    let outcome = match result {
        Ok(_) => Outcome::Stored,
        // The writes that wait for a failed store must not use up the budget, because the links would then wait too.
        Err(Refusal::StorageFull) => Outcome::StoreFailed {
            may_wait: gateway.env().context.workers.values().pending_bytes() < PENDING_BYTES / 4,
        },
        Err(_) => Outcome::Refused,
    };
    let Attempt { requests, outdated_before_us, key } = gateway.workers_mut().value_writes.complete(log, outcome, now);
    match result {
        Ok(position) => requests.into_iter().for_each(|request| request.reply_position(position)),
        Err(why) => {
            note_refused(gateway, why);
            requests.into_iter().for_each(|request| request.refuse(&why.into()));
        }
    }
    if let Some(time_us) = outdated_before_us {
        gateway.env().context.workers.retained_names().outdated().end(log, time_us);
    }
    send(gateway, log, key, now);
}

pub(super) fn handle_tick(gateway: &mut impl Host, now: Instant) {
    for message in gateway.workers_mut().value_writes.start_due(now) {
        gateway.write_value(ValueRequest::Write(message.room.clone()), message, now);
    }
}

/// Reads the hidden room `log`, to check whether the last retained event that this node has received for it was stored.
pub(super) fn check(gateway: &mut impl Host, log: RoomKey) {
    gateway.read_value(ValueRequest::Check(log));
}

/// Handles the reply to `check`: deletes the stored retained event if this node has received a newer one. The newer
/// event still wins if its write arrives later.
pub(crate) fn complete_check(gateway: &mut impl Host, log: &RoomKey, history: &History, now: Instant) {
    let shared = gateway.env().context.workers.values();
    let freshness = shared.seen().compare(log, &history.frames, shared.now_us());
    let value = values::newest(&history.frames).filter(|frame| !values::is_removal(frame));
    let (Freshness::Behind(last), Some(value)) = (freshness, value) else { return shared.seen().note_checked(log) };
    let stamp = Stamp { time_us: Stamp::of(value).time_us.saturating_add(1), ..last };
    // If the deletion cannot be queued now, the next periodic check of this event tries again.
    if let Some(write) = shared.try_write(log.clone(), stamp, None) {
        push(gateway, write, None, now);
    }
}

fn note_refused(gateway: &mut impl Host, why: Refusal) {
    gateway.tally().dropped.push(DropReason::Store);
    warn_limited!(?why, "a retained event was delivered but not stored");
}
