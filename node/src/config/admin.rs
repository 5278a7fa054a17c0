//! `[admin]`: who may use the HTTP API, and whether the Admin UI is served.

use std::path::{Path, PathBuf};

use super::{read_key_file, value::choice};

/// `[admin]`
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Admin {
    /// Keys of the HTTP API. Without one it answers on loopback only, and whoever asks there may do everything.
    pub keys: Vec<ApiKey>,
    /// Whether the client port has the namespace of the Socket.IO Admin UI, for the holders of these keys.
    pub ui: bool,
}

/// One of `admin.keys`.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiKey {
    /// What its holders may do.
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
    /// What the holder of a key may do: each role includes those before it.
    Role {
        /// Look.
        Read = "read",
        /// Speak to clients.
        Publish = "publish",
        /// Change who is where and what is kept, and operate the cluster.
        Admin = "admin"
    }
}

impl Role {
    /// Whether it includes another.
    pub fn includes(self, other: Role) -> bool {
        self as u8 >= other as u8
    }
}

/// Reads a key of the HTTP API, which travels as the text of an HTTP header.
///
/// # Errors
/// A sentence that says why the file cannot serve; it holds nothing of the key.
pub fn read_api_key(path: &Path) -> Result<Vec<u8>, String> {
    let key = read_key_file(path)?;
    let sendable = key.iter().all(u8::is_ascii_graphic);
    if sendable { Ok(key) } else { Err(format!("{} holds bytes that no HTTP header can carry", path.display())) }
}

/// The namespace that the Admin UI connects to.
pub(crate) const ADMIN_UI_NAMESPACE: &str = "/admin";
