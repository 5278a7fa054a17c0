//! Who may call: the holders of keys, each as far as the key's role goes; or everybody on loopback, where there is no key.
//!
//! Invariants:
//! - once there is a key, nobody does without: also not on loopback, where proxies and neighbours are;
//! - without one, only a listener on loopback answers, callers that know it by that name, and no page of another site can
//!   change anything;
//! - of keys only their codes are kept, and a text is compared with all of them in a time that says nothing about any.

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

use super::{Shared, refusal::Refusal};
use crate::{
    config::{ApiKey, Role, read_api_key},
    metrics::Metrics,
    util::file_watch,
};

type Code = [u8; 32];

/// What is known of a key.
#[derive(PartialEq)]
struct Known {
    role: Role,
    /// Tells it from others.
    code: Code,
    /// Signs passes of its holder.
    signer: Code,
}

/// The keys of the API.
pub struct Keys {
    files: ArcSwap<Vec<ApiKey>>,
    /// Makes codes of keys; this process alone has its key.
    coder: Hmac<Sha256>,
    known: ArcSwap<Vec<Known>>,
}

/// Who calls, as far as a key says it; `None` = without one, or with none of ours.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder(pub(super) Option<Role>);

impl Keys {
    /// Reads the keys; none is good, too.
    ///
    /// # Errors
    /// A sentence that says which file cannot serve, and why.
    pub fn read(files: &[ApiKey]) -> Result<Keys, String> {
        let mut secret = [0; 64];
        getrandom::fill(&mut secret).map_err(|error| format!("the system has no randomness: {error}"))?;
        let coder = Hmac::new(&secret.into());
        let keys = Keys { files: ArcSwap::default(), coder, known: ArcSwap::default() };
        keys.set_files(files)?;
        Ok(keys)
    }

    /// The keys are in these files from now on.
    ///
    /// # Errors
    /// As [`Keys::read`]; then all is as it was.
    pub(crate) fn set_files(&self, files: &[ApiKey]) -> Result<(), String> {
        let known = self.known_by(files)?;
        // Whoever comes between the two is refused, not let in.
        if files.is_empty() {
            self.known.store(known.into());
            self.files.store(Arc::default());
        } else {
            self.files.store(Arc::new(files.to_vec()));
            self.known.store(known.into());
        }
        Ok(())
    }

    /// Takes over what the files hold; whether that was new.
    fn look(&self) -> Result<bool, String> {
        let known = self.known_by(&self.files.load())?;
        let new = **self.known.load() != known;
        if new {
            self.known.store(known.into());
        }
        Ok(new)
    }

    fn known_by(&self, files: &[ApiKey]) -> Result<Vec<Known>, String> {
        let known = |file: &ApiKey| {
            let key = read_api_key(&file.key_file)?;
            let signer = signature(&key, PASS).ok_or("cannot sign")?;
            Ok(Known { role: file.role, code: self.code(&key), signer })
        };
        files.iter().map(known).collect()
    }

    /// Keeps the keys those of the files, for as long as the node lives.
    pub(crate) async fn watch(&self, metrics: &Metrics) {
        file_watch::watch("the keys of the API", &metrics.api_key_reloads, async || self.look()).await;
    }

    fn code(&self, key: &[u8]) -> Code {
        self.coder.clone().chain_update(key).finalize().into_bytes().into()
    }

    /// The greatest role that this key has.
    fn role_of(&self, key: &[u8]) -> Option<Role> {
        let given = self.coder.clone().chain_update(key);
        let known = self.known.load();
        let fits = known.iter().filter(|known| given.clone().verify_slice(&known.code).is_ok());
        fits.map(|known| known.role).max_by_key(|role| *role as u8)
    }

    /// What stands for this key until then, Unix seconds, on every node that has it: for pages, which should not keep the key
    /// itself. `None` = it is none of ours.
    pub(crate) fn pass(&self, key: &[u8], until_s: u64) -> Option<String> {
        self.role_of(key)?;
        let signed = signature(&signature(key, PASS)?, until_s.to_string().as_bytes())?;
        Some(format!("{until_s}.{}", URL_SAFE_NO_PAD.encode(signed)))
    }

    /// The role of the key that a pass stands for, if it does at this time, Unix seconds.
    pub(crate) fn role_of_pass(&self, pass: &str, now_s: u64) -> Option<Role> {
        let (until, signed) = pass.split_once('.')?;
        let signed = URL_SAFE_NO_PAD.decode(signed).ok()?;
        if until.parse::<u64>().ok()? <= now_s {
            return None;
        }
        let is_its = |known: &&Known| {
            hmac(&known.signer).is_some_and(|signer| signer.chain_update(until).verify_slice(&signed).is_ok())
        };
        self.known.load().iter().filter(is_its).map(|known| known.role).max_by_key(|role| *role as u8)
    }

    fn are_needed(&self) -> bool {
        !self.files.load().is_empty()
    }
}

/// What is signed with a key to get that which signs passes.
const PASS: &[u8] = b"starling: passes of the Admin UI";

/// `None` never happens: HMAC takes keys of every length.
fn hmac(key: &[u8]) -> Option<Hmac<Sha256>> {
    Hmac::new_from_slice(key).ok()
}

fn signature(key: &[u8], text: &[u8]) -> Option<Code> {
    Some(hmac(key)?.chain_update(text).finalize().into_bytes().into())
}

