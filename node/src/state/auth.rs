//! Who a client is, as `[auth]` says: whom its token names, or nobody in particular where that may enter.
//!
//! How to read it: a token is signed (`jws`) by one of the keys of the files (`keys`), and what it claims must count here and
//! now (`claims`).
//!
//! Invariants:
//! - a token that is shown decides: who shows a bad one does not enter as nobody instead;
//! - a token is in no log and in no answer;
//! - whoever is refused is told by the first words whether a token is missing, expired or revoked, or invalid, and why.

pub(crate) mod handshake;
pub(crate) mod identity;

use std::{
    borrow::Cow,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicUsize, Ordering},
    },
};

use arc_swap::ArcSwap;
use http::{HeaderName, header};

use crate::{
    config::{
        Algorithm, Auth, Config, Jwt, KeySet, StoreKind,
        token_keys::{Found, Keys, Unverified},
    },
    metrics::{Hook, Metrics, TokenResult},
    policy::Capability,
    state::{
        auth::{
            handshake::{Handshake, SavedHandshake},
            identity::{Grant, Identity},
        },
        refusal::{Code, Refused},
        replicated_set,
    },
    util::{clock, file_watch, names::Names},
};

mod claims;
mod credentials;
pub(crate) mod issuer;
mod jws;
mod revoked;
#[cfg(test)]
mod tests;

pub(crate) use claims::{Claims, LEEWAY, MILLISECONDS};
pub(crate) use credentials::bare;
use issuer::Issuer;
pub(crate) use jws::{seal, unproven};
pub(crate) use revoked::{Entry, Revoked, Span, Whose};

/// Authenticates clients by their tokens.
pub(crate) struct Gate {
    auth: ArcSwap<Auth>,
    /// Who shows no token is put to the application (`hooks`), which says whether he may enter.
    asks: bool,
    /// What tokens are checked with, if any are taken.
    keys: Option<ArcSwap<Keys>>,
    /// Who publishes them, if they are in no file.
    issuer: Option<Issuer>,
    /// `limits.connect_bytes`.
    token_bytes_max: AtomicUsize,
    revoked: RwLock<Revoked>,
    names: Names,
    /// Rooms that one may be taken into.
    rooms_max: AtomicUsize,
    metrics: Arc<Metrics>,
}

/// A fetch of the issuer's keys that a client waits for.
pub(crate) trait KeyFetch: Future<Output = Result<(), BadToken>> + 'static {}

impl<F: Future<Output = Result<(), BadToken>> + 'static> KeyFetch for F {}

/// Why a token does not count. `Display` is for its client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadToken {
    #[error("token expired")]
    Expired,
    #[error("token revoked")]
    Revoked,
    #[error("token revoked, or issued since: it does not say when (iat)")]
    Undated,
    #[error("token invalid: longer than {0} bytes (limits.connect_bytes)")]
    TooLong(usize),
    #[error("token invalid: not a JWT in its compact form")]
    Malformed,
    #[error("token invalid: not signed with {}", .0.as_str())]
    Algorithm(Algorithm),
    #[error("token invalid: it demands what is not understood here (crit)")]
    Critical,
    #[error("token invalid: no key has the name that it says (kid)")]
    UnknownKey,
    #[error("token cannot be checked now: its issuer did not give its keys")]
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
    #[error("token invalid: good for longer than tokens may be here (exp)")]
    Lifetime,
}

impl BadToken {
    /// Whether one of our issuers made it, so that its client was not guessing.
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

impl Gate {
    /// Reads the keys.
    ///
    /// # Errors
    /// A sentence that says why a file cannot serve.
    pub(crate) fn new(config: &Config, names: Names, metrics: Arc<Metrics>) -> Result<Gate, String> {
        let auth = config.auth.clone();
        let keys = if auth.jwt.is_on() { Some(ArcSwap::from_pointee(Keys::read(&auth.jwt)?)) } else { None };
        let issuer = match &auth.jwt.jwks {
            Some(KeySet::Url(url)) => Some(Issuer::new(url)?),
            Some(KeySet::File(_)) | None => None,
        };
        let keeps = keys.is_some() && config.store.kind == StoreKind::Sled;
        let mut revoked = Revoked::default();
        for entry in keeps.then(|| replicated_set::read(&config.store.dir, Revoked::KIND)).into_iter().flatten() {
            revoked.add(entry);
        }
        let (revoked, rooms_max) = (RwLock::new(revoked), config.limits.rooms_per_socket.into());
        let asks = config.backend.hooks.has(Hook::Connect);
        let auth = ArcSwap::from_pointee(auth);
        let token_bytes_max = config.limits.connect_bytes.bytes().into();
        Ok(Gate { auth, asks, keys, issuer, token_bytes_max, revoked, names, rooms_max, metrics })
    }

    /// Where everybody enters.
    #[cfg(test)]
    pub(crate) fn open() -> Gate {
        let metrics = Arc::new(Metrics::new(&[]));
        Gate {
            auth: ArcSwap::default(),
            asks: false,
            keys: None,
            issuer: None,
            token_bytes_max: 16_384.into(),
            revoked: RwLock::default(),
            names: Names::new(256, "room:"),
            rooms_max: 128.into(),
            metrics,
        }
    }

    /// The headers of a connection's first request that a token may be in.
    pub(crate) fn headers(&self) -> impl Iterator<Item = HeaderName> {
        let cookie = self.auth.load().cookie.as_ref().map(|_| header::COOKIE);
        self.keys.as_ref().map(|_| header::AUTHORIZATION).into_iter().chain(cookie)
    }

