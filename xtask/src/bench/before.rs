//! `--before`: measures an earlier build of Starling directly after the present one, in the same scenarios.
//!
//! Invariant: the earlier build's results are printed, and never written to a page.

use super::peers::{Peer, Program};
use super::report::{median, short};
use super::script::SCRIPT;
use super::suite::{Measurement, Scenario};
use std::collections::BTreeSet;
use std::path::Path;

/// Follows the name of a peer in that of its earlier build.
const SUFFIX: &str = ", before";

/// The peers of a scenario, with the build in `folder` after each one that is Starling. Scenarios with resume are left
/// out, because the earlier build may lack it.
pub(super) fn with_earlier(
    scenario: &Scenario,
    peers: Vec<&'static Peer>,
    folder: &'static Path,
) -> Vec<&'static Peer> {
    let earlier = |peer: &Peer| -> Option<&'static Peer> {
        let takes_part = matches!(peer.program, Program::Starling | Program::Worker { resume: false });
        (takes_part && scenario.load[0] != SCRIPT).then(|| {
            let name = format!("{}{SUFFIX}", peer.name).leak();
            &*Box::leak(Box::new(Peer { name, earlier_build: Some(folder), ..*peer }))
        })
    };
    peers.into_iter().flat_map(|peer| [Some(peer), earlier(peer)]).flatten().collect()
}

pub(super) fn is_earlier(measurement: &Measurement) -> bool {
    measurement.peer.ends_with(SUFFIX)
}

/// A line for each scenario and peer that has an earlier build, with the medians of both builds.
pub(super) fn comparison(scenarios: &[&Scenario], measurements: &[Measurement]) -> Vec<String> {
    let mut lines = Vec::new();
    for scenario in scenarios {
        let runs = || measurements.iter().filter(|one| one.scenario == scenario.name);
        let value = |peer: &str, index| {
            median(runs().filter(|one| one.peer == peer).filter_map(|one| one.value(index)).collect()).map(short)
        };
        let peers: BTreeSet<&str> = runs().filter_map(|one| one.peer.strip_suffix(SUFFIX)).collect();
        for peer in peers {
            let changes = scenario.metrics.iter().enumerate().filter_map(|(index, metric)| {
                let (before, now) = (value(&format!("{peer}{SUFFIX}"), index)?, value(peer, index)?);
                Some(format!("{} {before} -> {now}", metric.heading))
            });
            lines.push(format!("{}, {peer}: {}", scenario.name, changes.collect::<Vec<_>>().join("; ")));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::single::SUITE;

    #[test]
    fn only_starling_is_compared_with_its_earlier_build() {
        let scenario = &SUITE.scenarios[0];
        let peers = SUITE.peers.iter().filter(|peer| ["socket.io", "starling"].contains(&peer.name)).collect();
        let measurements: Vec<Measurement> = with_earlier(scenario, peers, Path::new("old"))
            .into_iter()
            .zip([1.0, 2.0, 3.0])
            .map(|(peer, p50)| Measurement { values: vec![Some(p50)], ..Measurement::of(scenario, peer, &().into()) })
            .collect();
        assert_eq!(measurements.iter().map(is_earlier).collect::<Vec<_>>(), [false, false, true]);
        assert_eq!(comparison(&[scenario], &measurements), ["Steady rate, starling: p50 ms 3.00 -> 2.00"]);
    }
}