/// Lets requests through, and tells what is behind who calls.
pub(super) async fn guard(Extract(state): Extract<Shared>, mut request: Request, next: Next) -> Response {
    let holder = if state.keys.are_needed() {
        Holder(bearer(request.headers()).and_then(|key| state.keys.role_of(key)))
    } else if let Err(refusal) = is_neighbour(&state, &request) {
        return refusal.into_response();
    } else {
        Holder(Some(Role::Admin))
    };
    request.extensions_mut().insert(holder);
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

impl Holder {
    /// Whether whoever calls has this role.
    pub(super) fn needs(self, role: Role) -> Result<Role, Refusal> {
        match self.0 {
            Some(has) if has.includes(role) => Ok(has),
            Some(has) => {
                let (role, has) = (role.as_str(), has.as_str());
                let message = format!("this call needs a key with the role {role}, and yours has the role {has}");
                Err(Refusal::forbidden(message))
            }
            None => Err(Refusal::unauthorized("send one of the keys of admin.keys: Authorization: Bearer KEY")),
        }
    }
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, key) = headers.get(header::AUTHORIZATION)?.as_bytes().split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then_some(key.trim_ascii())
}

/// Whether somebody on this machine asks, who knows that.
fn is_neighbour(state: &Shared, request: &Request) -> Result<(), Refusal> {
    if !state.loopback {
        return Err(Refusal::forbidden("beyond loopback only probes and metrics answer, unless admin.keys has a key"));
    }
    // A page of another site can point its own name at 127.0.0.1; its requests still carry that name.
    if !request.headers().get(header::HOST).is_none_or(names_loopback) {
        return Err(Refusal::forbidden("the Host header must name the loopback address, unless admin.keys has a key"));
    }
    if !request.method().is_safe() && is_foreign(request.headers()) {
        return Err(Refusal::forbidden("pages of other sites may not change anything here"));
    }
    Ok(())
}

/// Whether a page of another origin asks; what is no browser says nothing of its origin.
fn is_foreign(headers: &HeaderMap) -> bool {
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

/// Who calls, and what can be called.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) state: Shared,
    pub(super) holder: Holder,
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const READ: &str = "a key for those who look, 32 bytes";
    const ADMIN: &str = "a key for those who rule, 32 bytes";

    #[test]
    fn a_key_has_its_role_until_its_file_holds_another() {
        let dir = tempfile::tempdir().unwrap();
        let [read, admin] = [(Role::Read, READ), (Role::Admin, ADMIN)].map(|(role, key)| {
            let key_file = dir.path().join(role.as_str());
            fs::write(&key_file, key.replace(' ', "_") + "\n").unwrap();
            ApiKey { role, key_file }
        });
        let keys = Keys::read(&[read.clone(), admin]).unwrap();
        let role = |key: &str| keys.role_of(key.replace(' ', "_").as_bytes());
        assert_eq!((role(READ), role(ADMIN)), (Some(Role::Read), Some(Role::Admin)));
        assert_eq!((role(""), role("a key"), role(&READ[1..])), (None, None, None));
        assert_eq!(keys.look(), Ok(false));
        fs::write(&read.key_file, "another-key-for-those-who-look--").unwrap();
        assert_eq!(keys.look(), Ok(true));
        assert_eq!((role(READ), role("another-key-for-those-who-look--")), (None, Some(Role::Read)));
        fs::write(&read.key_file, "short").unwrap();
        assert!(keys.look().is_err());
        assert_eq!(role("another-key-for-those-who-look--"), Some(Role::Read), "the old one goes on");
    }

    #[test]
    fn a_pass_is_good_on_every_node_with_its_key_until_its_end() {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join("key");
        let key = ADMIN.replace(' ', "_");
        fs::write(&key_file, &key).unwrap();
        let file = ApiKey { role: Role::Admin, key_file };
        let [here, elsewhere] = [(); 2].map(|()| Keys::read(std::slice::from_ref(&file)).unwrap());
        let pass = here.pass(key.as_bytes(), 1_000).unwrap();
        assert!(!pass.contains(&key) && here.pass(&key.as_bytes()[1..], 1_000).is_none());
        assert_eq!(elsewhere.role_of_pass(&pass, 999), Some(Role::Admin));
        assert_eq!(elsewhere.role_of_pass(&pass, 1_000), None);
        for forged in [pass.replacen("1000", "2000", 1), "1000.".to_owned(), "1000".to_owned(), key] {
            assert_eq!(elsewhere.role_of_pass(&forged, 999), None, "{forged}");
        }
        fs::write(&file.key_file, "another-key-for-those-who-rule--").unwrap();
        assert_eq!((here.look(), here.role_of_pass(&pass, 999)), (Ok(true), None), "it ends with its key");
    }

    #[test]
    fn a_bearer_is_read_whatever_the_case_of_its_scheme() {
        let key = |value: &str| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_str(value).unwrap())]);
            bearer(&headers).map(<[u8]>::to_vec)
        };
        assert_eq!((key("Bearer abc"), key("bearer  abc ")), (Some(b"abc".to_vec()), Some(b"abc".to_vec())));
        assert_eq!((key("Basic abc="), key("Bearer"), key("é")), (None, None, None));
    }
}
