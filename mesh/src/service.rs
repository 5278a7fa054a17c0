//! Keeps two services apart that have the same cluster key, when one gets an address that the other's seeds still list.
//!
//! Invariants:
//! - Both nodes decide from the same two hellos, so neither links a node that refuses it.
//! - A link is refused only if the nodes share no seed, the seeds of each list that node itself, and the seeds of one
//!   do not list the other node. A service can therefore change its name in a rolling deploy.

use std::{collections::BTreeSet, net::SocketAddr};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    close::CloseCode,
    wire::control::{Listing, MAX_SEEDS, SeedDigest, SeedSummary},
};

/// This node's seeds, and the addresses that they list.
#[derive(Debug)]
pub(crate) struct Service {
    seeds: Vec<SeedDigest>,
    /// `None` before the first resolution.
    listed: Option<BTreeSet<SocketAddr>>,
    lists_self: bool,
}

impl Service {
    /// `None` if the seeds do not fit into a hello.
    pub(crate) fn new(seeds: &[String]) -> Option<Service> {
        let digest = |seed: &String| {
            let [digest @ .., _, _, _, _] =
                xxh3_64(seed.to_ascii_lowercase().replace(".:", ":").as_bytes()).to_be_bytes();
            digest
        };
        (seeds.len() <= MAX_SEEDS).then(|| Service {
            seeds: seeds.iter().map(digest).collect(),
            listed: None,
            lists_self: false,
        })
    }

    /// The service after a resolution of its seeds. `own` has the addresses of this node.
    pub(crate) fn resolved(&self, listed: BTreeSet<SocketAddr>, own: &BTreeSet<SocketAddr>) -> Service {
        Service { seeds: self.seeds.clone(), lists_self: !listed.is_disjoint(own), listed: Some(listed) }
    }

    /// The summary in the hello for the node at `peer`.
    pub(crate) fn summary_for(&self, peer: SocketAddr) -> SeedSummary {
        let listing = match &self.listed {
            None => Listing::Unresolved,
            Some(_) if !self.lists_self => Listing::WithoutSender,
            Some(listed) if listed.contains(&SocketAddr::new(peer.ip().to_canonical(), peer.port())) => Listing::Both,
            Some(_) => Listing::WithoutReceiver,
        };
        SeedSummary { listing, seeds: self.seeds.clone() }
    }
}

/// The code and the reason with which both nodes close their connection, if they must not link now.
pub(crate) fn refusal(ours: &SeedSummary, theirs: &SeedSummary) -> Option<(CloseCode, &'static str)> {
    let either = |listing| ours.listing == listing || theirs.listing == listing;
    if either(Listing::WithoutSender) || ours.seeds.iter().any(|seed| theirs.seeds.contains(seed)) {
        None
    } else if either(Listing::Unresolved) {
        Some((CloseCode::Unresolved, "the seeds have not been resolved yet"))
    } else {
        either(Listing::WithoutReceiver).then_some((CloseCode::OtherService, "the seeds differ, and list other nodes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The summary that one of the nodes 1 and 2 sends to the other.
    fn summary(node: u8, (seeds, listed): (&str, Option<&[u8]>)) -> SeedSummary {
        let address = |host: &u8| SocketAddr::from(([10, 0, 0, *host], 7));
        let mut service = Service::new(&Vec::from_iter(seeds.split(',').map(|host| format!("{host}:7")))).unwrap();
        if let Some(listed) = listed {
            service = service.resolved(listed.iter().map(address).collect(), &[address(&node)].into());
        }
        service.summary_for(format!("[::ffff:10.0.0.{}]:7", 3 - node).parse().unwrap())
    }

    #[test]
    fn a_link_is_refused_only_if_all_three_conditions_hold() {
        let verdict = |second| {
            let (first, second) = (summary(1, ("staff", Some(&[1, 2]))), summary(2, second));
            assert_eq!(refusal(&first, &second), refusal(&second, &first));
            refusal(&first, &second).map(|(code, _)| code)
        };
        assert_eq!(verdict(("shop", Some(&[2, 3]))), Some(CloseCode::OtherService));
        assert_eq!(verdict(("shop,Staff.", Some(&[2, 3]))), None);
        assert_eq!(verdict(("shop", Some(&[3]))), None);
        assert_eq!(verdict(("shop", Some(&[1, 2]))), None);
        assert_eq!(verdict(("shop", None)), Some(CloseCode::Unresolved));
        assert_eq!(verdict(("staff", None)), None);
    }
}
