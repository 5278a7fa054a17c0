//! Examines the first broadcasts of a link for those that another worker sends too, and warns about them.

use crate::{config::NodeConfig, runtime::clock, state::NodeState, worker::command::Broadcast};

/// How many bytes of a link's first broadcasts are checked for duplicates from other workers. Later broadcasts are not
/// checked, so they cost nothing.
const BYTES_MAX: usize = 2 << 20;
/// What a broadcast counts in addition to its packet.
const BROADCAST_BYTES: usize = 128;

/// The default examines nothing.
#[derive(Default)]
pub(super) struct Sample {
    bytes_left: usize,
}

impl Sample {
    /// An operator who has passed `--adapter` has decided how the rooms are shared.
    pub(super) fn new(config: &NodeConfig) -> Sample {
        let is_default = config.launch.as_ref().is_some_and(|launch| launch.adapter.is_none());
        Sample { bytes_left: if is_default { BYTES_MAX } else { 0 } }
    }

    pub(super) fn examine(&mut self, node: &NodeState, worker: &str, Broadcast { target, packet, .. }: &Broadcast) {
        if self.bytes_left == 0 || target.local {
            return;
        }
        self.bytes_left = self.bytes_left.saturating_sub(BROADCAST_BYTES + packet.frames().len());
        if node.application.repeats().note(worker, (&target.rooms, &target.except, packet.frames()), clock::now()) {
            tracing::warn!(
                "several processes send the same broadcasts, so clients get each one more than once: if every process \
                 emits what it receives from a message bus, use --adapter keep"
            );
        }
    }
}
