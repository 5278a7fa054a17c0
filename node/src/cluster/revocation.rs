//! Replicates revocations to all nodes, including those that join later, and persists them across restarts.
//!
//! Invariant: a revocation applies as soon as a node receives it, to connected clients as well as to new ones.

use crate::{
    auth::{Entry, Revoked},
    runtime::clock,
    shard::{
        context::Context,
        message::{AdminMessage, Message},
    },
    state::replicated_set::ReplicatedSet,
};

/// The revoked tokens of a node, as a replicated set.
pub(crate) struct Revocations<'a>(pub(crate) &'a Context);

impl ReplicatedSet for Revocations<'_> {
    type Entry = Entry;

    const KIND: &'static str = Revoked::KIND;

    /// Merges revocations and has the shards disconnect the affected clients.
    fn merge(&self, entries: Vec<Entry>) -> bool {
        let (mut is_new, mut fits) = (false, true);
        {
            let mut revoked = self.0.authenticator.revoked_mut();
            for entry in entries {
                let added = revoked.add(entry);
                is_new |= added == Some(true);
                fits &= added.is_some();
            }
        }
        if is_new {
            self.0.shards.iter().for_each(|shard| shard.send(Message::Admin(AdminMessage::Revoked)));
        }
        fits
    }

    fn all(&self) -> Vec<Entry> {
        self.0.authenticator.revoked().iter().collect()
    }

    fn digest(&self) -> u64 {
        self.0.authenticator.revoked().digest()
    }

    fn is_enabled(&self) -> bool {
        self.0.authenticator.accepts_tokens()
    }

    fn expire(&self) {
        self.0.authenticator.revoked_mut().remove_expired(clock::wall_ms() / 1_000);
    }
}
