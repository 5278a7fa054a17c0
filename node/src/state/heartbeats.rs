//! Lets one shard send the heartbeats of all, so that the packets of an idle node do not grow with its cores.
//!
//! Invariant: a shard omits its heartbeats only just after another has sent them. The stall of one shard therefore
//! does not silence the node while another is awake.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use bytes::Bytes;
use mesh::wire::message::Control;
use parking_lot::Mutex;

/// Half of the interval between a shard's heartbeats.
const SHARED_FOR: Duration = Duration::from_millis(125);

/// Whether a lane's frame is a heartbeat.
pub(crate) fn is_heartbeat(frame: &[u8]) -> bool {
    static HEARTBEAT: LazyLock<Bytes> = LazyLock::new(|| Control::Beat.encode());
    *HEARTBEAT == frame
}

/// The shard that has sent the last heartbeat, and when.
#[derive(Default)]
pub(crate) struct Heartbeats(Mutex<Option<(u8, Instant)>>);

impl Heartbeats {
    /// Returns whether a shard must send a heartbeat that is due.
    pub(crate) fn claim(&self, shard: u8, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_needed = last.is_none_or(|(sender, at)| sender == shard || at + SHARED_FOR <= now);
        if is_needed {
            *last = Some((shard, now));
        }
        is_needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn the_first_shard_of_each_interval_sends_to_all_peers() {
        let (heartbeats, start) = (Heartbeats::default(), clock::now());
        for (shard, ms, sends) in [(0, 0, true), (1, 0, false), (0, 1, true), (1, 300, true), (0, 320, false)] {
            assert_eq!(heartbeats.claim(shard, start + Duration::from_millis(ms)), sends, "{shard} at {ms}");
        }
    }
}
