//! The parts of an instance's configuration that `starling doctor` checks.
//!
//! A supervisor sends them to that command, whose own variables and limits may differ. They include no secret.

use std::path::{self, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{NodeConfig, StoreKind};
use crate::platform;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outline {
    pub(crate) warnings: Vec<String>,
    pub(crate) seeds: Vec<String>,
    /// The files of each chain and its key.
    pub(crate) certificates: Vec<(PathBuf, PathBuf)>,
    /// The data directory and `store.max_bytes`, unless the store is in memory.
    pub(crate) store: Option<(PathBuf, u64)>,
    /// `limits.connections`, if it applies.
    pub(crate) connections: Option<usize>,
    /// The process's limit of open files.
    pub(crate) open_files: Option<u64>,
}

impl NodeConfig {
    pub(crate) fn outline(&self) -> Outline {
        let absolute = |path: &Path| path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let is_limited = !self.has_application() || self.is_set_by_operator("limits.connections");
        Outline {
            warnings: self.warnings.iter().map(ToString::to_string).collect(),
            seeds: self.cluster.seeds.iter().filter(|_| self.has_mesh()).cloned().collect(),
            certificates: self.certificate_files().map(|(cert, key)| (absolute(cert), absolute(key))).collect(),
            store: (self.store.kind != StoreKind::Memory).then(|| (absolute(&self.store.dir), self.store.max_bytes.0)),
            connections: is_limited.then_some(self.limits.connections),
            open_files: platform::open_file_limit(),
        }
    }

    /// The files of each configured chain and its key.
    pub(crate) fn certificate_files(&self) -> impl Iterator<Item = (&Path, &Path)> {
        [&self.server.tls, &self.server.admin_tls]
            .into_iter()
            .chain(&self.server.certificates)
            .filter_map(|files| files.paths())
    }
}
