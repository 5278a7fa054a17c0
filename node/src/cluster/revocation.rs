//! Revocations on their way: to all nodes, to those that come later, and over a restart (`facts`).
//!
//! Invariant: what a node learns counts at once for its clients that are connected, and for those that come.

use crate::{
    shard::{context::Context, message::Message},
    state::{
        auth::{Entry, Revoked},
        replicated_set::Facts,
    },
    util::clock,
};

impl Facts for Revoked {
    type Fact = Entry;

    const KIND: &'static str = "revoked";

    /// Has whom they are about closed.
    fn learn(context: &Context, facts: Vec<Entry>) -> bool {
        let (mut is_new, mut fits) = (false, true);
        {
            let mut revoked = context.gate.revoked_mut();
            for entry in facts {
                let added = revoked.add(entry);
                is_new |= added == Some(true);
                fits &= added.is_some();
            }
        }
        if is_new {
            context.shards.iter().for_each(|shard| shard.send(Message::Revoked));
        }
        fits
    }

    fn all(context: &Context) -> Vec<Entry> {
        context.gate.revoked().iter().collect()
    }

    fn digest(context: &Context) -> u64 {
        context.gate.revoked().digest()
    }

    fn matter(context: &Context) -> bool {
        context.gate.takes_tokens()
    }

    fn expire(context: &Context) {
        context.gate.revoked_mut().forget(clock::wall_ms() / 1_000);
    }
}
