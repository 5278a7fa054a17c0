//! Explains why a certificate file or a key file is unusable.
//!
//! Invariant: no message contains any of the file's content.

use rustls_pki_types::{PrivateKeyDer, pem::Error};

use crate::files::key_file::contains;

/// Texts that identify a file of the wrong kind, each with its explanation.
const OTHER_CONTENT: [(&str, &str); 9] = [
    ("CERTIFICATE REQUEST-", "it is a signing request (CSR), from which an authority issues the certificate"),
    ("BEGIN PKCS7-", "it is PKCS #7; convert it with: openssl pkcs7 -print_certs -in FILE"),
    ("BEGIN TRUSTED CERTIFICATE-", "it has OpenSSL's trust settings; remove them with: openssl x509 -in FILE"),
    ("BEGIN OPENSSH ", "it is an OpenSSH key; convert it with: ssh-keygen -p -m PKCS8 -f FILE"),
    ("BEGIN DSA ", "it is a DSA key, which is not supported"),
    ("PUBLIC KEY-----", "it is a public key"),
    ("PRIVATE KEY-----", "it has a private key's marker; are cert and key swapped, or is the BEGIN line damaged?"),
    ("CERTIFICATE-----", "it has a certificate's marker; are cert and key swapped, or is the BEGIN line damaged?"),
    ("LS0tLS1CRUdJTi", "it is PEM in base64, as in a Kubernetes Secret; decode it with: base64 -d FILE"),
];

/// The object identifiers of unsupported keys, in DER.
const KEY_TYPES: [(&[u8], &str); 7] = [
    (b"\x06\x05\x2b\x81\x04\x00\x23", "a P-521 key"),
    (b"\x06\x05\x2b\x81\x04\x00\x0a", "a secp256k1 key"),
    (b"\x06\x09\x2b\x24\x03\x03\x02\x08\x01\x01", "a Brainpool key"),
    (b"\x06\x03\x2b\x65\x71", "an Ed448 key"),
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x01\x01", "a key with explicit curve parameters instead of a named curve"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "an RSA-PSS key"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01", OTHER_RSA),
];
const OTHER_RSA: &str = "an RSA key that is damaged, or has an unsupported size or exponent";

/// Why the PEM parser has failed on `content`.
pub(super) fn pem(content: &[u8], error: &Error) -> &'static str {
    if content.is_empty() {
        "the file is empty"
    } else if matches!(error, Error::NoItemsFound) {
        let other = OTHER_CONTENT.iter().find(|(text, _)| contains(content, text));
        other.map_or("its -----BEGIN line is missing", |(_, explanation)| explanation)
    } else if matches!(error, Error::MissingSectionEnd { .. }) {
        "an -----END line is missing, so the file may be cut off"
    } else if matches!(error, Error::IllegalSectionStart { .. }) {
        "a BEGIN line does not end in five dashes"
    } else {
        "the text between BEGIN and END is not base64"
    }
}

/// Why a key cannot sign. Continues a sentence that begins with the file's name.
pub(super) fn unsupported_key(key: &PrivateKeyDer<'_>) -> String {
    let known = KEY_TYPES.iter().find(|(id, _)| key.secret_der().windows(id.len()).any(|part| part == *id));
    let other = if matches!(key, PrivateKeyDer::Pkcs1(_)) {
        OTHER_RSA
    } else {
        "a key that is damaged, lacks its public part, or has an unknown type"
    };
    let found = known.map_or(other, |(_, name)| name);
    format!("holds {found}; use RSA with 2048, 3072 or 4096 bits, ECDSA with P-256 or P-384, or Ed25519")
}
