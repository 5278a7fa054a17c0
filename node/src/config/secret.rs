//! Reads secret files and checks their permissions.
//!
//! Invariants: a file's content never appears in a message. A key is validated before it is used.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::files::{key_file::without_bom, text};

/// Shortest key in bytes, after white space around it was removed.
pub(crate) const KEY_BYTES_MIN: usize = 32;

/// Minimum number of distinct bytes in a key. A random key has more, whether it is hexadecimal, base64 or raw.
const DIFFERENT_BYTES_MIN: usize = 8;

/// Maximum size of a key file. A longer file was probably named by mistake.
const KEY_FILE_BYTES_MAX: u64 = 64 * 1024;

/// Reads a key file: its raw bytes, without a byte order mark and surrounding white space.
///
/// # Errors
/// A message that names the file and why it is not a usable key.
pub(crate) fn read_key_file(path: &Path) -> Result<Vec<u8>, String> {
    let key = without_bom(&read(path)?).trim_ascii().to_vec();
    if key.iter().filter(|byte| **byte == 0).count() > key.len() / 3 {
        return Err(format!("{} has too many zero bytes for a key; if it is UTF-16, save it as UTF-8", path.display()));
    }
    check_key(&key).map_err(|why| format!("{} {why}", path.display()))?;
    Ok(key)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if bytes.len() as u64 > KEY_FILE_BYTES_MAX {
        return Err(format!("{} is too long for a key", path.display()));
    }
    Ok(bytes)
}

/// Checks that a key is long and varied enough.
///
/// # Errors
/// The reason, phrased to follow the name of the key's file or source.
pub(crate) fn check_key(key: &[u8]) -> Result<(), String> {
    if key.len() < KEY_BYTES_MIN {
        return Err(format!("holds {} bytes, a key needs {KEY_BYTES_MIN}", key.len()));
    }
    let different = key.iter().collect::<BTreeSet<_>>().len();
    if different < DIFFERENT_BYTES_MIN {
        return Err(format!("holds {different} different bytes only, which is easy to guess"));
    }
    Ok(())
}

/// The path of the `.previous` file, which holds a second accepted key during a rotation; `None` if it does not exist.
pub(crate) fn previous_of(path: &Path) -> Option<PathBuf> {
    let mut name = path.as_os_str().to_owned();
    name.push(".previous");
    let previous = PathBuf::from(name);
    // An unreadable file is not treated as missing, so that the caller's read reports the error.
    let missing = previous.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    (!missing).then_some(previous)
}

/// Reads a password file and trims white space. The strength of the password is not checked, because another system
/// defines it.
///
/// # Errors
/// A message that names the file and the cause.
pub(crate) fn read_password_file(path: &Path) -> Result<String, String> {
    let bytes = read(path)?;
    let password = text::decode(&bytes).map_err(|why| format!("{}: {why}", path.display()))?.trim_ascii().to_owned();
    if password.is_empty() { Err(format!("{} is empty", path.display())) } else { Ok(password) }
}

/// Whether every user of the machine can read the file; false if that cannot be known.
pub(super) fn is_world_readable(path: &Path) -> bool {
    const READ_BY_OTHERS: u32 = 0o004;
    fs::metadata(path).is_ok_and(|file| file.mode() & READ_BY_OTHERS != 0)
}
