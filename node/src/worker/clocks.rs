//! How far the peers' clocks are from this node's. A room's owner stamps each message with its own clock.

use std::{collections::BTreeMap, ops::Range};

use mesh::NodeId;
use parking_lot::Mutex;

/// The microseconds by which each peer is ahead.
#[derive(Debug, Default)]
pub(crate) struct Clocks(Mutex<BTreeMap<NodeId, i64>>);

impl Clocks {
    /// Takes a time that a peer has read during a request. The estimate changes only as far as that contradicts it, so
    /// a slow reply does not disturb clocks that agree.
    pub(crate) fn note(&self, peer: NodeId, peer_us: u64, request_us: Range<u64>) {
        let [least, most] = [request_us.end, request_us.start].map(|own| peer_us.wrapping_sub(own).cast_signed());
        let mut offsets = self.0.lock();
        let offset = offsets.entry(peer).or_default();
        *offset = (*offset).max(least).min(most);
    }

    pub(crate) fn ahead_us(&self, peer: NodeId) -> i64 {
        self.0.lock().get(&peer).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_the_smallest_change_that_explains_a_reply() {
        let (clocks, peer) = (Clocks::default(), NodeId(1));
        for (peer_us, request_us, ahead) in
            [(190, 100..200, 0), (900, 300..310, 590), (1_000, 400..900, 590), (5, 10..12, -5)]
        {
            clocks.note(peer, peer_us, request_us);
            assert_eq!(clocks.ahead_us(peer), ahead);
        }
    }
}
