//! Authentication and authorization on the admin port, by API key and role.
//!
//! Invariants:
//! - If any key is configured, every caller needs one, even on loopback, where proxies and other local processes run.
//! - Without keys, only a loopback listener responds, the `Host` header must name loopback, and cross-origin pages
//!   cannot change anything.
//! - Only HMAC digests of keys are stored. A presented key is compared with all of them in constant time.

use std::{net::IpAddr, sync::Arc};

use arc_swap::ArcSwap;
use axum::{
    extract::{Request, State as Extract},
    http::{HeaderMap, HeaderValue, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::{Shared, refusal::ApiError};
use crate::{
    config::{ApiKey, HeldKey, Role, read_api_key},
    files::file_watch,
    metrics::Metrics,
    net::http_syntax::is_forwarding,
};

type KeyDigest = [u8; 32];

/// The stored form of one API key.
#[derive(Clone, PartialEq)]
struct StoredKey {
    role: Role,
    /// The digest that identifies the key.
    digest: KeyDigest,
    /// The derived key that signs Admin UI session tokens.
    signer: KeyDigest,
}

/// The API keys of the admin port.
pub(crate) struct Keys {
    files: ArcSwap<Vec<ApiKey>>,
    held: Vec<StoredKey>,
    /// Computes key digests, with a random secret that is private to this process.
    hasher: Hmac<Sha256>,
    known: ArcSwap<Vec<StoredKey>>,
}

/// The caller's role. `None` if the request has no valid API key.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallerRole(Option<Role>);

impl Keys {
    /// Reads the API keys from `files`, which may be empty. `held` are further keys that exist only in memory.
    ///
    /// # Errors
    /// A message that names the unusable file and the reason.
    pub(crate) fn read(files: &[ApiKey], held: &[HeldKey]) -> Result<Keys, String> {
        let mut secret = [0; 64];
        getrandom::fill(&mut secret).map_err(|error| format!("cannot read random bytes from the system: {error}"))?;
        let hasher = Hmac::new(&secret.into());
        let mut keys = Keys { files: ArcSwap::default(), held: Vec::new(), hasher, known: ArcSwap::default() };
        keys.held = held.iter().map(|key| keys.stored(key.role, key.text.as_bytes())).collect::<Result<_, _>>()?;
        keys.set_files(files)?;
        Ok(keys)
    }

    /// Replaces the key files and loads their keys.
    ///
    /// # Errors
    /// As for [`Keys::read`]. The previous keys stay in use.
    pub(crate) fn set_files(&self, files: &[ApiKey]) -> Result<(), String> {
        let known = self.load_files(files)?;
        // Store `files` and `known` in an order that makes a request between the two stores fail authentication rather
        // than skip it.
        if files.is_empty() {
            self.known.store(known.into());
            self.files.store(Arc::default());
        } else {
            self.files.store(Arc::new(files.to_vec()));
            self.known.store(known.into());
        }
        Ok(())
    }

    /// Rereads the key files. Returns whether the keys changed.
    fn reload(&self) -> Result<bool, String> {
        let known = self.load_files(&self.files.load())?;
        let changed = **self.known.load() != known;
        if changed {
            self.known.store(known.into());
        }
        Ok(changed)
    }

    fn load_files(&self, files: &[ApiKey]) -> Result<Vec<StoredKey>, String> {
        let read = files.iter().map(|file| self.stored(file.role, &read_api_key(&file.key_file)?));
        read.chain(self.held.iter().cloned().map(Ok)).collect()
    }

    fn stored(&self, role: Role, key: &[u8]) -> Result<StoredKey, String> {
        Ok(StoredKey { role, digest: self.digest(key), signer: signature(key, TOKEN_CONTEXT).ok_or("cannot sign")? })
    }

    /// Reloads the keys whenever their files change. Never returns.
    pub(crate) async fn watch(&self, metrics: &Metrics) {
        file_watch::watch("the keys of the API", &metrics.api_key_reloads, async || self.reload()).await;
    }

    fn digest(&self, key: &[u8]) -> KeyDigest {
        self.hasher.clone().chain_update(key).finalize().into_bytes().into()
    }

    /// The highest role of `key`, or `None` if the key is unknown.
    fn role_of(&self, key: &[u8]) -> Option<Role> {
        let given = self.hasher.clone().chain_update(key);
        let known = self.known.load();
        let fits = known.iter().filter(|known| given.clone().verify_slice(&known.digest).is_ok());
        Role::highest(fits.map(|known| known.role))
    }

    /// Issues a session token, so that a web page need not store the key itself. It is valid until `until_s` (Unix
    /// seconds) on every node that has the key. `None` if the key is unknown.
    pub(crate) fn issue_token(&self, key: &[u8], until_s: u64) -> Option<String> {
        self.role_of(key).filter(|role| role.includes(Role::Read))?;
        let signed = signature(&signature(key, TOKEN_CONTEXT)?, until_s.to_string().as_bytes())?;
        Some(format!("{until_s}.{}", URL_SAFE_NO_PAD.encode(signed)))
    }

    /// The role of the key behind a session token, if the token is valid at `now_s` (Unix seconds).
    pub(crate) fn role_of_token(&self, token: &str, now_s: u64) -> Option<Role> {
        let (until, signed) = token.split_once('.')?;
        let signed = URL_SAFE_NO_PAD.decode(signed).ok()?;
        if until.parse::<u64>().ok()? <= now_s {
            return None;
        }
        let is_signer = |known: &&StoredKey| {
            hmac(&known.signer).is_some_and(|signer| signer.chain_update(until).verify_slice(&signed).is_ok())
        };
        Role::highest(self.known.load().iter().filter(is_signer).map(|known| known.role))
            .filter(|role| role.includes(Role::Read))
    }

    fn are_required(&self) -> bool {
        !self.files.load().is_empty() || !self.held.is_empty()
    }
}

/// The context string from which an API key derives its token signing key.
const TOKEN_CONTEXT: &[u8] = b"starling: passes of the Admin UI";

/// Creates an HMAC from `key`. Never returns `None`, because HMAC accepts keys of any length.
fn hmac(key: &[u8]) -> Option<Hmac<Sha256>> {
    Hmac::new_from_slice(key).ok()
}

fn signature(key: &[u8], text: &[u8]) -> Option<KeyDigest> {
    Some(hmac(key)?.chain_update(text).finalize().into_bytes().into())
}

/// Middleware that authenticates a request, attaches the caller's role to it and adds security headers to the response.
pub(super) async fn guard(Extract(state): Extract<Shared>, mut request: Request, next: Next) -> Response {
    let caller_role = if state.keys.are_required() {
        CallerRole(bearer(request.headers()).and_then(|key| state.keys.role_of(key)))
    } else if let Err(refusal) = check_loopback(&state, &request) {
        return refusal.into_response();
    } else {
        CallerRole(Some(Role::Admin))
    };
    request.extensions_mut().insert(caller_role);
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("default-src 'self'; frame-ancestors 'none'"),
    );
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl CallerRole {
    /// A caller without a valid key.
    pub(super) const NONE: CallerRole = CallerRole(None);

    /// Returns the caller's role, or a refusal if that role does not include `role`.
    pub(super) fn require(self, role: Role) -> Result<Role, ApiError> {
        self.0.filter(|has| has.includes(role)).ok_or_else(|| self.refusal(role.as_str()))
    }

    /// The refusal of a call that needs this role.
    fn refusal(self, role: &str) -> ApiError {
        let Some(has) = self.0.map(Role::as_str) else {
            return ApiError::unauthorized(
                "send one of the keys of admin.keys: Authorization: Bearer KEY. Under `starling start`, the link that \
                 `starling console` prints has a key",
            );
        };
        let message = format!("this call needs a key with the role {role}, and yours has the role {has}");
        ApiError::forbidden(message)
    }
}

pub(super) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, key) = headers.get(header::AUTHORIZATION)?.as_bytes().split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then_some(key.trim_ascii())
}

