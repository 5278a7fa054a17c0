//! How a backend knows that a call is ours: each is signed with a secret that both sides hold (`interface.md` 2).
//!
//! `backend.secret_file` holds the secret; a file beside it whose name ends in `.previous`, if there is one, holds another
//! that calls are signed with as well, so that it can be changed while both sides run: whichever of them the backend knows,
//! it finds a signature made with it.
//!
//! Invariants: what the files hold is in no message; files that cannot serve change nothing.

use std::{
    fmt,
    fmt::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderName, HeaderValue};
use sha2::Sha256;

use crate::config::{previous_of, read_key_file};

const TIMESTAMP: HeaderName = HeaderName::from_static("x-starling-timestamp");
const SIGNATURE: HeaderName = HeaderName::from_static("x-starling-signature");

/// See the module.
pub(super) struct Secret {
    file: PathBuf,
    /// The current one first.
    keys: ArcSwap<Vec<Vec<u8>>>,
}

impl Secret {
    /// Reads the files.
    ///
    /// # Errors
    /// A sentence that says which file cannot serve, and why.
    pub(super) fn read(file: PathBuf) -> Result<Secret, String> {
        let keys = ArcSwap::from_pointee(read(&file)?);
        Ok(Secret { file, keys })
    }

    /// Looks at the files, and signs with what they hold from now on; whether it is new.
    ///
    /// # Errors
    /// As [`Secret::read`]. The old secrets go on.
    pub(super) fn look(&self) -> Result<bool, String> {
        let found = read(&self.file)?;
        let new = **self.keys.load() != found;
        if new {
            self.keys.store(Arc::new(found));
        }
        Ok(new)
    }

    /// The headers that prove a body, sent in this second of Unix time.
    pub(super) fn sign(&self, second: u64, body: &[u8]) -> HeaderMap {
        let keys = self.keys.load();
        let mut signatures = String::new();
        for key in keys.iter() {
            let between = if signatures.is_empty() { "v1=" } else { ",v1=" };
            signatures.push_str(between);
            put_hex(&mut signatures, &mac(key, second, body));
        }
        let mut headers = HeaderMap::new();
        headers.insert(TIMESTAMP, HeaderValue::from(second));
        // Hexadecimal digits can stand in a header.
        if let Ok(signatures) = HeaderValue::try_from(signatures) {
            headers.insert(SIGNATURE, signatures);
        }
        headers
    }
}

/// The current secret is read first: whoever replaces both writes `.previous` first, and no look sees the new one alone.
fn read(file: &Path) -> Result<Vec<Vec<u8>>, String> {
    let mut keys = vec![read_key_file(file)?];
    if let Some(previous) = previous_of(file) {
        keys.push(read_key_file(&previous)?);
    }
    keys.dedup();
    Ok(keys)
}

fn mac(key: &[u8], second: u64, body: &[u8]) -> [u8; 32] {
    // A key of any length will do: what is longer than a block is hashed first.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else { return [0; 32] };
    mac.update(second.to_string().as_bytes());
    mac.update(b".");
    mac.update(body);
    mac.finalize().into_bytes().into()
}

fn put_hex(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(out, "{byte:02x}");
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("file", &self.file).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const OLD: &[u8] = b"an old shared secret, 32 bytes or longer";
    const NEW: &[u8] = b"a new shared secret, 32 bytes or longer\n";

    fn signature(headers: &HeaderMap) -> &str {
        headers["x-starling-signature"].to_str().unwrap()
    }

    /// Made with `printf '1700000000.{}' | openssl dgst -sha256 -hmac 'an old shared secret, 32 bytes or longer'`.
    #[test]
    fn a_signature_is_what_other_programs_make_of_the_same_secret() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        fs::write(&file, OLD).unwrap();
        let headers = Secret::read(file).unwrap().sign(1_700_000_000, b"{}");
        assert_eq!(headers["x-starling-timestamp"], "1700000000");
        assert_eq!(signature(&headers), "v1=d5be73618536b10900943173cc4673036f4dfdde9b58301fbffdb95857e5ed41");
    }

    #[test]
    fn while_a_secret_is_changed_calls_are_signed_with_both() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        fs::write(&file, OLD).unwrap();
        let secret = Secret::read(file.clone()).unwrap();
        let old = signature(&secret.sign(1, b"{}")).to_owned();
        fs::write(dir.path().join("secret.previous"), OLD).unwrap();
        fs::write(&file, NEW).unwrap();
        assert_eq!(secret.look(), Ok(true));
        assert_eq!(secret.look(), Ok(false));
        let both = signature(&secret.sign(1, b"{}")).to_owned();
        assert!(both.starts_with("v1=") && both.ends_with(&format!(",{old}")), "{both}");
        fs::write(&file, "short").unwrap();
        assert!(secret.look().unwrap_err().contains("holds 5 bytes"));
        assert_eq!(signature(&secret.sign(1, b"{}")), both, "the old ones go on");
    }
}
