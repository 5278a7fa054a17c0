//! The size of the cluster when this node last ran, recorded in its data directory.
//!
//! The file holds two numbers: the size, and the `cluster.expected_nodes` that was in force. A record that was made
//! under another configured number is ignored, because the operator has stated the size since.

use std::{fs, path::PathBuf};

use crate::config::{Store, StoreKind};

const FILE: &str = "cluster-size";

/// The record of one data directory.
#[derive(Debug)]
pub(super) struct LastSize {
    /// `None` for a store in memory.
    path: Option<PathBuf>,
    /// The size and the configured number.
    record: Option<(usize, usize)>,
}

impl LastSize {
    /// Reads the record. A missing or damaged file is no record.
    pub(super) fn read(store: &Store) -> LastSize {
        let path = (store.kind == StoreKind::Sled).then(|| store.dir.join(FILE));
        let text = path.as_ref().and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
        let numbers = text.trim().split_once(' ');
        LastSize { path, record: numbers.and_then(|(size, configured)| size.parse().ok().zip(configured.parse().ok())) }
    }

    /// The size, if it was recorded while `configured` nodes were expected.
    pub(super) fn get(&self, configured: usize) -> Option<usize> {
        self.record.filter(|(_, then)| *then == configured).map(|(size, _)| size)
    }

    /// Records the size if it has changed.
    pub(super) async fn set(&mut self, size: usize, configured: usize) {
        let changed = self.record.replace((size, configured)) != Some((size, configured));
        let Some(path) = self.path.clone().filter(|_| changed) else { return };
        let write = move || fs::write(path, format!("{size} {configured}\n"));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::warn!(%error, "cannot record the size of the cluster in the data directory");
        }
    }
}
