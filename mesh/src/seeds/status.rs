//! What the seeds last resolved to, and which of those addresses belong to known nodes.

use std::{cmp::Reverse, collections::BTreeSet, net::SocketAddr};

/// A seed and its addresses, or the reason why it has none.
pub(crate) type Resolution = (String, Result<Vec<SocketAddr>, String>);

/// The result of the last resolution of the seeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeedStatus {
    /// The seeds that did not resolve, each with the reason.
    pub unresolved: Vec<(String, String)>,
    /// The number of addresses that the other seeds resolved to. A name with both IPv4 and IPv6 addresses lists each
    /// node twice, so only one of its families counts.
    pub listed: usize,
    /// The listed addresses at which no node of this cluster has replied.
    pub unreached: Vec<SocketAddr>,
    /// The listed addresses at which a node has another cluster key.
    pub rejecting: Vec<SocketAddr>,
    /// The listed addresses at which a node has the same key, but belongs to another service.
    pub foreign: Vec<SocketAddr>,
    /// Whether an address of this node is listed.
    pub lists_self: bool,
}

impl SeedStatus {
    /// Summarizes `resolutions`, given this node's `own` addresses and those at which peers were `reached`.
    pub(super) fn new(
        resolutions: &[Resolution],
        own: &BTreeSet<SocketAddr>,
        reached: &BTreeSet<SocketAddr>,
    ) -> SeedStatus {
        let is_unreached = |addr: &SocketAddr| !own.contains(addr) && !reached.contains(addr);
        let (mut listed, mut unresolved) = (BTreeSet::new(), Vec::new());
        for (seed, result) in resolutions {
            match result {
                Ok(addresses) => {
                    let (v4, v6): (Vec<SocketAddr>, _) = addresses.iter().partition(|addr| addr.is_ipv4());
                    let families = [v4, v6].into_iter().filter(|family| !family.is_empty());
                    let unreached = |family: &[SocketAddr]| family.iter().filter(|addr| is_unreached(addr)).count();
                    let best = families.min_by_key(|family| (Reverse(family.len()), unreached(family)));
                    listed.extend(best.unwrap_or_default());
                }
                Err(reason) => unresolved.push((seed.clone(), reason.clone())),
            }
        }
        let lists_self = !listed.is_disjoint(own);
        SeedStatus {
            unresolved,
            lists_self,
            rejecting: Vec::new(),
            foreign: Vec::new(),
            listed: listed.len(),
            unreached: listed.into_iter().filter(is_unreached).collect(),
        }
    }

    /// Whether every seed resolved and every listed address has replied.
    pub fn is_complete(&self) -> bool {
        self.unresolved.is_empty() && self.unreached.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses<T: FromIterator<SocketAddr>>(texts: &[&str]) -> T {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_dual_stack_name_lists_each_node_once() {
        let found = addresses(&["10.0.0.1:7", "10.0.0.2:7", "10.0.0.3:7", "[fd00::1]:7", "[fd00::2]:7", "[fd00::3]:7"]);
        let resolutions = [("gw:7".to_owned(), Ok(found)), ("typo:7".to_owned(), Err("no such name".to_owned()))];
        let status = SeedStatus::new(&resolutions, &addresses(&["[fd00::1]:7"]), &addresses(&["[fd00::2]:7"]));
        assert_eq!((status.listed, status.lists_self, status.unresolved.len()), (3, true, 1));
        assert_eq!(status.unreached, addresses::<Vec<_>>(&["[fd00::3]:7"]));
    }

    #[test]
    fn the_family_that_lists_more_nodes_counts() {
        let found = addresses(&["10.0.0.1:7", "10.0.0.2:7", "10.0.0.3:7", "[fd00::1]:7"]);
        let status = SeedStatus::new(&[("gw:7".to_owned(), Ok(found))], &addresses(&["[fd00::1]:7"]), &BTreeSet::new());
        assert_eq!((status.listed, status.is_complete()), (3, false));
    }
}
