//! The keys that tokens are verified with, from a key file or a JSON Web Key Set.
//!
//! All keys serve the configured algorithm; other keys of a set are skipped. A set that can be parsed always replaces
//! the previous one, even if it has no usable key, so that a withdrawn key stops working. Keys are never printed.

mod public_key;

use std::{fmt, path::Path};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    hmac,
    signature::{
        ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey, VerificationAlgorithm,
    },
};
use serde::Deserialize;

use crate::{
    config::{Algorithm, Jwt, KeySet, check_key, previous_of, read_key_file},
    files::{
        file_watch,
        key_file::{read_pem, without_bom},
        text,
    },
};

/// The keys that verify tokens.
#[derive(Debug, PartialEq)]
pub(crate) struct Keys {
    algorithm: Algorithm,
    /// The keys; `None` until the JSON Web Key Set has been fetched from the issuer's URL.
    keys: Option<Vec<Key>>,
}

/// The result of reading keys. A running node uses the keys even if there is a problem, which it logs.
pub(crate) struct LoadedKeys {
    pub(crate) keys: Keys,
    /// Why the key set has no usable key, or why a key was skipped.
    pub(crate) problem: Option<String>,
}

/// Why a signature is not accepted.
#[derive(Debug)]
pub(crate) enum Unverified {
    /// The issuer's key set has not been fetched yet.
    NoKeys,
    /// No key has the token's `kid`.
    UnknownKey,
    /// None of the candidate keys made the signature.
    Signature,
}

/// An HMAC secret, or a public key in the encoding that `ring` expects for its algorithm.
#[derive(PartialEq)]
struct Key {
    name: Option<String>,
    bytes: Vec<u8>,
}

/// How an algorithm verifies signatures: with a shared secret or with a public key.
enum Method {
    Secret(hmac::Algorithm),
    Public(&'static dyn VerificationAlgorithm),
}

impl Keys {
    /// Reads the files that the configuration names. Keys at a URL are not fetched here.
    ///
    /// # Errors
    /// A message that names the file and the cause. A set without a usable key is an error.
    pub(crate) fn read(jwt: &Jwt) -> Result<Keys, String> {
        Keys::reread(jwt)?.complete()
    }

    /// Rereads the key files of a running node.
    pub(crate) fn reread(jwt: &Jwt) -> Result<LoadedKeys, String> {
        let algorithm = jwt.algorithm;
        if let Some(KeySet::File(path)) = &jwt.jwks {
            return LoadedKeys::in_set(&file_watch::read(path)?, algorithm, &path.display().to_string());
        }
        let Some(path) = &jwt.key_file else {
            return Ok(LoadedKeys { keys: Keys { algorithm, keys: None }, problem: None });
        };
        let mut keys = of_file(path, algorithm)?;
        if let Some(previous) = previous_of(path) {
            keys.extend(of_file(&previous, algorithm)?);
        }
        Ok(LoadedKeys { keys: Keys { algorithm, keys: Some(keys) }, problem: None })
    }

    /// Parses a JSON Web Key Set and keeps the keys for `algorithm`.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn of_set(text: &[u8], algorithm: Algorithm) -> Result<Keys, String> {
        LoadedKeys::in_set(text, algorithm, "the set")?.complete()
    }

    /// Whether the issuer's key set has not been fetched yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.keys.is_none()
    }

    /// Whether there is a key for a token with this `kid`.
    pub(crate) fn has(&self, name: Option<&str>) -> bool {
        self.candidates(name).next().is_some()
    }

    fn candidates(&self, name: Option<&str>) -> impl Iterator<Item = &Key> {
        self.keys
            .iter()
            .flatten()
            .filter(move |key| key.name.is_none() || name.is_none() || key.name.as_deref() == name)
    }

    pub(crate) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Verifies a signature against the keys that match the key id `name`, or against all keys if there is no id.
    pub(crate) fn check(&self, name: Option<&str>, signed: &[u8], signature: &[u8]) -> Result<(), Unverified> {
        if self.is_pending() {
            return Err(Unverified::NoKeys);
        }
        if !self.has(name) {
            return Err(Unverified::UnknownKey);
        }
        let method = method(self.algorithm);
        let is_signed = self.candidates(name).any(|key| key.verifies(&method, signed, signature));
        if is_signed { Ok(()) } else { Err(Unverified::Signature) }
    }

    /// Signs `message` with the first key. `None` if that key is not a secret.
    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match (method(self.algorithm), self.keys.iter().flatten().next()) {
            (Method::Secret(algorithm), Some(key)) => {
                Some(hmac::sign(&hmac::Key::new(algorithm, &key.bytes), message).as_ref().to_vec())
            }
            (Method::Secret(_) | Method::Public(_), _) => None,
        }
    }
}

