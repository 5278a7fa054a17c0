//! Compares the nodes that this node sees with those that its configuration and its seeds lead it to expect.

use std::{net::SocketAddr, sync::Arc};

use mesh::{Member, MemberState, SeedStatus};

use super::{NodeState, view::others};

/// The most addresses that a message lists.
const ADDRESSES_SHOWN: usize = 5;

/// The nodes that are present and expected at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    /// The ordinals of this node and of every member that is not down, sorted.
    pub(crate) present: Vec<u16>,
    /// `cluster.expected_nodes`
    pub(crate) configured: usize,
    /// `None` until the seeds have been resolved once.
    pub(crate) seeds: Option<Arc<SeedStatus>>,
}

impl Census {
    pub(crate) fn of(node: &NodeState) -> Census {
        let mut present = vec![node.node.0];
        if let Some(mesh) = &node.mesh {
            present.extend(others(&mesh.view(), node.node).map(|(peer, _)| peer.0));
        }
        present.sort_unstable();
        let configured = node.settings().config.cluster.expected_nodes.into();
        Census { present, configured, seeds: node.mesh.as_ref().and_then(|mesh| mesh.seeds()) }
    }

    /// The number of nodes according to the configuration and the seeds. A seed that does not resolve counts as one.
    pub(crate) fn expected(&self) -> usize {
        let seeded = self.seeds.as_ref().map_or(0, |seeds| seeds.listed + seeds.unresolved.len());
        self.configured.max(seeded).max(1)
    }

    /// The number of members that have disappeared without draining.
    pub(crate) fn crashed(node: &NodeState) -> usize {
        let has_crashed = |member: &&Member| member.state == MemberState::Down && !member.left;
        node.mesh.as_ref().map_or(0, |mesh| mesh.view().outside.iter().filter(has_crashed).count())
    }

    /// The number of expected nodes that are absent.
    pub(crate) fn missing(&self) -> usize {
        let unresolved = self.seeds.as_ref().map_or(0, |seeds| seeds.unresolved.len());
        self.configured.saturating_sub(self.present.len()).max(self.unreached() + unresolved)
    }

    /// The number of listed addresses that have never replied, less those that other members account for: a cached DNS
    /// answer still lists the old address of a restarted node.
    fn unreached(&self) -> usize {
        let absent = |seeds: &SeedStatus| seeds.listed.saturating_sub(self.present.len()).min(seeds.unreached.len());
        self.seeds.as_deref().map_or(0, absent)
    }

    /// The seed addresses that have not replied at all. Empty if as many nodes are present as the seeds list.
    pub(crate) fn silent(&self) -> Vec<SocketAddr> {
        let lacks_nodes = |seeds: &&SeedStatus| seeds.listed + usize::from(!seeds.lists_self) > self.present.len();
        let Some(seeds) = self.seeds.as_deref().filter(lacks_nodes) else { return Vec::new() };
        let is_silent = |it: &SocketAddr| !seeds.rejecting.contains(it) && !seeds.foreign.contains(it);
        seeds.unreached.iter().copied().filter(is_silent).collect()
    }

    /// Describes the missing nodes, if there are any.
    pub(crate) fn shortfall(&self) -> Option<String> {
        let (present, configured) = (self.present.len(), self.configured);
        let few = (present < configured)
            .then(|| format!("only {present} of {configured} nodes are present (cluster.expected_nodes)"));
        let problems: Vec<String> = few.into_iter().chain(self.seed_problems()).collect();
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    /// Describes each seed that does not resolve, and the listed addresses at which no node of this cluster replies.
    pub(crate) fn seed_problems(&self) -> Vec<String> {
        let Some(seeds) = &self.seeds else { return Vec::new() };
        let unresolved = seeds.unresolved.iter().map(|(seed, why)| format!("the seed {seed} does not resolve: {why}"));
        let unreached = (self.unreached() > 0).then(|| {
            let causes = self.silent().first().map(SocketAddr::port).map_or_else(String::new, |port| {
                format!(" (a firewall may block UDP port {port}, the record may be stale, or no node runs there yet)")
            });
            format!("no node of this cluster has replied at the seed address {}{causes}", list(&seeds.unreached))
        });
        let rejecting = (!seeds.rejecting.is_empty()).then(|| {
            format!("the node at {} has another secret (STARLING_SECRET or cluster.key_file)", list(&seeds.rejecting))
        });
        let foreign = (!seeds.foreign.is_empty()).then(|| {
            format!("the node at {} belongs to another service (its STARLING_CLUSTER differs)", list(&seeds.foreign))
        });
        rejecting.into_iter().chain(foreign).chain(unresolved).chain(unreached).collect()
    }
}

fn list(addresses: &[SocketAddr]) -> String {
    let shown: Vec<_> = addresses.iter().take(ADDRESSES_SHOWN).map(ToString::to_string).collect();
    let more = if addresses.len() > shown.len() { " and others" } else { "" };
    format!("{}{more}", shown.join(", "))
}
