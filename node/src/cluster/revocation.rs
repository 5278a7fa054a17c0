//! Replicates revocations to all nodes, including those that join later, and persists them across restarts.
//!
//! Invariant: a revocation applies as soon as a node receives it, to connected clients as well as to new ones.

use crate::{
    shard::{
        context::Context,
        message::{AdminMessage, Message},
    },
    state::{
        auth::{Entry, Revoked},
        replicated_set::Facts,
    },
    util::clock,
};

/// The revoked tokens of a node, as a replicated set.
pub(crate) struct Revocations<'a>(pub(crate) &'a Context);

impl Facts for Revocations<'_> {
    type Fact = Entry;

    const KIND: &'static str = Revoked::KIND;

    /// Merges revocations and has the shards disconnect the affected clients.
    fn learn(&self, facts: Vec<Entry>) -> bool {
        let (mut is_new, mut fits) = (false, true);
        {
            let mut revoked = self.0.gate.revoked_mut();
            for entry in facts {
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
        self.0.gate.revoked().iter().collect()
    }

    fn digest(&self) -> u64 {
        self.0.gate.revoked().digest()
    }

    fn matter(&self) -> bool {
        self.0.gate.takes_tokens()
    }

    fn expire(&self) {
        self.0.gate.revoked_mut().forget(clock::wall_ms() / 1_000);
    }
}
