//! `--before`: measures an earlier build of Starling directly after the present one, in the same scenarios.
//!
//! Invariant: the earlier build's results are printed, and never written to a page.

use super::peers::Peer;
use super::suite::Measurement;
use crate::install;
use anyhow::{Context, Result, ensure};
use std::path::Path;

/// Follows the name of a peer in that of its earlier build.
const SUFFIX: &str = ", before";

/// Checks that `folder` has what the earlier builds of these peers need, and builds its npm package once. Returns its
/// absolute path.
pub(super) fn prepare(folder: &Path, peers: &[&Peer]) -> Result<&'static Path> {
    let folder = folder.canonicalize().with_context(|| format!("cannot find {}", folder.display()))?;
    ensure!(folder.join("starling").is_file(), "{} lacks `starling`", folder.display());
    if peers.iter().any(|peer| peer.program.has_workers()) {
        let has_packages = ["worker/js/src", "worker/python/src"].iter().all(|path| folder.join(path).is_dir());
        ensure!(has_packages, "{} lacks the `worker` folder of the earlier commit; see --help", folder.display());
        if !folder.join("worker/js/dist/cjs/package.json").is_file() {
            install::npm_build(folder.join("worker/js"))?;
        }
    }
    Ok(Box::leak(folder.into()))
}

/// The peers of a scenario, with the build in `folder` after each one that is Starling.
pub(super) fn with_earlier(peers: Vec<&'static Peer>, folder: &'static Path) -> Vec<&'static Peer> {
    let earlier = |peer: &Peer| -> Option<&'static Peer> {
        peer.program
            .is_node()
            .then(|| &*Box::leak(Box::new(Peer { name: name(peer).leak(), earlier_build: Some(folder), ..*peer })))
    };
    peers.into_iter().flat_map(|peer| [Some(peer), earlier(peer)]).flatten().collect()
}

/// The name of a peer's earlier build.
pub(super) fn name(peer: &Peer) -> String {
    format!("{}{SUFFIX}", peer.name)
}

pub(super) fn is_earlier(measurement: &Measurement) -> bool {
    measurement.peer.ends_with(SUFFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::{applications::SUITE, suite::Scenario};

    fn peers(scenario: &Scenario) -> Vec<&'static Peer> {
        SUITE.peers.iter().filter(|peer| scenario.is_for(peer)).collect()
    }

    #[test]
    fn only_starling_has_an_earlier_build_and_that_has_its_own_worker_packages() {
        let scenario = SUITE.scenarios.iter().find(|scenario| scenario.name == "Deploy").unwrap();
        let all = with_earlier(peers(scenario), Path::new("old"));
        let earlier = all.iter().map(|peer| is_earlier(&Measurement::of(scenario, peer, &().into())));
        assert_eq!(earlier.collect::<Vec<_>>(), [false, false, true]);
        assert_eq!(all[2].worker_packages(), Path::new("old/worker"));
        assert_eq!(all[1].worker_packages(), crate::run::root().join("worker"));
    }

    #[test]
    fn a_folder_without_worker_packages_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("starling"), "").unwrap();
        let error = prepare(folder.path(), &SUITE.peers.iter().collect::<Vec<_>>()).unwrap_err();
        assert!(error.to_string().contains("lacks the `worker` folder"), "{error}");
    }
}
