//! Keeps stores that cannot be used, so that an operator can examine them.
//!
//! Invariants:
//! - Moving a store aside is one rename: the files are whole in one place or the other.
//! - At most [`STORES_MAX`] stores are kept. They count against `max_bytes`, and are deleted when history needs their
//!   space.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::fsutil;

const PREFIX: &str = "quarantine-";
const STORES_MAX: usize = 2;

/// Moves `store` to the next free `quarantine-<n>` in `dir` and returns that path. A store that is larger than
/// `max_bytes` is deleted there at once.
pub(crate) fn move_aside(dir: &Path, store: &Path, max_bytes: u64) -> io::Result<PathBuf> {
    let number = fsutil::numbered(dir, PREFIX)?.last().map_or(1, |(newest, _)| newest.saturating_add(1));
    let path = dir.join(format!("{PREFIX}{number}"));
    fs::rename(store, &path)?;
    while (fsutil::numbered(dir, PREFIX)?.len() > STORES_MAX || bytes(dir) > max_bytes) && delete_oldest(dir) {}
    Ok(path)
}

/// The size of all quarantined stores.
pub(crate) fn bytes(dir: &Path) -> u64 {
    fsutil::numbered(dir, PREFIX).into_iter().flatten().map(|(_, path)| fsutil::size(&path)).sum()
}

/// Deletes the oldest quarantined store. Returns false if there is none or it cannot be deleted.
pub(crate) fn delete_oldest(dir: &Path) -> bool {
    let Some((_, path)) = fsutil::numbered(dir, PREFIX).into_iter().flatten().next() else { return false };
    let quarantine = path.display();
    fsutil::remove(&path)
        .inspect(|()| tracing::info!(%quarantine, "a quarantined store was deleted to make room"))
        .inspect_err(|error| tracing::warn!(%error, %quarantine, "a quarantined store cannot be deleted"))
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quarantined(dir: &Path, bytes: usize, max_bytes: u64) -> PathBuf {
        let store = dir.join("store");
        fs::create_dir_all(store.join("blobs")).unwrap();
        fs::write(store.join("blobs/file"), vec![0; bytes]).unwrap();
        move_aside(dir, &store, max_bytes).unwrap()
    }

    fn left(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn the_newest_two_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        (0..4).for_each(|_| drop(quarantined(dir.path(), 10, 1000)));
        assert_eq!(left(dir.path()), ["quarantine-3", "quarantine-4"]);
    }

    #[test]
    fn the_oldest_stores_are_deleted_to_stay_within_max_bytes() {
        let dir = tempfile::tempdir().unwrap();
        quarantined(dir.path(), 600, 1000);
        quarantined(dir.path(), 600, 1000);
        assert_eq!(left(dir.path()), ["quarantine-2"]);
        assert!(!quarantined(dir.path(), 1001, 1000).exists());
        assert_eq!(left(dir.path()), [""; 0]);
    }
}
