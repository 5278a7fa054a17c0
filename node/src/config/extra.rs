//! The settings that [`Config`](super::Config) has no fields for.
//!
//! Programs outside this crate build `Config` and its sections with struct literals, so a new field would break them.
//! Further keys are read from the same sources into [`Extra`], whose fields have the paths of the keys. A running node
//! has them in `Settings::extra`.

use super::{Size, advertise::Advertise, workers::Workers};

/// The values of all keys that are marked `in extra` in the key table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Extra {
    pub(crate) cluster: ExtraCluster,
    pub(crate) compression: Compression,
    pub(crate) workers: Workers,
}

impl Extra {
    /// These settings with the values of `found` that can change while a node runs.
    pub(crate) fn merge_reloadable(&self, found: &Extra) -> Extra {
        Extra {
            cluster: found.cluster.clone(),
            compression: found.compression.clone(),
            workers: self.workers.merge_reloadable(&found.workers),
        }
    }
}

/// Further keys of `[cluster]`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExtraCluster {
    /// The smallest number of nodes with which the cluster is meant to run; 0 if unknown.
    pub(crate) expected_nodes: u16,
    /// `cluster.advertise` as it was written.
    pub(crate) advertise: Option<Advertise>,
}

/// `[compression]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Compression {
    /// Whether messages are compressed for clients that support it.
    pub(crate) enabled: bool,
    /// Smaller messages are sent uncompressed.
    pub(crate) threshold: Size,
}

impl Default for Compression {
    fn default() -> Compression {
        Compression { enabled: false, threshold: Size(1 << 10) }
    }
}
