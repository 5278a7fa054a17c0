//! The compact form of signed tokens (RFC 7515, 7.1): what was signed, and by whom.
//!
//! Written on `ring`, which TLS brings anyway. The crate for this (`jsonwebtoken` 12) would bring thirty others with a second set
//! of primitives, or a provider that is global to the process, which a library must not install in the program that embeds it.
//!
//! Invariants:
//! - the algorithm is the configured one: what a token says of it is compared, never followed;
//! - of a token's header nothing else is read than `alg`, `kid` and `crit`: a key that it brings along or points to (`jwk`, `jku`,
//!   `x5c`, `x5u`) does not exist here;
//! - claims are not parsed before the signature is verified.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use super::BadToken;
use crate::config::token_keys::Keys;

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// What whoever reads the token must understand; we understand nothing of the kind.
    crit: Option<IgnoredAny>,
}

/// The claims of a token that one of these keys signed, as they were signed.
pub(super) fn open(token: &str, keys: &Keys) -> Result<Vec<u8>, BadToken> {
    let (signed, signature) = token.rsplit_once('.').ok_or(BadToken::Malformed)?;
    let (header, claims) = signed.split_once('.').ok_or(BadToken::Malformed)?;
    let header = decode(header)?;
    let header: Header = serde_json::from_slice(&header).map_err(|_| BadToken::Malformed)?;
    if header.alg != keys.algorithm().as_str() {
        return Err(BadToken::Algorithm(keys.algorithm()));
    }
    if header.crit.is_some() {
        return Err(BadToken::Critical);
    }
    keys.check(header.kid.as_deref(), signed.as_bytes(), &decode(signature)?)?;
    decode(claims)
}

/// Whether a token is well-formed and has the right algorithm, but none of these keys is for it.
pub(super) fn lacks_key(token: &str, keys: &Keys) -> bool {
    let header = token.split_once('.').and_then(|(header, _)| serde_json::from_slice(&decode(header).ok()?).ok());
    header.is_some_and(|Header { alg, kid, .. }| alg == keys.algorithm().as_str() && !keys.has(kid.as_deref()))
}

/// A token with these claims; `None` where public keys are all there is.
pub(crate) fn seal(claims: &Value, keys: &Keys) -> Option<String> {
    let header = json!({"alg": keys.algorithm().as_str(), "typ": "JWT"});
    let [header, claims] = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = format!("{header}.{claims}");
    let signature = keys.sign(signed.as_bytes())?;
    Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// What a token says, header and claims, whoever made it: for people to read, and for nothing else.
pub(crate) fn unproven(token: &str) -> Option<(Value, Value)> {
    let mut parts = token.split('.').map(|part| serde_json::from_slice(&decode(part).ok()?).ok());
    parts.next().flatten().zip(parts.next().flatten())
}

fn decode(part: &str) -> Result<Vec<u8>, BadToken> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| BadToken::Malformed)
}
