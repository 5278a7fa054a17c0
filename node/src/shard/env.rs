//! The read-only surroundings of a shard: the node's shared state, the current settings and the shard's own number.

use std::{sync::Arc, time::Instant};

use mesh::{MemberState, NodeId};

use crate::{runtime::clock, shard::context::Context, state::settings::Settings};

/// The read-only context, settings and number of a shard, which the gateway's components share.
pub(crate) struct Env {
    pub(crate) context: Arc<Context>,
    /// A snapshot of the settings, replaced only at the start of a turn.
    pub(crate) settings: Arc<Settings>,
    pub(crate) shard: u8,
    started: Instant,
}

impl Env {
    pub(crate) fn new(context: Arc<Context>, shard: u8) -> Env {
        let settings = context.settings().clone();
        Env { context, settings, shard, started: clock::now() }
    }

    /// Takes a new snapshot if the configuration was reloaded, and returns whether it was.
    pub(crate) fn refresh_settings(&mut self) -> bool {
        let current = self.context.settings();
        let changed = !Arc::ptr_eq(&current, &self.settings);
        if changed {
            self.settings = current.clone();
        }
        changed
    }

    /// The configured size of a connection's send queue.
    pub(crate) fn queue_bytes(&self) -> usize {
        self.settings.config.limits.queue_bytes.bytes()
    }

    /// The backlog beyond which, with some allowance, even a client that keeps reading is closed.
    pub(crate) fn burst_bytes(&self) -> usize {
        let workers = &self.settings.config.workers;
        self.queue_bytes().max(if workers.enabled { workers.client_buffer.bytes() } else { 0 })
    }

    /// The size below which messages are not compressed.
    pub(crate) fn compression_threshold(&self) -> usize {
        self.settings.config.compression.threshold.bytes()
    }

    /// Whole seconds since the shard started.
    pub(crate) fn uptime_seconds(&self, now: Instant) -> u32 {
        u32::try_from(now.saturating_duration_since(self.started).as_secs()).unwrap_or(u32::MAX)
    }

    /// Whether this shard issued the socket id. A recovered socket may have an id from elsewhere.
    pub(crate) fn issued(&self, id: &str) -> bool {
        self.context
            .locate_socket(id)
            .is_some_and(|place| place.node == self.context.node.0 && place.shard == self.shard)
    }

    /// Whether the node is in the cluster and not known to be down.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        let Some(mesh) = &self.context.mesh else { return false };
        let view = mesh.view();
        view.members.iter().chain(&view.outside).any(|member| member.node == node && member.state != MemberState::Down)
    }

    /// The name of a node. Falls back to this node's name if the mesh does not list it.
    pub(crate) fn node_name(&self, node: NodeId) -> String {
        let view = self.context.mesh.as_ref().map(|mesh| mesh.view());
        let mut all = view.iter().flat_map(|view| view.members.iter().chain(&view.outside));
        let known = all.find(|member| member.node == node).map(|member| member.name.clone());
        known.unwrap_or_else(|| self.settings.config.cluster.node.clone())
    }
}
