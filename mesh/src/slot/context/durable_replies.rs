//! Holds back the replies to merged frames until this node's store has made the frames durable.
//!
//! A node deletes its copy of a slot once the owner has accepted all its merged frames. An owner without a replica
//! then has the only copy, so it must not reply while that copy is only in memory.
//!
//! Invariant: a slot holds at most two replies per frame in the sender's merge window. A reply that is dropped because
//! the store failed is not lost, because the sender resends the frame.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::outputs::Outputs;
use crate::{NodeId, slot::Effect};

/// Encoded replies, keyed by the destination node and the publish sequence number (`oseq`) of the frame.
type Replies = BTreeMap<(NodeId, u64), Bytes>;

/// The waiting replies of one slot.
#[derive(Debug)]
struct Waiting {
    /// The id of the pending [`Effect::Confirm`].
    id: u64,
    /// Replies to the frames that this confirmation covers.
    covered: Replies,
    /// Replies to later frames, which need the next confirmation.
    later: Replies,
}

/// The waiting replies of one shard, by slot.
#[derive(Debug, Default)]
pub(crate) struct DurableReplies(BTreeMap<u16, Waiting>);

impl DurableReplies {
    /// Holds a reply until the store confirms all writes that were issued so far.
    pub(crate) fn hold(&mut self, slot: u16, to: (NodeId, u64), reply: Bytes, outputs: &mut Outputs) {
        match self.0.get_mut(&slot) {
            Some(waiting) if waiting.covered.contains_key(&to) => {}
            Some(waiting) => _ = waiting.later.insert(to, reply),
            None => self.request(slot, Replies::from([(to, reply)]), outputs),
        }
    }

    /// Handles the store's reply to an [`Effect::Confirm`], and returns the replies that can be sent now.
    pub(crate) fn confirm(&mut self, slot: u16, id: u64, durable: bool, outputs: &mut Outputs) -> Replies {
        let is_ours = self.0.get(&slot).is_some_and(|waiting| waiting.id == id);
        let Some(waiting) = is_ours.then(|| self.0.remove(&slot)).flatten().filter(|_| durable) else {
            return Replies::new();
        };
        if !waiting.later.is_empty() {
            self.request(slot, waiting.later, outputs);
        }
        waiting.covered
    }

    fn request(&mut self, slot: u16, covered: Replies, outputs: &mut Outputs) {
        let id = outputs.next_id();
        outputs.push(Effect::Confirm { slot, id });
        self.0.insert(slot, Waiting { id, covered, later: Replies::new() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(replies: &mut DurableReplies, oseq: u64, outputs: &mut Outputs) {
        replies.hold(7, (NodeId(1), oseq), Bytes::new(), outputs);
    }

    fn confirm(replies: &mut DurableReplies, durable: bool, outputs: &mut Outputs) -> Vec<u64> {
        let id = replies.0[&7].id;
        assert!(replies.confirm(7, id + 100, true, outputs).is_empty(), "another confirmation releases nothing");
        replies.confirm(7, id, durable, outputs).into_keys().map(|(_, oseq)| oseq).collect()
    }

    #[test]
    fn a_reply_waits_for_a_confirmation_that_was_requested_after_its_frame() {
        let (mut replies, mut outputs) = (DurableReplies::default(), Outputs::default());
        for oseq in [1, 2, 1, 3, 2] {
            hold(&mut replies, oseq, &mut outputs);
        }
        assert_eq!(confirm(&mut replies, true, &mut outputs), [1]);
        assert_eq!(confirm(&mut replies, true, &mut outputs), [2, 3]);
        assert!(replies.0.is_empty());
    }

    #[test]
    fn a_failed_store_releases_no_reply() {
        let (mut replies, mut outputs) = (DurableReplies::default(), Outputs::default());
        hold(&mut replies, 1, &mut outputs);
        hold(&mut replies, 2, &mut outputs);
        assert!(confirm(&mut replies, false, &mut outputs).is_empty() && replies.0.is_empty());
    }
}
