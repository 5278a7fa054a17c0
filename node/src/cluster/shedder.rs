//! Closes a given number of the node's connections, spread across its shards.
//!
//! Invariants: the count is for the whole node, not per shard. Shards with more connections shed first. A shard that
//! does not reply in time is skipped.

use std::time::Duration;

use protocol::engine::session::CloseReason;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    shard::{
        context::Context,
        message::{AdminMessage, Message, ShedResult},
    },
    state::motive::Motive,
};

const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Distributes disconnects among the shards during a drain or a rebalance.
#[derive(Debug)]
pub(crate) struct Shedder {
    reason: CloseReason,
    motive: Option<Motive>,
    /// Per shard, the number of connections that can still be disconnected.
    remaining: Vec<usize>,
}

impl Shedder {
    /// Creates a shedder that closes connections with `reason`, and fetches each shard's connection count.
    pub(crate) async fn new(context: &Context, reason: CloseReason, motive: Option<Motive>) -> Shedder {
        let mut shedder = Shedder { reason, motive, remaining: vec![0; context.shards.len()] };
        shedder.request(context, (0..context.shards.len()).map(|shard| (shard, 0))).await;
        shedder
    }

    /// Disconnects up to `count` connections (`usize::MAX` for all), and returns how many it disconnected.
    pub(crate) async fn shed(&mut self, context: &Context, count: usize) -> usize {
        if count == 0 {
            return 0;
        }
        let shares =
            if count == usize::MAX { vec![usize::MAX; self.remaining.len()] } else { shares(&self.remaining, count) };
        // In an automatic rebalance, skip the shards that need not close any connection. A request to close 0 would
        // make a shard rebuild its list of the connections that it may close.
        let is_automatic = self.motive.is_some();
        self.request(context, shares.into_iter().enumerate().filter(|(_, count)| *count > 0 || !is_automatic)).await
    }

    /// Whether an automatic rebalance has no connection left that it may close.
    pub(crate) fn is_spent(&self) -> bool {
        self.motive.is_some() && self.remaining.iter().all(|left| *left == 0)
    }

    /// Requests the shards to close connections, and returns how many they closed. `shares` pairs each shard's index
    /// with the number to close there.
    async fn request(&mut self, context: &Context, shares: impl Iterator<Item = (usize, usize)>) -> usize {
        let mut replies = Vec::new();
        let (reason, motive) = (self.reason, self.motive);
        for (shard, count) in shares {
            let (reply, answer) = oneshot::channel();
            context.shards[shard].send(Message::Admin(AdminMessage::Shed { count, reason, motive, reply }));
            replies.push((shard, answer));
        }
        let mut told = 0;
        for (shard, answer) in replies {
            if let Ok(Ok(ShedResult { closed, left: still })) = timeout(REPLY_TIMEOUT, answer).await {
                told += closed;
                self.remaining[shard] = still;
            }
        }
        told
    }
}

/// Splits `count` disconnects among the shards, fullest first, so that they empty together. If `left` shows no
/// connections, the first shard gets the whole count, because new connections may have arrived.
fn shares(left: &[usize], count: usize) -> Vec<usize> {
    let total: usize = left.iter().sum();
    let mut shares = vec![0; left.len()];
    if let (0, Some(first)) = (total, shares.first_mut()) {
        *first = count;
    }
    let mut rest = left.to_vec();
    for _ in 0..count.min(total) {
        let Some((most, _)) = rest.iter().enumerate().max_by_key(|(_, left)| **left) else { break };
        rest[most] -= 1;
        shares[most] += 1;
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuller_shards_shed_more_and_none_sheds_more_than_it_has() {
        assert_eq!(shares(&[10, 4], 6), [6, 0]);
        assert_eq!(shares(&[10, 4], 10), [8, 2]);
        assert_eq!(shares(&[1, 2], 10), [1, 2]);
    }
}
