//! Remembers on every node that the application handles `online` and `offline`.
//!
//! A node that starts while all workers are down must still renew the records of who is online.

use crate::{shard::context::Context, state::replicated_set::ReplicatedSet, worker::batch::WorkerMessage};

/// A set that is empty, or holds `true`.
pub(crate) struct PresenceUse<'a>(pub(crate) &'a Context);

impl ReplicatedSet for PresenceUse<'_> {
    type Entry = bool;

    const KIND: &'static str = "presence";

    fn merge(&self, entries: Vec<bool>) -> bool {
        if entries.contains(&true) && self.0.workers.note_presence_use() {
            self.0.send_to_shards(|| WorkerMessage::Reviewed);
        }
        true
    }

    fn all(&self) -> Vec<bool> {
        if self.0.workers.uses_presence() { vec![true] } else { Vec::new() }
    }

    fn is_enabled(&self) -> bool {
        self.0.settings().config.workers.enabled
    }
}
