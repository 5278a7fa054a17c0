//! The part of `GET /api/cluster` that reports whether the cluster can lose a zone.
//!
//! Invariant: the result rests on the replica sets that the owners have now, and not only on the ring.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterReport, MemberState};
use crate::state::NodeState;

/// The name of the request for a node's number of slots that are not settled in three zones.
pub(crate) const KIND: &str = "zone_unsafe";
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The zones of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct ZoneReport {
    /// The names of the nodes that are not down, by zone.
    pub(crate) zones: BTreeMap<String, Vec<String>>,
    /// Whether all nodes of any one zone can fail without losing acknowledged messages or starting a new epoch.
    safe_to_lose_zone: bool,
    /// Why the loss of a zone is not safe. Null if it is safe.
    pub(crate) zone_unsafe_because: Option<String>,
}

/// This node's reply to a request of [`KIND`].
pub(crate) fn reply(node: &NodeState) -> Vec<u8> {
    unsafe_slots(node).to_be_bytes().to_vec()
}

fn unsafe_slots(node: &NodeState) -> u16 {
    u16::try_from(node.metrics.slots_zone_unsafe.get()).unwrap_or(u16::MAX)
}

/// By ordinal, for the nodes that have a zone: that zone, and the number of unsafe slots if the node replied.
#[derive(Default)]
pub(super) struct Survey(BTreeMap<u16, (String, Option<u16>)>);

impl Survey {
    pub(super) async fn take(node: &NodeState) -> Survey {
        let mut survey = Survey::default();
        let Some(mesh) = &node.mesh else { return survey };
        let (view, mut requests) = (mesh.view(), Vec::new());
        for member in view.members.iter().chain(&view.outside).filter(|it| it.state != mesh::MemberState::Down) {
            let Some(zone) = view.table.zone(member.node) else { continue };
            let send = || node.peer_call(KIND, &[], REQUEST_TIMEOUT).send(member.node);
            requests.push((member.node.0, zone.to_owned(), (member.node != node.node).then(send)));
        }
        for (ordinal, zone, request) in requests {
            let slots = match request {
                Some(request) => {
                    request.await.ok().and_then(|body| body.first_chunk().copied().map(u16::from_be_bytes))
                }
                None => Some(unsafe_slots(node)),
            };
            survey.0.insert(ordinal, (zone, slots));
        }
        survey
    }

    pub(super) fn report(&self, cluster: &ClusterReport) -> ZoneReport {
        let mut zones: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &cluster.members {
            if let Some((zone, _)) = self.0.get(&member.ordinal) {
                zones.entry(zone.clone()).or_default().push(member.node.clone());
            }
        }
        let risk = self.risk(cluster);
        ZoneReport { zones, safe_to_lose_zone: risk.is_none(), zone_unsafe_because: risk }
    }

    /// The first reason why the loss of a zone would affect clients, if there is one.
    fn risk(&self, cluster: &ClusterReport) -> Option<String> {
        let (mut zones, mut unsafe_slots) = (BTreeSet::new(), 0);
        for member in cluster.members.iter().filter(|member| member.state != MemberState::Down) {
            let Some((zone, slots)) = self.0.get(&member.ordinal) else {
                return Some(format!("{} has no zone", member.node));
            };
            let Some(slots) = slots else { return Some(format!("{} did not reply", member.node)) };
            zones.extend((member.state == MemberState::Alive).then_some(zone));
            unsafe_slots += u32::from(*slots);
        }
        if zones.len() < 3 {
            return Some(format!("it takes three zones, and the nodes are in {}", zones.len()));
        }
        let unsettled = (unsafe_slots > 0).then(|| format!("{unsafe_slots} slots are not settled in three zones"));
        cluster.unsafe_because.clone().or(unsettled)
    }
}
