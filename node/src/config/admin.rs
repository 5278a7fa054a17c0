//! `[admin]`: the keys of the HTTP API, and whether the Admin UI is served.

use std::path::{Path, PathBuf};

use super::{read_key_file, value::choice};

/// The `[admin]` section: API keys and the Admin UI.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Admin {
    /// Keys of the HTTP API. Without any, `serve` has the API on loopback only, with full access for every caller.
    pub keys: Vec<ApiKey>,
    /// Whether `starling start` also serves the API on loopback without keys, instead of generating keys.
    pub open: bool,
    /// Whether the client port serves the Socket.IO Admin UI namespace to holders of these keys.
    pub ui: bool,
}

/// One entry of `admin.keys`: an API key's file and its role.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiKey {
    /// The role that the key grants.
    pub role: Role,
    /// The file with the key.
    pub key_file: PathBuf,
}

impl Default for ApiKey {
    fn default() -> ApiKey {
        ApiKey { role: Role::Read, key_file: PathBuf::new() }
    }
}

choice! {
    /// The permissions of an API key.
    Role {
        /// Allows queries.
        Read = "read",
        /// Allows queries, publishing, and emitting to clients.
        Publish = "publish",
        /// Allows all that `Publish` does, and changing room membership and history, operating the cluster, and
        /// connecting as a worker.
        Admin = "admin",
        /// Allows connecting as a worker, and nothing else.
        Worker = "worker"
    }
}

impl Role {
    /// Whether this role includes `other`.
    pub fn includes(self, other: Role) -> bool {
        self == other || matches!((self, other), (Role::Admin, _) | (Role::Publish, Role::Read))
    }

    /// The effective role of a key that is listed with several `roles`: the most privileged. Any role of the HTTP API
    /// wins over `Worker`.
    pub(crate) fn highest(roles: impl Iterator<Item = Role>) -> Option<Role> {
        roles.max_by_key(|role| (role.includes(Role::Read), *role as u8))
    }
}

/// Reads a key of the HTTP API, which must be valid text for an HTTP header.
///
/// # Errors
/// A message that names the file and the cause. It never contains the key.
pub(crate) fn read_api_key(path: &Path) -> Result<Vec<u8>, String> {
    let key = read_key_file(path)?;
    let sendable = key.iter().all(u8::is_ascii_graphic);
    if sendable { Ok(key) } else { Err(format!("{} holds bytes that no HTTP header can carry", path.display())) }
}

/// The namespace that the Admin UI connects to.
pub(crate) const ADMIN_UI_NAMESPACE: &str = "/admin";