/// Authorizes a request when no key is configured: it must reach a loopback listener under a loopback host name.
fn check_loopback(state: &Shared, request: &Request) -> Result<(), ApiError> {
    if !state.loopback {
        return Err(ApiError::forbidden(
            "without a key in admin.keys, only probes and metrics are served beyond loopback",
        ));
    }
    // Prevents DNS rebinding: another site can resolve its name to 127.0.0.1, but its requests still carry that name.
    if !request.headers().get(header::HOST).is_none_or(names_loopback) {
        return Err(ApiError::forbidden("the Host header must name the loopback address, unless admin.keys has a key"));
    }
    if state.context.application.wants_admin_port() && is_proxied(request) {
        return Err(ApiError::forbidden("this is Starling's admin port, which the application has requested too"));
    }
    if !request.method().is_safe() && is_cross_origin(request.headers()) {
        return Err(ApiError::forbidden("pages of other sites may not change anything here"));
    }
    Ok(())
}

/// Whether the request has evidently passed a proxy. By default, nginx adds no header but uses HTTP/1.0.
fn is_proxied(request: &Request) -> bool {
    request.version() == http::Version::HTTP_10 || request.headers().keys().any(|name| is_forwarding(name.as_str()))
}

/// Whether the request comes from a cross-origin page. Clients other than browsers send no `Origin`.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let authority = |origin: &HeaderValue| Some(origin.to_str().ok()?.split_once("://")?.1.to_owned());
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    headers.get(header::ORIGIN).is_some_and(|origin| authority(origin).as_deref() != host)
}

