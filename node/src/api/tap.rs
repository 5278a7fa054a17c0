//! The `tap` endpoint, which streams a room's events live.
//!
//! Invariants:
//! - A slow reader is informed of how many events it missed, and never delays other clients.
//! - The number of taps is limited, which bounds their buffers (`TAPS_MAX` × 4 MiB).

use futures_util::{Stream, stream};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    access::Caller,
    refusal::ApiError,
    response::Lines,
    rooms::{PastItem, Room},
};
use crate::shard::handler::{Code, Refused, RoomEvent};

/// The most concurrent taps on one node.
pub(crate) const TAPS_MAX: usize = 64;

/// One line of a tap's stream.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Line {
    /// An event.
    Event(PastItem),
    /// This many events were dropped here, because the reader was too slow.
    Missed { missed: u64 },
    /// Continuity was lost. The history resumes at this position.
    Gap { gap: Gap },
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Gap {
    epoch: String,
    offset: u64,
}

/// Counts a live stream against [`TAPS_MAX`].
pub(super) fn permit(caller: &Caller) -> Result<OwnedSemaphorePermit, Refused> {
    let permit = caller.state.taps.clone().try_acquire_owned();
    permit.map_err(|_| Refused::new(Code::LimitReached, format!("the limit of {TAPS_MAX} concurrent taps is reached")))
}

/// `GET /api/rooms/{room}/tap`
pub(super) async fn tap(
    caller: Caller,
    params: Room,
) -> Result<Lines<impl Stream<Item = Line> + Send + 'static>, ApiError> {
    let Room { room, namespace } = params;
    let permit = permit(&caller)?;
    let listener = caller.emitter(&namespace)?.to(&room).listen().await?;
    // Events that cannot be represented as JSON are skipped, as in `history`.
    let lines = stream::unfold((listener, permit), async |(mut listener, permit)| {
        loop {
            let event = listener.next().await?;
            let line = match event {
                RoomEvent::Event(item) => PastItem::new(item).map(Line::Event),
                RoomEvent::Missed(missed) => Some(Line::Missed { missed }),
                RoomEvent::Gap { epoch, offset } => Some(Line::Gap { gap: Gap { epoch, offset } }),
            };
            if let Some(line) = line {
                return Some((line, (listener, permit)));
            }
        }
    });
    Ok(Lines(lines))
}
