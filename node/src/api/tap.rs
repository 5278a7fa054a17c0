//! `tap`: what is said in a room, as it is said.
//!
//! Invariants: a reader that is too slow is told how much it missed, and holds nobody up; so many may read at once that what
//! waits for them all is bounded (`TAPS_MAX` × 4 MiB).

use futures_util::{Stream, stream};
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    access::Caller,
    refusal::Refusal,
    response::Lines,
    rooms::{PastItem, Room},
};
use crate::shard::handler::{Code, Heard, Refused};

/// Readers at once.
pub const TAPS_MAX: usize = 64;

/// One line.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Line {
    /// An event.
    Event(PastItem),
    /// So many events were left out here, because they were not read fast enough.
    Missed { missed: u64 },
    /// Continuity was lost: the history goes on here.
    Gap { gap: Gap },
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Gap {
    epoch: String,
    offset: u64,
}

/// `GET /api/rooms/{room}/tap`
pub(super) async fn tap(
    caller: Caller,
    wanted: Room,
) -> Result<Lines<impl Stream<Item = Line> + Send + 'static>, Refusal> {
    let Room { room, namespace } = wanted;
    let place = caller.state.taps.clone().try_acquire_owned();
    let place = place.map_err(|_| Refused::new(Code::LimitReached, format!("{TAPS_MAX} read rooms already")))?;
    let listener = caller.of(&namespace)?.to(&room).listen().await?;
    // What cannot be shown is left out, as in history.
    let lines = stream::unfold((listener, place), async |(mut listener, place)| {
        loop {
            let heard = listener.next().await?;
            let line = match heard {
                Heard::Event(item) => PastItem::new(item).map(Line::Event),
                Heard::Missed(missed) => Some(Line::Missed { missed }),
                Heard::Gap { epoch, offset } => Some(Line::Gap { gap: Gap { epoch, offset } }),
            };
            if let Some(line) = line {
                return Some((line, (listener, place)));
            }
        }
    });
    Ok(Lines(lines))
}
