//! Verifies and signs tokens in the JWS compact serialization (RFC 7515, 7.1).
//!
//! This uses `ring`, which TLS already needs. The `jsonwebtoken` crate would add about thirty dependencies with a
//! second set of primitives, or require a process-wide crypto provider, which a library must not install in the program
//! that embeds it.
//!
//! Invariants:
//! - The algorithm is always the configured one. A token's `alg` is only compared with it.
//! - Only `alg`, `kid` and `crit` are read from the header. Keys that a token embeds or links to (`jwk`, `jku`, `x5c`,
//!   `x5u`) are ignored.
//! - Claims are not parsed before the signature is verified.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use protocol::socketio::Args;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use super::BadToken;
use crate::config::token_keys::Keys;

/// The deepest nesting in a header or in claims. `info` is passed to other clients and to the backend, whose parsers
/// may recurse.
const DEPTH_MAX: usize = 64;

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that the verifier must understand. None are supported, so a token with this field is rejected.
    crit: Option<IgnoredAny>,
}

/// Verifies a token's signature and returns the raw bytes of its claims.
pub(super) fn verify_signature(token: &str, keys: &Keys) -> Result<Vec<u8>, BadToken> {
    let (signed, signature) = token.rsplit_once('.').ok_or(BadToken::Malformed)?;
    let (header, claims) = signed.split_once('.').ok_or(BadToken::Malformed)?;
    let header = Some(decode(header)?).filter(|header| is_shallow(header)).ok_or(BadToken::Malformed)?;
    let header: Header = serde_json::from_slice(&header).map_err(|_| BadToken::Malformed)?;
    if header.alg != keys.algorithm().as_str() {
        return Err(BadToken::Algorithm(keys.algorithm()));
    }
    if header.crit.is_some() {
        return Err(BadToken::Critical);
    }
    keys.check(header.kid.as_deref(), signed.as_bytes(), &decode(signature)?)?;
    let too_deep = || BadToken::Claims(format!("its claims are nested more than {DEPTH_MAX} levels deep").into());
    Some(decode(claims)?).filter(|claims| is_shallow(claims)).ok_or_else(too_deep)
}

fn is_shallow(json: &[u8]) -> bool {
    Args::text(String::from_utf8_lossy(json).into_owned()).check_depth(DEPTH_MAX).is_ok()
}

/// Whether a token is well-formed and has the right algorithm, but none of `keys` matches its key id.
pub(super) fn lacks_key(token: &str, keys: &Keys) -> bool {
    let header = token.split_once('.').and_then(|(header, _)| serde_json::from_slice(&decode(header).ok()?).ok());
    header.is_some_and(|Header { alg, kid, .. }| alg == keys.algorithm().as_str() && !keys.has(kid.as_deref()))
}

/// Signs a token with these claims. `None` if only public keys are configured.
pub(crate) fn sign_token(claims: &Value, keys: &Keys) -> Option<String> {
    let header = json!({"alg": keys.algorithm().as_str(), "typ": "JWT"});
    let [header, claims] = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = format!("{header}.{claims}");
    let signature = keys.sign(signed.as_bytes())?;
    Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Decodes a token's header and claims without verifying them. Use the result only for display.
pub(crate) fn decode_unverified(token: &str) -> Option<(Value, Value)> {
    let mut parts = token.split('.').map(|part| serde_json::from_slice(&decode(part).ok()?).ok());
    parts.next().flatten().zip(parts.next().flatten())
}

fn decode(part: &str) -> Result<Vec<u8>, BadToken> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| BadToken::Malformed)
}
