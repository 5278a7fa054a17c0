//! Signs requests to the backend with a shared secret, so that the backend can authenticate them.
//!
//! `backend.secret_file` holds the secret. If a file of the same name with the suffix `.previous` exists, requests are
//! also signed with its secret. This allows rotation while both sides run: the backend finds a valid signature with
//! either secret.
//!
//! Invariants: secrets never appear in messages, and unusable files leave the current secrets in place.

use std::{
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

/// The secrets that sign requests to the backend.
pub(super) struct Secret {
    file: PathBuf,
    /// The current secret, followed by the previous one if there is one.
    keys: ArcSwap<Vec<Vec<u8>>>,
}

impl Secret {
    /// Reads the secret files.
    ///
    /// # Errors
    /// A message that names the unusable file and the reason.
    pub(super) fn read(file: PathBuf) -> Result<Secret, String> {
        let keys = ArcSwap::from_pointee(read(&file)?);
        Ok(Secret { file, keys })
    }

    /// Rereads the secret files. Returns whether the secrets changed.
    ///
    /// # Errors
    /// As for [`Secret::read`]. The old secrets stay in use.
    pub(super) fn reload(&self) -> Result<bool, String> {
        let found = read(&self.file)?;
        let new = **self.keys.load() != found;
        if new {
            self.keys.store(Arc::new(found));
        }
        Ok(new)
    }

    /// Builds the timestamp and signature headers for a body sent at `second` (Unix time).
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
        // Hexadecimal digits are always a valid header value.
        if let Ok(signatures) = HeaderValue::try_from(signatures) {
            headers.insert(SIGNATURE, signatures);
        }
        headers
    }
}

/// Reads the current secret, then the previous one. A rotation writes `.previous` first, so this order never sees the
/// new secret alone.
fn read(file: &Path) -> Result<Vec<Vec<u8>>, String> {
    let mut keys = vec![read_key_file(file)?];
    if let Some(previous) = previous_of(file) {
        keys.push(read_key_file(&previous)?);
    }
    keys.dedup();
    Ok(keys)
}

fn mac(key: &[u8], second: u64, body: &[u8]) -> [u8; 32] {
    // HMAC accepts keys of any length, so this cannot fail.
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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const OLD: &[u8] = b"an old shared secret, 32 bytes or longer";
    const NEW: &[u8] = b"a new shared secret, 32 bytes or longer\n";

    fn signature(headers: &HeaderMap) -> &str {
        headers["x-starling-signature"].to_str().unwrap()
    }

    /// The expected value comes from `printf '1700000000.{}' | openssl dgst -sha256 -hmac 'an old shared secret, 32
    /// bytes or longer'`.
    #[test]
    fn a_signature_matches_the_output_of_openssl() {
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
        assert_eq!(secret.reload(), Ok(true));
        assert_eq!(secret.reload(), Ok(false));
        let both = signature(&secret.sign(1, b"{}")).to_owned();
        assert!(both.starts_with("v1=") && both.ends_with(&format!(",{old}")), "{both}");
        fs::write(&file, "short").unwrap();
        assert!(secret.reload().unwrap_err().contains("holds 5 bytes"));
        assert_eq!(signature(&secret.sign(1, b"{}")), both, "the old secrets stay in use");
    }
}
