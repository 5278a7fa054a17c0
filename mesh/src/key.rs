//! The cluster key, from which every other secret of the cluster is derived.
//!
//! A key has at least 32 bytes, which must not all be equal. It is never printed. Different labels derive unrelated
//! secrets.

use hkdf::Hkdf;
use sha2::Sha256;

use crate::KeyError;

/// The minimum length of the key material in bytes.
const MIN_BYTES: usize = 32;

/// The secret all nodes of a cluster share.
#[derive(Clone)]
pub struct ClusterKey(Hkdf<Sha256>);

impl ClusterKey {
    /// Creates a key from the contents of a key file, ignoring surrounding white space.
    pub fn from_bytes(bytes: &[u8]) -> Result<ClusterKey, KeyError> {
        let material = bytes.trim_ascii();
        if material.len() < MIN_BYTES {
            return Err(KeyError::TooShort(material.len()));
        }
        if material.iter().all(|byte| Some(byte) == material.first()) {
            return Err(KeyError::Weak);
        }
        Ok(ClusterKey(Hkdf::new(Some(b"starling-cluster/1"), material)))
    }

    /// The 32-byte secret named `label`; the same on every node (HKDF-SHA256, RFC 5869).
    pub fn derive(&self, label: &str) -> [u8; 32] {
        let mut secret = [0; 32];
        // Expansion fails only for outputs longer than 255 hash lengths; this output is one hash length.
        let expanded = self.0.expand(label.as_bytes(), &mut secret);
        debug_assert!(expanded.is_ok());
        secret
    }

    /// A fingerprint that identifies the key without revealing it: 16 hexadecimal digits, the same on every node.
    pub fn name(&self) -> String {
        let secret = self.derive("mesh key name");
        secret[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterKey(redacted)")
    }
}

/// The keys that a node accepts from its peers: one, or two during a key rotation.
///
/// Nodes need not rotate at the same time. Each side of a handshake lists the keys that it accepts, and the other side
/// presents a certificate for the newest common key ([`crate::Mesh::rotate`]).
#[derive(Clone, Debug)]
pub struct ClusterKeys {
    /// The preferred key, used with every peer that accepts it.
    pub current: ClusterKey,
    /// An older key that is still accepted, and used with peers that lack the current one.
    pub previous: Option<ClusterKey>,
}

impl ClusterKeys {
    /// The keys, newest first.
    pub fn iter(&self) -> impl Iterator<Item = &ClusterKey> {
        std::iter::once(&self.current).chain(&self.previous)
    }
}

impl From<ClusterKey> for ClusterKeys {
    fn from(current: ClusterKey) -> ClusterKeys {
        ClusterKeys { current, previous: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"0123456789abcdef0123456789abcdef";

    #[test]
    fn white_space_around_a_key_does_not_change_it() {
        let plain = ClusterKey::from_bytes(KEY).unwrap();
        let padded = ClusterKey::from_bytes(b"  0123456789abcdef0123456789abcdef\r\n").unwrap();
        assert_eq!(plain.derive("x"), padded.derive("x"));
    }

    #[test]
    fn short_and_repeated_keys_are_refused() {
        assert_eq!(ClusterKey::from_bytes(b"short \n").unwrap_err(), KeyError::TooShort(5));
        assert_eq!(ClusterKey::from_bytes(&[0; 64]).unwrap_err(), KeyError::Weak);
    }

    #[test]
    fn labels_and_keys_give_different_secrets() {
        let key = ClusterKey::from_bytes(KEY).unwrap();
        let other = ClusterKey::from_bytes(b"0123456789abcdef0123456789abcdeF").unwrap();
        assert_ne!(key.derive("sid"), key.derive("ca"));
        assert_ne!(key.derive("sid"), other.derive("sid"));
    }

    #[test]
    fn the_name_of_a_key_is_stable() {
        let name = ClusterKey::from_bytes(KEY).unwrap().name();
        assert_eq!(name, "23c8641119eb3d08");
    }

    #[test]
    fn debug_shows_no_secret() {
        assert_eq!(format!("{:?}", ClusterKey::from_bytes(KEY).unwrap()), "ClusterKey(redacted)");
    }
}
