//! Epochs as clients and programs see them: the lineage of the room's slot, with the mark of what was deleted (`forgotten`).
//!
//! Invariant: marks are put in where something is told and taken out where something is asked; everything between, records of
//! sessions and positions in tokens too, knows lineages alone.

use std::sync::Arc;

use bytes::Bytes;
use mesh::{
    room::RoomKey,
    slot::{History, Stamp, Want},
    wire::message::Frame,
};
use serde_json::json;

use super::Gateway;
use crate::{shard::context::Context, util::envelope};

impl Gateway {
    /// What is asked for in epochs, in lineages.
    pub(super) fn meant(&self, room: &RoomKey, want: Want) -> Want {
        let mark = self.context.forgotten.mark(room);
        let lineage = |epoch: Option<u64>| epoch.map(|epoch| epoch ^ mark);
        match want {
            Want::Since { after, lineage: epoch } => Want::Since { after, lineage: lineage(epoch) },
            Want::Page { limit, since, reverse } => {
                Want::Page { limit, since: since.map(|(at, epoch)| (at, lineage(epoch))), reverse }
            }
            // A position of a session, not of its client.
            Want::Missed { .. } | Want::Nothing | Want::Settled | Want::Last(_) => want,
        }
    }

    /// A history as it is told.
    pub(super) fn told(&self, room: &RoomKey, history: History) -> History {
        let mark = self.context.forgotten.mark(room);
        if mark == 0 {
            return history;
        }
        let frames = history.frames.iter().map(|frame| marked(frame, mark)).collect();
        History { lineage: history.lineage ^ mark, frames, ..history }
    }

    /// A place as it is told.
    pub(super) fn told_place(&self, room: &RoomKey, stamp: Stamp) -> Stamp {
        Stamp { lineage: stamp.lineage ^ self.context.forgotten.mark(room), ..stamp }
    }

    /// A frame as it is told.
    pub(super) fn told_frame(&self, frame: &Arc<Frame>) -> Arc<Frame> {
        match self.context.forgotten.mark(&frame.room) {
            0 => frame.clone(),
            mark => marked(frame, mark),
        }
    }
}

/// The notice in front of an event for those who want its position: `{room, epoch, offset}`, and only `{room}` where it has no
/// place in the order. Publishers could imitate whatever stands in the event itself; nobody can say what only the node says.
pub(super) fn position(context: &Context, room: &RoomKey, at: Option<Stamp>) -> Bytes {
    let body = match at {
        Some(Stamp { lineage, n }) => {
            let epoch = envelope::epoch(lineage ^ context.forgotten.mark(room));
            json!({"room": room.room(), "epoch": epoch, "offset": n})
        }
        None => json!({"room": room.room()}),
    };
    envelope::notice(room.namespace(), &context.names.notice("position"), &body)
}

fn marked(frame: &Arc<Frame>, mark: u64) -> Arc<Frame> {
    Arc::new(Frame { lineage: frame.lineage ^ mark, ..Frame::clone(frame) })
}
