//! What keeps this machine from running the node that the configuration describes, looked at before anything else starts.
//!
//! Invariants: every refusal says what to change; what was not written in the configuration is no reason to refuse.

use std::{collections::BTreeMap, fs};

use crate::config::{Config, Origin, StoreKind};

/// The file in a data directory that says whose it is.
const OWNER_FILE: &str = "node";

/// Why a node does not start here, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{found}: {to_do}")]
pub(crate) struct Obstacle {
    pub(crate) found: String,
    pub(crate) to_do: String,
}

/// Raises the limit of open files as far as it goes: every connection is one.
///
/// # Errors
/// As many connections as somebody wrote down can never be open.
pub(crate) fn descriptors(config: &Config, origins: &BTreeMap<String, Origin>) -> Result<(), Obstacle> {
    // Where it cannot be raised it is what it is.
    let limit = rlimit::increase_nofile_limit(u64::MAX).or_else(|_| rlimit::Resource::NOFILE.get_soft());
    judge(limit.unwrap_or(u64::MAX), config.limits.connections as u64, origins.contains_key("limits.connections"))
}

fn judge(limit: u64, connections: u64, written: bool) -> Result<(), Obstacle> {
    if limit >= connections || !written {
        return Ok(());
    }
    Err(Obstacle {
        found: format!("limits.connections is {connections}, and {limit} files may be open, each connection being one"),
        to_do:
            "raise the limit (LimitNOFILE= in systemd, ulimit -Hn in a shell, the runtime's for a container), or lower \
                limits.connections"
                .to_owned(),
    })
}

/// Whether the data directory is this node's, or nobody's yet.
///
/// # Errors
/// It is another node's: with its past this one would be believed where it should not, and not where it should.
pub(crate) fn volume(config: &Config) -> Result<(), Obstacle> {
    let (dir, ordinal, node) = (&config.store.dir, config.cluster.ordinal, &config.cluster.node);
    let file = dir.join(OWNER_FILE);
    // What cannot be read is the store's trouble, which says so.
    let text = if has_volume(config) { fs::read_to_string(&file).unwrap_or_default() } else { String::new() };
    match text.trim_end().split_once(' ') {
        Some((owner, name)) if owner.parse().is_ok_and(|owner: u16| owner != ordinal) => Err(Obstacle {
            found: format!("{} belongs to node {owner} ({name}), and this is node {ordinal} ({node})", dir.display()),
            to_do: format!(
                "give each node a volume of its own in store.dir; if this one got another number for good, delete {}",
                file.display()
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Writes down whose the data directory is. A disk that does not take it is the store's trouble, which says so.
pub(crate) fn claim_volume(config: &Config) {
    if has_volume(config) {
        let own = format!("{} {}\n", config.cluster.ordinal, config.cluster.node);
        let _ = fs::write(config.store.dir.join(OWNER_FILE), own);
    }
}

/// A node alone has nobody to be taken for.
fn has_volume(config: &Config) -> bool {
    config.is_clustered() && config.store.kind == StoreKind::Sled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, load};

    #[test]
    fn only_a_written_number_of_connections_has_to_fit() {
        assert_eq!(judge(1_000, 1_000, true), Ok(()));
        assert_eq!(judge(1_000, 20_000, false), Ok(()));
        let why = judge(1_000, 1_001, true).unwrap_err();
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
            let loaded = load(&Sources { environment, ..Sources::of_text(None) });
            loaded.unwrap_or_else(|problems| panic!("{problems:?}")).config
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
