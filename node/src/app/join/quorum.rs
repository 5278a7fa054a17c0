//! Decides whether nodes that have all just started may form a cluster. It performs no I/O.
//!
//! They may if they are a majority of the cluster. Its size is the largest that any source suggests, because the
//! configured number does not follow `kubectl scale`. They also may if the seeds have long listed exactly these nodes:
//! the cluster was then scaled down, and no other node exists.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::state::peers::Census;

/// How long a DNS answer may be out of date. The usual caches of Kubernetes keep one for 30 s.
pub(super) const DNS_STALE_MAX: Duration = Duration::from_secs(45);

/// Whether a seed is a host name that may stand for the whole cluster, unlike an address or a name of this `node`.
pub(super) fn may_list_all_nodes(seed: &str, node: &str) -> bool {
    let host = seed.split(['.', ':']).next().unwrap_or_default();
    seed.parse::<SocketAddr>().is_err() && host != "localhost" && host != node
}

/// What a starting node knows about its cluster besides the [`Census`].
#[derive(Debug)]
pub(super) struct Quorum {
    ordinal: u16,
    /// Whether a seed is a host name, so that the list of nodes comes from DNS.
    uses_dns: bool,
    started: Instant,
    /// Since when the seeds have listed only nodes that are present.
    complete_since: Option<Instant>,
}

impl Quorum {
    pub(super) fn new(ordinal: u16, uses_dns: bool, now: Instant) -> Quorum {
        Quorum { ordinal, uses_dns, started: now, complete_since: None }
    }

    /// Checks whether the nodes in `census` may form a cluster. `remembered` is the size that the data directory records.
    ///
    /// # Errors
    /// What the node waits for, and why.
    pub(super) fn check(&mut self, census: &Census, remembered: Option<usize>, now: Instant) -> Result<(), String> {
        let Some(seeds) = &census.seeds else { return Err("waiting for the seeds to resolve".to_owned()) };
        let present = census.present.len();
        let is_complete = seeds.is_complete() && (1..=present).contains(&seeds.listed);
        self.complete_since = is_complete.then(|| self.complete_since.unwrap_or(now));
        let is_settled = self.complete_since.is_some_and(|since| now >= since + DNS_STALE_MAX);
        // At most one group of nodes includes ordinal 0, even if each gets another answer from DNS.
        let is_whole_set = self.uses_dns && seeds.lists_self && census.present.first() == Some(&0);
        if is_settled && (is_whole_set || present >= census.expected()) {
            return Ok(());
        }
        let (size, source) = self.size(census, remembered, now);
        // A name that does not resolve can stand for any number of nodes.
        let needed = (size / 2 + 1).max(if seeds.unresolved.is_empty() { 1 } else { 2 });
        if present >= needed {
            return Ok(());
        }
        let waiting =
            format!("waiting for peers: {present} of {size} nodes ({source}) are present and {needed} are needed");
        Err([waiting].into_iter().chain(census.seed_problems()).collect::<Vec<_>>().join("; "))
    }

    /// The size of the cluster, and the source of that number.
    fn size(&self, census: &Census, remembered: Option<usize>, now: Instant) -> (usize, &'static str) {
        // The ordinals of a StatefulSet have no gaps. Other deployments number their nodes freely, so the ordinal counts
        // only while no better source can be trusted.
        let trusts_ordinal = self.uses_dns && remembered.is_none() && now < self.started + DNS_STALE_MAX;
        let sources = [
            (if trusts_ordinal { usize::from(self.ordinal) + 1 } else { 0 }, "implied by this node's ordinal"),
            (remembered.unwrap_or(0), "the size of the cluster when this node last ran"),
            (census.expected(), "listed by the seeds"),
            (census.configured, "cluster.expected_nodes"),
        ];
        sources.into_iter().max_by_key(|(size, _)| *size).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesh::SeedStatus;

    use super::*;
    use crate::runtime::clock;

    /// Three nodes are configured. The seed lists the `present` nodes and `unreached` others.
    fn census(present: &[u16], unreached: u16) -> Census {
        let mut seeds = SeedStatus::default();
        (seeds.listed, seeds.lists_self) = (present.len() + usize::from(unreached), true);
        seeds.unreached = (0..unreached).map(|port| ([10, 0, 0, 1], port).into()).collect();
        Census { present: present.to_vec(), configured: 3, seeds: Some(Arc::new(seeds)) }
    }

    /// Whether the last present node starts at once, and whether it starts when DNS can no longer be stale.
    fn starts(census: &Census, remembered: Option<usize>) -> (bool, bool) {
        let now = clock::now();
        let mut quorum = Quorum::new(*census.present.last().unwrap(), true, now);
        (quorum.check(census, remembered, now).is_ok(), quorum.check(census, remembered, now + DNS_STALE_MAX).is_ok())
    }

    #[test]
    fn a_majority_starts_and_a_minority_never_does() {
        assert_eq!(starts(&census(&[1, 2], 1), Some(3)), (true, true));
        assert_eq!(starts(&census(&[0], 2), Some(3)), (false, false));
        assert_eq!(starts(&census(&[2], 0), None), (false, false));
    }

    #[test]
    fn half_of_a_cluster_that_was_scaled_up_is_no_majority() {
        assert_eq!(starts(&census(&[0, 1, 2], 3), None), (false, false), "the seed lists six");
        assert!(!starts(&census(&[0, 1, 2], 0), Some(6)).0, "the volume remembers six");
        assert!(!starts(&census(&[3, 4, 5], 0), None).0, "the ordinal implies six");
        assert!(starts(&census(&[0, 1, 2, 5], 2), Some(6)).0);
    }

    #[test]
    fn a_cluster_that_was_scaled_down_starts_when_dns_has_settled() {
        assert_eq!(starts(&census(&[0], 0), Some(3)), (false, true));
        assert_eq!(starts(&census(&[0, 1, 2], 0), Some(10)), (false, true));
        assert_eq!(starts(&census(&[101, 102], 1), None), (false, true), "ordinals with gaps");
    }

    #[test]
    fn peers_that_replied_once_but_are_gone_do_not_count_as_a_scale_down() {
        let census = Census { present: vec![0], ..census(&[0, 1, 2, 3, 4], 0) };
        assert_eq!(starts(&census, Some(5)), (false, false));
    }

    #[test]
    fn a_name_of_this_node_does_not_list_the_cluster() {
        assert!(may_list_all_nodes("starling-headless:3002", "starling-0"));
        for seed in ["gw-0.internal:3002", "gw-0:3002", "localhost:3002", "10.0.0.1:3002"] {
            assert!(!may_list_all_nodes(seed, "gw-0"), "{seed}");
        }
    }

    #[test]
    fn a_seed_that_does_not_resolve_keeps_a_single_node_waiting() {
        let mut seeds = SeedStatus::default();
        seeds.unresolved.push(("typo:3002".to_owned(), "no such name".to_owned()));
        let census = Census { present: vec![0], configured: 1, seeds: Some(Arc::new(seeds)) };
        assert_eq!(starts(&census, None), (false, false));
    }
}
