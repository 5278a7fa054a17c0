//! Converts between the epoch of a slot (its lineage) and the epoch of a room that clients and handlers see.
//!
//! The public epoch is the lineage XOR the room's tombstone mark, so deleting a room's history changes its epoch.
//!
//! Invariant: the mark is added to replies and removed from requests. Everything in between uses lineages, including
//! session records and recovery tokens.

use std::sync::Arc;

use bytes::Bytes;
use mesh::{
    room::RoomKey,
    slot::{History, Position, Want},
    wire::message::Frame,
};
use serde_json::json;

use crate::{formats::envelope, shard::env::Env};

/// Converts the epochs in a history request from those that clients see to the slot's own (lineages).
pub(crate) fn internal_range(env: &Env, room: &RoomKey, want: Want) -> Want {
    let mark = env.context.tombstones.epoch_mask(room);
    let lineage = |epoch: Option<u64>| epoch.map(|epoch| epoch ^ mark);
    match want {
        Want::Since { after, lineage: epoch } => Want::Since { after, lineage: lineage(epoch) },
        Want::Page { limit, since, reverse } => {
            Want::Page { limit, since: since.map(|(at, epoch)| (at, lineage(epoch))), reverse }
        }
        // The epoch in `Missed` comes from a session record, so it is already the slot's own.
        Want::Missed { .. } | Want::Nothing | Want::Settled | Want::Last(_) => want,
    }
}

/// Also drops the frames of removed messages, which only a recovery needs.
pub(crate) fn public_history(env: &Env, room: &RoomKey, mut history: History) -> History {
    history.frames.retain(|frame| !frame.is_removed());
    let mark = env.context.tombstones.epoch_mask(room);
    if mark == 0 {
        return history;
    }
    let frames = history.frames.iter().map(|frame| with_mark(frame, mark)).collect();
    History { lineage: history.lineage ^ mark, frames, ..history }
}

pub(crate) fn public_position(env: &Env, room: &RoomKey, stamp: Position) -> Position {
    Position { lineage: stamp.lineage ^ env.context.tombstones.epoch_mask(room), ..stamp }
}

pub(crate) fn public_frame(env: &Env, frame: &Arc<Frame>) -> Arc<Frame> {
    match env.context.tombstones.epoch_mask(&frame.room) {
        0 => frame.clone(),
        mark => with_mark(frame, mark),
    }
}

/// Builds the notice that precedes an event for members that requested positions: `{room, epoch, offset}`, or only
/// `{room}` for an unordered event. It is a separate, reserved event because publishers could forge a position inside
/// their own.
pub(crate) fn position_notice(env: &Env, room: &RoomKey, at: Option<Position>) -> Bytes {
    let body = match at.map(|at| public_position(env, room, at)) {
        Some(Position { lineage, n }) => json!({"room": room.room(), "epoch": envelope::epoch(lineage), "offset": n}),
        None => json!({"room": room.room()}),
    };
    envelope::notice(room.namespace(), &env.context.names.notice("position"), &body)
}

fn with_mark(frame: &Arc<Frame>, mark: u64) -> Arc<Frame> {
    Arc::new(Frame { lineage: frame.lineage ^ mark, ..Frame::clone(frame) })
}
