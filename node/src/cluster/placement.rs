//! Reports the replica set of a room's slot. All nodes are queried, because only the members of the set know it.
//!
//! Invariants:
//! - A peer that does not reply in time is listed in `silent`.
//! - The ring's assignment is reported beside the actual replica set, never in its place.

use mesh::{
    NodeId,
    room::RoomKey,
    wire::{
        request::{Part, Request, TermReport},
        term::Term,
    },
};
use tokio::{sync::oneshot, time::timeout};

use super::{Cluster, STATUS_TIMEOUT, name};
use crate::{
    api::{PlacementReport, SeatsReport},
    formats::envelope,
    shard::{
        context::Context,
        message::{AdminMessage, Message},
    },
    state::view::others,
};

impl Cluster {
    /// Builds the placement report of a room. Waits at most `STATUS_TIMEOUT` for replies.
    pub(super) async fn place(&self, namespace: &str, room: &str) -> PlacementReport {
        let slot = mesh::slot_of(namespace, room);
        let mark = self.context.tombstones.epoch_mask(&RoomKey::new(namespace, room));
        let mut report = PlacementReport {
            namespace: namespace.to_owned(),
            room: room.to_owned(),
            slot,
            ..PlacementReport::default()
        };
        let Some(mesh) = &self.context.mesh else {
            let me = self.context.settings().config.cluster.node.clone();
            report.ring.owner = Some(me.clone());
            let state = local_term_state(&self.context, slot).await;
            return fill_report(report, state.unwrap_or_default(), mark, |_| me.clone());
        };
        let view = mesh.view();
        let [owner, replica, witness] = view.table.replica_set(slot).map(|node| node.map(|node| name(&view, node)));
        report.ring = SeatsReport { owner, replica, witness };
        let requests: Vec<_> = others(&view, self.context.node)
            .map(|(node, name)| (name, mesh.request(node, Request::Seats { slot }.encode(), STATUS_TIMEOUT)))
            .collect();
        let mut known = Vec::new();
        match local_term_state(&self.context, slot).await {
            Some(state) => known.push(state),
            None => report.silent.push(self.context.settings().config.cluster.node.clone()),
        }
        for (name, answer) in requests {
            match answer.await.ok().and_then(|body| TermReport::decode(&body).ok()) {
                Some(state) => known.push(state),
                None => report.silent.push(name),
            }
        }
        report.partial = !report.silent.is_empty();
        fill_report(report, TermReport::best(known), mark, |node| name(&view, node))
    }
}

/// Fetches what this node knows of a slot's current term and replica set. `None` if the slot's shard does not reply in
/// time.
async fn local_term_state(context: &Context, slot: u16) -> Option<TermReport> {
    let (reply, replied) = oneshot::channel();
    let shard = context.shard_of_slot(slot);
    context.shards.get(usize::from(shard))?.send(Message::Admin(AdminMessage::Seats { slot, reply }));
    timeout(STATUS_TIMEOUT, replied).await.ok()?.ok()
}

/// Fills in the report from a slot's term and replica set. `mark` is XORed into the slot's epoch, so that a room whose
/// history was deleted has a new epoch.
fn fill_report(
    report: PlacementReport,
    state: TermReport,
    mark: u64,
    name: impl Fn(NodeId) -> String,
) -> PlacementReport {
    let Some(Term { id, triple, .. }) = state.term else { return report };
    let replica_whole = match state.part {
        Part::Owner { copied } => Some(copied),
        Part::Replica { whole } => Some(whole),
        Part::Witness | Part::None => None,
    };
    PlacementReport {
        owner: Some(name(triple.owner.node)),
        replica: triple.replica.map(|incarnation| name(incarnation.node)),
        witness: triple.witness.map(|incarnation| name(incarnation.node)),
        leads: state.leads(),
        term: Some(id.number),
        epoch: Some(envelope::epoch(id.lineage ^ mark)),
        replica_whole: replica_whole.filter(|_| triple.replica.is_some()),
        ..report
    }
}
