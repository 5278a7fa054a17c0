//! Authenticates clients by JSON Web Token, as configured in `[auth]`, and admits anonymous clients where allowed.
//!
//! A token's signature is verified against the configured `Keys`, then its `Claims` are validated, then it is checked
//! against the revocations.
//!
//! Invariants:
//! - A client that presents a bad token is refused. It never falls back to anonymous access.
//! - Tokens never appear in logs or responses.
//! - A refusal's first words state whether the token is missing, expired, revoked or invalid. The reason follows.

pub(crate) mod handshake;
pub(crate) mod identity;

use std::{
    borrow::Cow,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use arc_swap::ArcSwap;
use http::{HeaderName, header};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::{
    auth::{
        handshake::{Handshake, SavedHandshake},
        identity::{Grant, Identity},
    },
    config::{
        Algorithm, Auth, Jwt, KeySet, NodeConfig,
        token_keys::{Keys, LoadedKeys, Unverified},
    },
    files::file_watch,
    formats::names::Names,
    metrics::{Hook, Metrics, TokenResult},
    policy::{
        Capability,
        refusal::{Code, Refused},
    },
    runtime::clock,
};

mod claims;
mod credentials;
pub(crate) mod issuer;
mod jws;
mod revoked;
#[cfg(test)]
mod tests;

pub(crate) use claims::{Claims, LEEWAY, MILLISECONDS};
pub(crate) use credentials::trim_token;
use issuer::Issuer;
pub(crate) use jws::{decode_unverified, sign_token};
pub(crate) use revoked::{Entry, RevocationScope, Revoked, Span};

pub(crate) struct Authenticator {
    auth: ArcSwap<Auth>,
    /// Whether the backend's `connect` hook decides on clients without a token.
    has_connect_hook: bool,
    /// The keys that verify tokens. `None` if tokens are not accepted.
    keys: Option<ArcSwap<Keys>>,
    /// Fetches the keys, if they are published at a URL instead of stored in a file.
    issuer: Option<Issuer>,
    /// The maximum length of a token (`limits.connect_bytes`).
    token_bytes_max: AtomicUsize,
    revoked: RwLock<Revoked>,
    names: Names,
    /// The most rooms that a token may list (`limits.rooms_per_socket`).
    rooms_max: AtomicUsize,
    metrics: Arc<Metrics>,
}

/// A fetch of the issuer's keys that a client waits for.
pub(crate) trait KeyFetch: Future<Output = Result<(), BadToken>> + 'static {}

impl<F: Future<Output = Result<(), BadToken>> + 'static> KeyFetch for F {}

/// Why a token is rejected. The `Display` text is sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadToken {
    #[error("token expired")]
    Expired,
    #[error("token revoked")]
    Revoked,
    #[error("token revoked: it has no iat claim to show that it was issued after the revocation")]
    Undated,
    #[error("token invalid: longer than {0} bytes (limits.connect_bytes)")]
    TooLong(usize),
    #[error("token invalid: not a JWT in its compact form")]
    Malformed,
    #[error("token invalid: not signed with {}", .0.as_str())]
    Algorithm(Algorithm),
    #[error("token invalid: it requires an unsupported extension (crit)")]
    Critical,
    #[error("token invalid: no key has its key id (kid)")]
    UnknownKey,
    #[error("token cannot be checked now: the issuer's keys are unavailable")]
    NoKeys,
    #[error("token invalid: wrong signature")]
    Signature,
    #[error("token invalid: {0}")]
    Claims(Cow<'static, str>),
    #[error("token invalid: not valid yet (nbf)")]
    Early,
    #[error("token invalid: issued in the future (iat); check the issuer's clock")]
    IssuedInFuture,
    #[error("token invalid: a time is in milliseconds, and must be in seconds ({0})")]
    Milliseconds(&'static str),
    #[error("token invalid: meant for another audience (aud)")]
    Audience,
    #[error("token invalid: from another issuer (iss)")]
    Issuer,
    #[error("token invalid: its lifetime exceeds the allowed maximum (exp)")]
    Lifetime,
}

impl BadToken {
    /// Whether the failure is no sign of guessing: the signature was valid, or could not be checked for lack of keys.
    fn is_genuine(&self) -> bool {
        match self {
            BadToken::TooLong(_)
            | BadToken::Malformed
            | BadToken::Algorithm(_)
            | BadToken::Critical
            | BadToken::UnknownKey
            | BadToken::Signature => false,
            BadToken::NoKeys
            | BadToken::Expired
            | BadToken::Revoked
            | BadToken::Undated
            | BadToken::Claims(_)
            | BadToken::Early
            | BadToken::IssuedInFuture
            | BadToken::Milliseconds(_)
            | BadToken::Audience
            | BadToken::Issuer
            | BadToken::Lifetime => true,
        }
    }
}

impl From<Unverified> for BadToken {
    fn from(why: Unverified) -> BadToken {
        match why {
            Unverified::NoKeys => BadToken::NoKeys,
            Unverified::UnknownKey => BadToken::UnknownKey,
            Unverified::Signature => BadToken::Signature,
        }
    }
}

impl From<BadToken> for Refused {
    fn from(why: BadToken) -> Refused {
        let code = if why == BadToken::NoKeys { Code::BackendError } else { Code::Unauthorized };
        let refused = Refused::new(code, why.to_string());
        if why.is_genuine() { refused.blameless() } else { refused }
    }
}

impl Authenticator {
    /// Creates the authenticator, reading its keys.
    ///
    /// # Errors
    /// A message that explains why a key file is unusable.
    pub(crate) fn new(config: &NodeConfig, names: Names, metrics: Arc<Metrics>) -> Result<Authenticator, String> {
        let auth = config.auth.clone();
        let keys = if auth.jwt.is_on() { Some(ArcSwap::from_pointee(Keys::read(&auth.jwt)?)) } else { None };
        let issuer = match &auth.jwt.jwks {
            Some(KeySet::Url(url)) => Some(Issuer::new(url)?),
            Some(KeySet::File(_)) | None => None,
        };
        Ok(Authenticator {
            auth: ArcSwap::from_pointee(auth),
            has_connect_hook: config.backend.hooks.has(Hook::Connect),
            keys,
            issuer,
            token_bytes_max: config.limits.connect_bytes.bytes().into(),
            revoked: RwLock::default(),
            names,
            rooms_max: config.limits.rooms_per_socket.into(),
            metrics,
        })
    }

    /// Creates an authenticator that admits every client.
    #[cfg(test)]
    pub(crate) fn open() -> Authenticator {
        let metrics = Arc::new(Metrics::new(&[]));
        Authenticator {
            auth: ArcSwap::default(),
            has_connect_hook: false,
            keys: None,
            issuer: None,
            token_bytes_max: 16_384.into(),
            revoked: RwLock::default(),
            names: Names::new(256, "room:"),
            rooms_max: 128.into(),
            metrics,
        }
    }

    /// The handshake headers that may carry a token.
    pub(crate) fn headers(&self) -> impl Iterator<Item = HeaderName> {
        let cookie = self.auth.load().cookie.as_ref().map(|_| header::COOKIE);
        self.keys.as_ref().map(|_| header::AUTHORIZATION).into_iter().chain(cookie)
    }

    /// Applies a reloaded configuration to future checks. Connected clients are unaffected.
    pub(crate) fn reconfigure(&self, config: &NodeConfig) {
        self.auth.store(Arc::new(config.auth.clone()));
        self.rooms_max.store(config.limits.rooms_per_socket, Ordering::Relaxed);
        self.token_bytes_max.store(config.limits.connect_bytes.bytes(), Ordering::Relaxed);
    }

    pub(crate) fn accepts_tokens(&self) -> bool {
        self.keys.is_some()
    }

    /// Verifies the token of a connecting client and returns its identity. `None` if the client presents no token.
    pub(crate) fn identify(&self, client: &Handshake<'_>) -> Result<Option<Identity>, Refused> {
        let presented = if self.accepts_tokens() { credentials::token_of(client, &self.auth.load())? } else { None };
        presented.map(|token| self.verify(&token, clock::wall_ms())).transpose()
    }

    /// Returns the anonymous identity for a client without a token, or refuses the client if a token is required.
    pub(crate) fn without_token(&self) -> Result<Identity, Refused> {
        if self.auth.load().anonymous || self.has_connect_hook {
            return Ok(Identity::default());
        }
        let why = "token missing: send one as auth.token, or in the header Authorization: Bearer";
        Err(Refused::new(Code::Unauthorized, why).blameless())
    }

    /// Verifies a token at the time `now_ms` and returns the identity that it grants.
    pub(crate) fn verify(&self, token: &str, now_ms: u64) -> Result<Identity, Refused> {
        let keys = self.keys.as_ref().ok_or(BadToken::UnknownKey)?;
        let identity =
            within_limit(trim_token(token), self.token_bytes_max.load(Ordering::Relaxed)).and_then(|token| {
                let identity =
                    self.identity(verify_token(token, &keys.load(), &self.auth.load().jwt, now_ms)?, now_ms)?;
                self.revoked().check(&identity)?;
                Ok(identity)
            });
        let result = match &identity {
            Ok(_) => TokenResult::Accepted,
            Err(BadToken::Expired) => TokenResult::Expired,
            Err(BadToken::Revoked | BadToken::Undated) => TokenResult::Revoked,
            Err(BadToken::UnknownKey | BadToken::Signature) => TokenResult::Signature,
            Err(_) => TokenResult::Invalid,
        };
        self.metrics.tokens.of(result).inc();
        Ok(identity?)
    }

    /// Checks whether the client's token needs a key that the issuer may have published since the last fetch. If so,
    /// returns a copy of the handshake and the fetch to await before verifying the token.
    pub(crate) fn defer(&self, client: &Handshake<'_>) -> Option<(SavedHandshake, impl KeyFetch + use<>)> {
        let issuer = self.issuer.as_ref()?;
        credentials::token_of(client, &self.auth.load()).ok()?.filter(|token| self.lacks_key_for(token))?;
        let saved = SavedHandshake::new(client);
        // Count the size twice, because the gateway holds another copy of `auth` during the wait.
        let fetch = issuer.refetch(2 * saved.bytes());
        Some((saved, fetch))
    }

    /// Requests a fetch of the issuer's keys if `token` needs one. The caller holds `bytes` of memory while it waits.
    pub(crate) fn fetch_key_for(&self, token: &str, bytes: usize) -> Option<impl KeyFetch + use<>> {
        self.issuer.as_ref().filter(|_| self.lacks_key_for(trim_token(token))).map(|issuer| issuer.refetch(bytes))
    }

    fn lacks_key_for(&self, token: &str) -> bool {
        token.len() <= self.token_bytes_max.load(Ordering::Relaxed)
            && self.keys.as_ref().is_some_and(|keys| jws::lacks_key(token, &keys.load()))
    }

    /// Replaces the keys; returns whether they changed.
    fn replace_keys(&self, LoadedKeys { keys: found, problem }: LoadedKeys) -> bool {
        let Some(keys) = self.keys.as_ref().filter(|keys| found != **keys.load()) else { return false };
        keys.store(Arc::new(found));
        if let Some(problem) = problem {
            tracing::error!(%problem, "tokens are refused unless their key is in the new set");
        }
        true
    }

    /// Whether tokens are accepted, but the issuer's keys have not been fetched yet.
    fn lacks_keys(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.load().is_pending())
    }

    pub(crate) fn revoked(&self) -> RwLockReadGuard<'_, Revoked> {
        self.revoked.read()
    }

    pub(crate) fn revoked_mut(&self) -> RwLockWriteGuard<'_, Revoked> {
        self.revoked.write()
    }

    fn identity(&self, claims: Claims, now_ms: u64) -> Result<Identity, BadToken> {
        let rooms: Vec<String> = claims.rooms.into_iter().flatten().map(String::from).collect();
        let rooms_max = self.rooms_max.load(Ordering::Relaxed);
        if rooms.len() > rooms_max {
            return Err(BadToken::Claims(format!("rooms: a socket may be in at most {rooms_max} rooms").into()));
        }
        for room in &rooms {
            self.names.room(room).map_err(|why| BadToken::Claims(format!("rooms: {why}").into()))?;
        }
        // The token also grants permission to join its listed rooms again later.
        let own = rooms.iter().map(|room| Capability::to_join(room));
        let grant = Grant {
            expires_at: claims.exp.0,
            // Cap the issue time at now, so that a later revocation covers this token even if the issuer's clock is
            // ahead.
            issued_at: claims.iat.map(|issued| issued.0.min(now_ms / 1_000)),
            token: claims.jti.map(String::from),
            capabilities: own.chain(claims.caps.into_iter().flatten()).collect(),
            rooms: rooms.into(),
        };
        let identity = Identity::user(claims.sub);
        Ok(Identity { info: claims.info, grant: Some(Arc::new(grant)), ..identity })
    }
}

