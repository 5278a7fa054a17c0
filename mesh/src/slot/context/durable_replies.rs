//! Holds back the acknowledgements of publishes until this node's store has written or synced their frames.
//!
//! Invariants:
//! - A shard has at most one request for the store's confirmation pending per `WriteStage`, for all its slots. The
//!   replies that are held meanwhile share the next request.
//! - A resent publish adds no second reply to the same request. The publishers' queue limits therefore also bound the
//!   number of held replies.

use std::collections::BTreeMap;

use super::outputs::Outputs;
use crate::{
    NodeId,
    slot::{
        api::{Output, WriteStage},
        log::{Position, Waiter},
    },
};

/// The acknowledgement of a publish in `slot`.
#[derive(Debug)]
pub(crate) struct HeldReply {
    pub(crate) slot: u16,
    pub(crate) to: Waiter,
    pub(crate) position: Position,
}

/// Replies by slot, and by the node, shard and number of their request.
type Replies = BTreeMap<(u16, Option<NodeId>, u8, u64), HeldReply>;

/// The waiting replies of one shard.
#[derive(Debug, Default)]
pub(crate) struct DurableReplies {
    written: Waiting,
    durable: Waiting,
}

/// The replies to publishers that are held until the store confirms one `WriteStage` (written or synced).
#[derive(Debug, Default)]
struct Waiting {
    /// The id of the pending [`Output::Confirm`], and the replies that it covers.
    pending: Option<(u64, Replies)>,
    /// The replies that need the next confirmation.
    later: Replies,
}

impl DurableReplies {
    /// Holds a reply until the store confirms that all writes so far have reached `stage`.
    pub(crate) fn hold(&mut self, reply: HeldReply, stage: WriteStage, outputs: &mut Outputs) {
        let key = match reply.to {
            Waiter::Local(request, _) => (reply.slot, None, request.shard, request.token),
            Waiter::Remote { node, shard, oseq } => (reply.slot, Some(node), shard, oseq),
        };
        let waiting = match stage {
            WriteStage::Written => &mut self.written,
            WriteStage::Durable => &mut self.durable,
        };
        waiting.later.insert(key, reply);
        waiting.request(stage, outputs);
    }

    /// Returns the replies that waited for the [`Output::Confirm`] with this id, in the order of their frames.
    pub(crate) fn take(&mut self, id: u64, outputs: &mut Outputs) -> impl Iterator<Item = HeldReply> + use<> {
        let mut replies = Vec::from_iter(self.written.take(id, WriteStage::Written, outputs).into_values());
        replies.extend(self.durable.take(id, WriteStage::Durable, outputs).into_values());
        // Sort by log position, because shards reuse their request numbers, so the order of the map keys means nothing.
        replies.sort_by_key(|reply| (reply.slot, reply.position.n));
        replies.into_iter()
    }
}

impl Waiting {
    fn take(&mut self, id: u64, stage: WriteStage, outputs: &mut Outputs) -> Replies {
        let (_, covered) = self.pending.take_if(|(pending, _)| *pending == id).unwrap_or_default();
        self.request(stage, outputs);
        covered
    }

    fn request(&mut self, stage: WriteStage, outputs: &mut Outputs) {
        if let (None, Some(first)) = (&self.pending, self.later.values().next()) {
            let id = outputs.next_id();
            outputs.push_back(Output::Confirm { slot: first.slot, id, stage });
            self.pending = Some((id, std::mem::take(&mut self.later)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_all_slots_share_the_confirmation_that_follows_them() {
        let (mut replies, mut outputs) = (DurableReplies::default(), Outputs::default());
        for slot in [1, 2, 3, 3] {
            let to = Waiter::Remote { node: NodeId(1), shard: 0, oseq: 7 };
            replies.hold(
                HeldReply { slot, to, position: Position { lineage: 1, n: 1 } },
                WriteStage::Durable,
                &mut outputs,
            );
        }
        for expected in [&[1][..], &[2, 3]] {
            let (Some(Output::Confirm { id, .. }), None) = (outputs.pop(), outputs.pop()) else {
                panic!("expected one confirmation")
            };
            assert_eq!(replies.take(id + 9, &mut outputs).count(), 0);
            assert_eq!(replies.take(id, &mut outputs).map(|reply| reply.slot).collect::<Vec<_>>(), expected);
        }
        assert!(outputs.is_empty());
    }

    #[test]
    fn replies_follow_their_offsets_and_not_the_numbers_of_their_requests() {
        let (mut replies, mut outputs, mut offsets) = (DurableReplies::default(), Outputs::default(), Vec::new());
        for (n, oseq) in [(1, 5), (2, 9), (3, 4)] {
            let to = Waiter::Remote { node: NodeId(1), shard: 0, oseq };
            let reply = HeldReply { slot: 1, to, position: Position { lineage: 1, n } };
            replies.hold(reply, WriteStage::Written, &mut outputs);
        }
        while let Some(Output::Confirm { id, .. }) = outputs.pop() {
            offsets.extend(replies.take(id, &mut outputs).map(|reply| reply.position.n));
        }
        assert_eq!(offsets, [1, 2, 3]);
    }
}