fn names_loopback(host: &HeaderValue) -> bool {
    let host = host.to_str().unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        Some(_) | None => host,
    };
    let address: Option<IpAddr> = name.trim_matches(['[', ']']).parse().ok();
    name.eq_ignore_ascii_case("localhost") || address.is_some_and(|ip| ip.is_loopback())
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("files", &self.files).finish_non_exhaustive()
    }
}

/// The context of an API call: the admin port's state and the caller's role.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) state: Shared,
    pub(super) role: CallerRole,
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const READ: &str = "a key for those who look, 32 bytes";
    const ADMIN: &str = "a key for those who rule, 32 bytes";

    #[test]
    fn a_key_is_valid_until_its_file_changes() {
        let dir = tempfile::tempdir().unwrap();
        let [read, admin] = [(Role::Read, READ), (Role::Admin, ADMIN)].map(|(role, key)| {
            let key_file = dir.path().join(role.as_str());
            fs::write(&key_file, key.replace(' ', "_") + "\n").unwrap();
            ApiKey { role, key_file }
        });
        let keys = Keys::read(&[read.clone(), admin], &[]).unwrap();
        let role = |key: &str| keys.role_of(key.replace(' ', "_").as_bytes());
        assert_eq!((role(READ), role(ADMIN)), (Some(Role::Read), Some(Role::Admin)));
        assert_eq!((role(""), role("a key"), role(&READ[1..])), (None, None, None));
        assert_eq!(keys.reload(), Ok(false));
        fs::write(&read.key_file, "another-key-for-those-who-look--").unwrap();
        assert_eq!(keys.reload(), Ok(true));
        assert_eq!((role(READ), role("another-key-for-those-who-look--")), (None, Some(Role::Read)));
        fs::write(&read.key_file, "short").unwrap();
        assert!(keys.reload().is_err());
        assert_eq!(role("another-key-for-those-who-look--"), Some(Role::Read), "the old key stays valid");
    }

    #[test]
    fn a_token_is_valid_on_every_node_with_its_key_until_it_expires() {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join("key");
        let key = ADMIN.replace(' ', "_");
        fs::write(&key_file, &key).unwrap();
        let file = ApiKey { role: Role::Admin, key_file };
        let [here, elsewhere] = [(); 2].map(|()| Keys::read(std::slice::from_ref(&file), &[]).unwrap());
        let token = here.issue_token(key.as_bytes(), 1_000).unwrap();
        assert!(!token.contains(&key) && here.issue_token(&key.as_bytes()[1..], 1_000).is_none());
        assert_eq!(elsewhere.role_of_token(&token, 999), Some(Role::Admin));
        assert_eq!(elsewhere.role_of_token(&token, 1_000), None);
        for forged in [token.replacen("1000", "2000", 1), "1000.".to_owned(), "1000".to_owned(), key] {
            assert_eq!(elsewhere.role_of_token(&forged, 999), None, "{forged}");
        }
        fs::write(&file.key_file, "another-key-for-those-who-rule--").unwrap();
        assert_eq!(
            (here.reload(), here.role_of_token(&token, 999)),
            (Ok(true), None),
            "a token is invalid once its key is replaced"
        );
    }

    #[test]
    fn a_bearer_is_read_whatever_the_case_of_its_scheme() {
        let key = |value: &str| {
            let headers =
                HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_bytes(value.as_bytes()).unwrap())]);
            bearer(&headers).map(<[u8]>::to_vec)
        };
        assert_eq!((key("Bearer abc"), key("bearer  abc ")), (Some(b"abc".to_vec()), Some(b"abc".to_vec())));
        assert_eq!((key("Basic abc="), key("Bearer"), key("é")), (None, None, None));
    }
}
