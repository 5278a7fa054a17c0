//! A standalone node's copy of the users that are online, in one file for each bucket.
//!
//! The history of a bucket expires while the node is down. With the copy, the application still gets `offline` for the
//! users of a node that was down overnight.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::record::{Known, Status};
use crate::{config::StoreKind, logging::log_limit::warn_limited, shard::env::Env, state::replicated_set};

/// The least time between two writes of one file.
const INTERVAL: Duration = Duration::from_secs(10);

/// Whether the file of one bucket is current.
#[derive(Default)]
pub(super) struct Saved {
    is_stale: bool,
    written_at: Option<Instant>,
}

impl Saved {
    /// Reads a bucket's file. The copy may be behind, so every status in it is uncertain.
    pub(super) fn read(env: &Env, bucket: u8) -> Known {
        let users = folder(env).into_iter().flat_map(|folder| replicated_set::read(&folder, &bucket.to_string()));
        users.map(|user: String| (user.into(), Status::Uncertain)).collect()
    }

    pub(super) fn note_change(&mut self) {
        self.is_stale = true;
    }

    /// Writes the file on another thread, if that is due.
    pub(super) fn update(&mut self, env: &Env, bucket: u8, users: impl FnOnce() -> Vec<ByteString>, now: Instant) {
        if self.is_stale && self.written_at.is_none_or(|at| at + INTERVAL <= now) {
            *self = Saved { is_stale: false, written_at: Some(now) };
            if let Some(folder) = folder(env) {
                let users = users();
                tokio::task::spawn_blocking(move || write(&folder, bucket, &users));
            }
        }
    }

    /// Writes the file if it is not current. This blocks.
    pub(super) fn flush(&mut self, env: &Env, bucket: u8, users: &[ByteString]) {
        if let Some(folder) = folder(env).filter(|_| std::mem::take(&mut self.is_stale)) {
            write(&folder, bucket, users);
        }
    }
}

fn folder(env: &Env) -> Option<PathBuf> {
    let store = &env.settings.config.store;
    (env.context.mesh.is_none() && store.kind == StoreKind::Sled).then(|| store.dir.join("online"))
}

fn write(folder: &Path, bucket: u8, users: &[ByteString]) {
    let file = replicated_set::file(folder, &bucket.to_string());
    let names: Vec<&str> = users.iter().map(|user| &**user).collect();
    let written = if names.is_empty() {
        fs::remove_file(&file).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    } else {
        fs::create_dir_all(folder).and_then(|()| replicated_set::write(&names, &file))
    };
    if let Err(error) = written {
        warn_limited!(file = %file.display(), %error, "cannot save which users are online");
    }
}
