//! What was published here and is told outside, if there is a bridge that does (`crate::extensions::redis`).
//!
//! Invariants: it is handed over when its room has taken it, and by the shard that was asked to publish it, so once; what came
//! over the bridge does not go back.

use bytestring::ByteString;
use mesh::{
    slot::{Answer, Publish},
    wire::message::FLAG_VOLATILE,
};

use super::{Asker, Gateway, Speaker, overlap::is_digest};
use crate::{
    metrics::BridgeDrop,
    shard::export::{self, Outward},
    util::log_limit::warn_limited,
};

impl Gateway {
    /// What is to be told outside of a publish, when it is answered.
    pub(super) fn outward_of(&self, asker: &Asker, publish: &Publish) -> Option<Box<Outward>> {
        self.context.outward.as_ref().filter(|_| !Speaker::Bridge.is(asker))?;
        let Publish { room, except, id, payload, .. } = publish.clone();
        let volatile = publish.flags & FLAG_VOLATILE != 0;
        Some(Box::new(Outward { room, all_rooms: Vec::new(), except, id, volatile, payload }))
    }

    /// Makes the copies of a broadcast go out as one message to all its rooms, because other servers cannot read digests.
    pub(crate) fn merge_outward(&mut self, parts: &[u64], rooms: &[ByteString]) {
        let mut rooms = Some(rooms);
        for part in parts.iter().filter_map(|part| usize::try_from(*part).ok()) {
            let Some(pending) = self.pending.get_mut(part) else { continue };
            pending.outward = pending.outward.take().and_then(|mut outward| {
                outward.all_rooms = rooms.take()?.to_vec();
                outward.except.retain(|name| !is_digest(name));
                Some(outward)
            });
        }
    }

    /// A publish is answered.
    pub(super) fn tell_outside(&mut self, outward: Option<Box<Outward>>, answer: &Answer) {
        if let (Some(outward), Answer::Published(Ok(_))) = (outward, answer) {
            self.outward.push(*outward);
        }
    }

    /// Gives the bridge what is for it.
    pub(super) fn hand_outward(&mut self) {
        if let (Some(bridge), false) = (&self.context.outward, self.outward.is_empty()) {
            if bridge.is_full() && bridge.bytes() > export::queue_bytes_max(self.settings.session.max_payload) {
                warn_limited!(
                    messages = self.outward.len(),
                    "the Redis bridge cannot keep up; dropping messages (its queue grows with socketio.max_payload)"
                );
                self.context.metrics.bridge_dropped.of(BridgeDrop::Queue).inc_by(self.outward.len() as u64);
                self.outward.clear();
            }
            bridge.send_all(self.outward.drain(..));
        }
    }
}