/// Returns the token, or an error if it is longer than `limits.connect_bytes`.
pub(crate) fn within_limit(token: &str, bytes_max: usize) -> Result<&str, BadToken> {
    if token.len() > bytes_max { Err(BadToken::TooLong(bytes_max)) } else { Ok(token) }
}

/// Verifies a token's signature and validates its claims at the time `now_ms`.
pub(crate) fn verify_token(token: &str, keys: &Keys, wanted: &Jwt, now_ms: u64) -> Result<Claims, BadToken> {
    let claims = Claims::read(&jws::verify_signature(token, keys)?, &wanted.user_claim)?;
    claims.validate(wanted, now_ms)?;
    Ok(claims)
}

/// Reloads the keys whenever their files or the issuer's key set change. Never returns.
pub(crate) async fn watch(authenticator: &Authenticator) {
    if let Some(issuer) = &authenticator.issuer {
        return issuer::refresh_keys(authenticator, issuer).await;
    }
    if !authenticator.accepts_tokens() {
        return std::future::pending().await;
    }
    let reload_keys = async || Ok(authenticator.replace_keys(Keys::reread(&authenticator.auth.load().jwt)?));
    file_watch::watch("the keys of tokens", &authenticator.metrics.token_key_reloads, reload_keys).await;
}