impl LoadedKeys {
    /// Parses a JSON Web Key Set. `source` names it in messages.
    pub(crate) fn in_set(bytes: &[u8], algorithm: Algorithm, source: &str) -> Result<LoadedKeys, String> {
        let json = text::decode(bytes).map_err(|why| format!("{source}: {why}"))?;
        let set: Set =
            serde_json::from_str(&json).map_err(|error| format!("{source} is not a JSON Web Key Set: {error}"))?;
        let (mut keys, mut problem) = (Vec::new(), None);
        for jwk in set.keys.iter().filter_map(|jwk| Jwk::deserialize(jwk).ok()) {
            let Some(bytes) = jwk.bytes_for(algorithm) else { continue };
            match algorithm.is_symmetric().then(|| check_key(&bytes)) {
                Some(Err(why)) => {
                    problem = Some(format!("{source} has a key {:?} that {why}", jwk.kid.unwrap_or_default()));
                }
                Some(Ok(())) | None => keys.push(Key { name: jwk.kid, bytes }),
            }
        }
        let problem =
            problem.or_else(|| keys.is_empty().then(|| format!("{source} holds no key for {}", algorithm.as_str())));
        Ok(LoadedKeys { keys: Keys { algorithm, keys: Some(keys) }, problem })
    }

    /// Returns the keys, or the problem as an error.
    pub(crate) fn complete(self) -> Result<Keys, String> {
        self.problem.map_or(Ok(self.keys), Err)
    }
}

impl Key {
    fn verifies(&self, method: &Method, message: &[u8], signature: &[u8]) -> bool {
        match method {
            Method::Secret(algorithm) => {
                hmac::verify(&hmac::Key::new(*algorithm, &self.bytes), message, signature).is_ok()
            }
            Method::Public(algorithm) => {
                UnparsedPublicKey::new(*algorithm, &self.bytes).verify(message, signature).is_ok()
            }
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("name", &self.name).finish_non_exhaustive()
    }
}

fn method(algorithm: Algorithm) -> Method {
    match algorithm {
        Algorithm::Hs256 => Method::Secret(hmac::HMAC_SHA256),
        Algorithm::Hs384 => Method::Secret(hmac::HMAC_SHA384),
        Algorithm::Hs512 => Method::Secret(hmac::HMAC_SHA512),
        Algorithm::Rs256 => Method::Public(&RSA_PKCS1_2048_8192_SHA256),
        Algorithm::Es256 => Method::Public(&ECDSA_P256_SHA256_FIXED),
        Algorithm::EdDsa => Method::Public(&ED25519),
    }
}

/// Reads the secret or the public keys in a file.
fn of_file(path: &Path, algorithm: Algorithm) -> Result<Vec<Key>, String> {
    let (name, algorithm_name) = (path.display(), algorithm.as_str());
    let keys = if algorithm.is_symmetric() {
        // A public key is known to everyone, so it must never be accepted as the secret.
        if let Some(kind) = public_key::recognize(without_bom(&file_watch::read(path)?)) {
            return Err(format!(
                "{name} holds {kind}, and {algorithm_name} needs a secret; is auth.jwt.algorithm another one?"
            ));
        }
        vec![read_key_file(path)?]
    } else {
        public_key::read(&read_pem(path)?, algorithm).map_err(|why| format!("{name} {why}"))?
    };
    Ok(keys.into_iter().map(|bytes| Key { name: None, bytes }).collect())
}

#[derive(Deserialize)]
struct Set {
    /// The keys, left as JSON and parsed one by one, so that an unsupported key does not invalidate the set (RFC 7517,
    /// 5).
    keys: Vec<serde_json::Value>,
}

/// One key of a JSON Web Key Set (RFC 7517, 4; RFC 7518, 6).
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    k: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl Jwk {
    /// The key in the encoding that `algorithm` needs. `None` if the key is for another algorithm or another use.
    fn bytes_for(&self, algorithm: Algorithm) -> Option<Vec<u8>> {
        let other = |actual: &Option<String>, wanted: &str| actual.as_deref().is_some_and(|actual| actual != wanted);
        if other(&self.usage, "sig") || other(&self.alg, algorithm.as_str()) {
            return None;
        }
        let part = |part: &Option<String>| URL_SAFE_NO_PAD.decode(part.as_deref()?.trim_end_matches('=')).ok();
        match (algorithm, self.kty.as_str(), self.crv.as_deref()) {
            (Algorithm::Hs256 | Algorithm::Hs384 | Algorithm::Hs512, "oct", _) => part(&self.k),
            (Algorithm::Rs256, "RSA", _) => Some(rsa_key(&part(&self.n)?, &part(&self.e)?)),
            (Algorithm::Es256, "EC", Some("P-256")) => Some([vec![4], part(&self.x)?, part(&self.y)?].concat()),
            (Algorithm::EdDsa, "OKP", Some("Ed25519")) => part(&self.x),
            _ => None,
        }
    }
}

/// Encodes an RSAPublicKey in DER (RFC 8017, A.1.1).
fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_bigint_bytes(modulus, true);
            fields.next().write_bigint_bytes(exponent, true);
        });
    })
}