    /// From now on clients are judged by this. Whoever is in stays.
    pub(crate) fn renew(&self, config: &Config) {
        self.auth.store(Arc::new(config.auth.clone()));
        self.rooms_max.store(config.limits.rooms_per_socket, Ordering::Relaxed);
        self.token_bytes_max.store(config.limits.connect_bytes.bytes(), Ordering::Relaxed);
    }

    /// Whether tokens are taken at all.
    pub(crate) fn takes_tokens(&self) -> bool {
        self.keys.is_some()
    }

    /// Whom the token of a client names that wants to enter; `None` = it shows none.
    pub(crate) fn identify(&self, client: &Handshake<'_>) -> Result<Option<Identity>, Refused> {
        let shown = if self.takes_tokens() { credentials::token_of(client, &self.auth.load())? } else { None };
        shown.map(|token| self.verify(&token, clock::wall_ms())).transpose()
    }

    /// Who a client is that shows no token, if it may enter.
    pub(crate) fn without_token(&self) -> Result<Identity, Refused> {
        if self.auth.load().anonymous || self.asks {
            return Ok(Identity::default());
        }
        let why = "token missing: send one as auth.token, or in the header Authorization: Bearer";
        Err(Refused::new(Code::Unauthorized, why).blameless())
    }

    /// Whom a token names, if it counts at this time.
    pub(crate) fn verify(&self, token: &str, now_ms: u64) -> Result<Identity, Refused> {
        let keys = self.keys.as_ref().ok_or(BadToken::UnknownKey)?;
        let identity = within_limit(bare(token), self.token_bytes_max.load(Ordering::Relaxed)).and_then(|token| {
            let identity = self.identity(judge(token, &keys.load(), &self.auth.load().jwt, now_ms)?, now_ms)?;
            self.revoked().judge(&identity)?;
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

    /// If the client's token needs a key that the issuer may have published since the last fetch: a copy of the handshake, and
    /// the fetch to wait for before the token is verified.
    pub(crate) fn defer(&self, client: &Handshake<'_>) -> Option<(SavedHandshake, impl KeyFetch + use<>)> {
        let issuer = self.issuer.as_ref()?;
        credentials::token_of(client, &self.auth.load()).ok()?.filter(|token| self.lacks_key_for(token))?;
        let saved = SavedHandshake::new(client);
        // The gateway holds another copy of `auth` meanwhile.
        let fetch = issuer.refetch(2 * saved.bytes());
        Some((saved, fetch))
    }

    /// Requests a fetch of the issuer's keys if `token` needs one. The caller holds `bytes` of memory while it waits.
    pub(crate) fn fetch_key_for(&self, token: &str, bytes: usize) -> Option<impl KeyFetch + use<>> {
        self.issuer.as_ref().filter(|_| self.lacks_key_for(bare(token))).map(|issuer| issuer.refetch(bytes))
    }

    fn lacks_key_for(&self, token: &str) -> bool {
        token.len() <= self.token_bytes_max.load(Ordering::Relaxed)
            && self.keys.as_ref().is_some_and(|keys| jws::lacks_key(token, &keys.load()))
    }

    /// Replaces the keys; returns whether they changed.
    fn take_keys(&self, Found { keys: found, problem }: Found) -> bool {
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

    /// What is revoked.
    pub(crate) fn revoked(&self) -> RwLockReadGuard<'_, Revoked> {
        self.revoked.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn revoked_mut(&self) -> RwLockWriteGuard<'_, Revoked> {
        self.revoked.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn identity(&self, claims: Claims, now_ms: u64) -> Result<Identity, BadToken> {
        let rooms: Vec<String> = claims.rooms.into_iter().flatten().map(String::from).collect();
        let rooms_max = self.rooms_max.load(Ordering::Relaxed);
        if rooms.len() > rooms_max {
            return Err(BadToken::Claims(format!("rooms: a socket may be in {rooms_max}").into()));
        }
        for room in &rooms {
            self.names.room(room).map_err(|why| BadToken::Claims(format!("rooms: {why}").into()))?;
        }
        // Who is taken into a room may come back to it.
        let own = rooms.iter().map(|room| Capability::to_join(room));
        let grant = Grant {
            expires_at: claims.exp.0,
            // If the issuer's clock is ahead, a revocation must still close this connection.
            issued_at: claims.iat.map(|issued| issued.0.min(now_ms / 1_000)),
            token: claims.jti.map(String::from),
            capabilities: own.chain(claims.caps.into_iter().flatten()).collect(),
            rooms: rooms.into(),
        };
        let identity = Identity::user(claims.sub);
        Ok(Identity { info: claims.info, grant: Some(Arc::new(grant)), ..identity })
    }
}

/// The token, unless it is longer than `limits.connect_bytes`.
pub(crate) fn within_limit(token: &str, bytes_max: usize) -> Result<&str, BadToken> {
    if token.len() > bytes_max { Err(BadToken::TooLong(bytes_max)) } else { Ok(token) }
}

/// What a token claims, if one of the keys signed it and it counts at this time.
pub(crate) fn judge(token: &str, keys: &Keys, wanted: &Jwt, now_ms: u64) -> Result<Claims, BadToken> {
    let claims = Claims::read(&jws::open(token, keys)?, &wanted.user_claim)?;
    claims.judge(wanted, now_ms)?;
    Ok(claims)
}

/// Keeps the keys those of the files, or of the issuer, for as long as the node lives.
pub(crate) async fn watch(gate: &Gate) {
    if let Some(issuer) = &gate.issuer {
        return issuer::follow(gate, issuer).await;
    }
    if !gate.takes_tokens() {
        return std::future::pending().await;
    }
    let look = async || Ok(gate.take_keys(Keys::reread(&gate.auth.load().jwt)?));
    file_watch::watch("the keys of tokens", &gate.metrics.token_key_reloads, look).await;
}
