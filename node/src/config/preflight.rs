//! Startup checks that this machine can run the configured node. They run before anything else starts.
//!
//! Invariants: every error states what to change. A default value is never a reason to refuse to start.

use std::{collections::BTreeMap, fs};

use crate::{
    config::{NodeConfig, Origin, StoreKind},
    platform,
};

/// The file that records which node owns a data directory.
const OWNER_FILE: &str = "node";

/// A reason why the node cannot start, and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{found}: {remedy}")]
pub(crate) struct PreflightError {
    pub(crate) found: String,
    pub(crate) remedy: String,
}

/// Raises the open file limit to its maximum, because every connection needs a file descriptor.
///
/// # Errors
/// `limits.connections` is set explicitly and exceeds the open file limit.
pub(crate) fn descriptors(config: &NodeConfig, origins: &BTreeMap<String, Origin>) -> Result<(), PreflightError> {
    check_file_limit(
        platform::raise_open_file_limit().unwrap_or(u64::MAX),
        config.limits.connections as u64,
        origins.contains_key("limits.connections"),
    )
}

fn check_file_limit(limit: u64, connections: u64, configured: bool) -> Result<(), PreflightError> {
    if limit >= connections || !configured {
        return Ok(());
    }
    Err(PreflightError {
        found: format!("limits.connections is {connections}, and {limit} files may be open, each connection being one"),
        remedy:
            "raise the limit (LimitNOFILE= in systemd, ulimit -Hn in a shell, the runtime's for a container), or lower \
                limits.connections"
                .to_owned(),
    })
}

/// Checks that the data directory belongs to this node or is unclaimed.
///
/// # Errors
/// The directory belongs to another node. Starting with that node's state would mislead peers about which data this
/// node holds.
pub(crate) fn volume(config: &NodeConfig) -> Result<(), PreflightError> {
    let (dir, ordinal, node) = (&config.store.dir, config.cluster.ordinal, &config.cluster.node);
    let file = dir.join(OWNER_FILE);
    match volume_owner(config) {
        Some((owner, name)) if owner != ordinal => Err(PreflightError {
            found: format!("{} belongs to node {owner} ({name}), and this is node {ordinal} ({node})", dir.display()),
            remedy: format!(
                "give each node a volume of its own in store.dir; if this node's ordinal has changed \
                 permanently, delete {}",
                file.display()
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

/// The number and the name of the node that has claimed the data directory. Read errors are ignored, because the store
/// reports disk problems.
pub(super) fn volume_owner(config: &NodeConfig) -> Option<(u16, String)> {
    let text = has_volume(config).then(|| fs::read_to_string(config.store.dir.join(OWNER_FILE)))?.ok()?;
    let (number, name) = text.trim_end().split_once(' ')?;
    Some((number.parse().ok()?, name.to_owned()))
}

/// Records this node as the owner of the data directory. Write errors are ignored, because the store reports disk
/// problems.
pub(crate) fn claim_volume(config: &NodeConfig) {
    if has_volume(config) {
        let own = format!("{} {}\n", config.cluster.ordinal, config.cluster.node);
        let _ = fs::write(config.store.dir.join(OWNER_FILE), own);
    }
}

/// Whether the data directory records its owning node, which is so only for a clustered node with a disk store.
fn has_volume(config: &NodeConfig) -> bool {
    config.has_mesh() && config.store.kind == StoreKind::Sled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    #[test]
    fn only_an_explicit_connection_limit_must_fit_the_file_limit() {
        assert_eq!(check_file_limit(1_000, 1_000, true), Ok(()));
        assert_eq!(check_file_limit(1_000, 20_000, false), Ok(()));
        let why = check_file_limit(1_000, 1_001, true).unwrap_err();
        assert_eq!(why.found, "limits.connections is 1001, and 1000 files may be open, each connection being one");
    }

    #[test]
    fn a_volume_belongs_to_the_node_that_first_used_it() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
        let config = |node: &str| {
            let set = |name: &str, value: &str| (format!("STARLING_{name}"), value.to_owned());
            let environment = vec![
                set("CLUSTER__NODE", node),
                set("CLUSTER__KEY_FILE", &key.display().to_string()),
                set("STORE__DIR", &dir.path().display().to_string()),
            ];
            let loaded = NodeConfig::load(&Sources { environment, ..Sources::of_text(None) }, "");
            loaded.unwrap_or_else(|problems| panic!("{problems:?}"))
        };
        assert_eq!(volume(&config("gw-0")), Ok(()));
        claim_volume(&config("gw-1"));
        assert_eq!(volume(&config("gw-1")), Ok(()));
        let why = volume(&config("gw-0")).unwrap_err().to_string();
        assert!(why.contains("belongs to node 1 (gw-1), and this is node 0 (gw-0): give each node"), "{why}");
        assert_eq!(volume(&config("renamed-1")), Ok(()));
        fs::write(dir.path().join(OWNER_FILE), "garbage").unwrap();
        assert_eq!(volume(&config("gw-0")), Ok(()));
    }
}
