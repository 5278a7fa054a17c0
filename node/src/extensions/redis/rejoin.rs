//! Recognizes that this node's machine has returned to the network, and has reached Redis before its peers.
//!
//! Such a node would take itself for one side of a partition, and lead the bridge. The merge would then repeat its
//! messages for the clients of all other nodes.

use std::time::{Duration, Instant};

/// Redis replies to a ping every second, so a longer silence is an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(2);
/// Long enough for two of the mesh's slowest attempts to dial a peer.
const GRACE: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Rejoin {
    last_reply: Option<Instant>,
    until: Option<Instant>,
}

impl Rejoin {
    /// Records a reply of Redis. `has_lost_peer` returns whether a peer has gone down within the given time.
    pub(super) fn note_reply(&mut self, now: Instant, has_lost_peer: impl FnOnce(Duration) -> bool) {
        let silence = self.last_reply.replace(now).map(|last| now.saturating_duration_since(last));
        if silence.is_some_and(|silence| silence > OUTAGE_MIN && has_lost_peer(silence)) {
            self.until = Some(now + GRACE);
        }
    }

    /// Whether the peers that are down still count in the election.
    pub(super) fn is_pending(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn only_a_node_that_has_lost_redis_together_with_a_peer_waits_and_only_for_a_while() {
        for (silence, peer_down_for, waits) in [(45, 42, true), (4, 1, true), (1, 0, false), (45, 600, false)] {
            let (mut rejoin, start) = (Rejoin::default(), clock::now());
            let now = start + Duration::from_secs(silence);
            rejoin.note_reply(start, |_| true);
            rejoin.note_reply(now, |within| within.as_secs() > peer_down_for);
            assert_eq!([rejoin.is_pending(now), rejoin.is_pending(now + GRACE)], [waits, false], "after {silence} s");
        }
    }
}
