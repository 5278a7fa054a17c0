//! Digests of a client's credentials, which decide whether it may take over a session.
//!
//! The credentials are the `auth` of a CONNECT, and the query, the cookies and the `Authorization` header of the
//! handshake. The fields that client libraries add by themselves, and the cookies that the configuration ignores, are
//! left out. A session accepts the cookies of its handshake both as they were sent and as the response has changed them,
//! because not every client keeps cookies.
//!
//! Invariant: only a [`CredentialsHash`] is stored. It is keyed with the session's private id, so a reader of the store
//! cannot test guessed passwords against it.

mod sketch;

use std::{collections::BTreeMap, fmt, num::NonZeroU64, time::SystemTime};

use http::{HeaderMap, Request, header};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use self::sketch::Sketch;
use crate::{
    config::pattern::Pattern,
    metrics::Credential,
    net::{
        cookies::{self, name},
        query::ENGINE_PARAMETERS,
    },
};

/// The fields that a client library adds to `auth` when it requests a session.
const RECOVERY_FIELDS: [&str; 2] = ["pid", "offset"];
/// The order of the digests in [`Credentials`] and [`CredentialsHash`].
const PARTS: [Credential; 4] = [Credential::Auth, Credential::Query, Credential::Cookie, Credential::Authorization];
const COOKIES: usize = 2;

/// The digests of a handshake's query, cookies and `Authorization` header, and of the cookies after its response.
/// Allocates nothing if it has none of them.
#[derive(Default)]
pub(crate) struct HandshakeCredentials(Option<Box<Digests>>);

#[derive(Default)]
struct Digests {
    parts: [u64; 4],
    /// Of the cookies after the response.
    sketch: Sketch,
    /// Kept only until the client has connected.
    sent: Option<Box<SentCookies>>,
}

struct SentCookies {
    /// Separated by semicolons.
    names: Vec<u8>,
    sketch: Sketch,
}

impl HandshakeCredentials {
    pub(crate) fn of<T>(request: &Request<T>, ignored_cookies: &[Pattern]) -> HandshakeCredentials {
        let query = request.uri().query().unwrap_or_default().as_bytes().split(|byte| *byte == b'&');
        let pairs = counted_cookies(cookies::sent(request), ignored_cookies);
        let (cookies, sketch) = (digest(pairs.iter().copied()), Sketch::of(&pairs));
        let names = Vec::from_iter(pairs.iter().filter(|pair| pair.contains(&b'=')).map(|pair| name(pair))).join(&b';');
        let sent = (!names.is_empty()).then(|| Box::new(SentCookies { names, sketch }));
        let parts = [
            digest(counted(query, |name| ENGINE_PARAMETERS.contains(&name))),
            cookies,
            digest(request.headers().get_all(header::AUTHORIZATION).into_iter().map(|line| line.as_bytes())),
            cookies,
        ];
        HandshakeCredentials((parts != [0; 4]).then(|| Box::new(Digests { parts, sketch, sent })))
    }

    pub(crate) fn forget_cookie_names(&mut self) {
        self.0.iter_mut().for_each(|digests| digests.sent = None);
    }

    /// The names of the one or two cookies in which this handshake differs from the session `pid`, if that is all.
    pub(crate) fn changed_cookies(&self, session: &CredentialsHash, pid: &str) -> Option<Vec<String>> {
        let SentCookies { names, sketch } = self.0.as_ref()?.sent.as_deref()?;
        let had_none = session.sent[COOKIES] == keyed(pid, COOKIES, 0) && session.next_cookies.is_none();
        let before = session.cookie_sketch.or_else(|| had_none.then(|| masked(pid, Sketch::default())))?;
        let names = Vec::from_iter(names.split(|byte| *byte == b';').take(sketch::NAMES_MAX));
        Some(before.changed(masked(pid, *sketch), &names).iter().map(|it| it.escape_ascii().to_string()).collect())
    }

    /// Records the cookies that the client has after the response to its handshake.
    pub(crate) fn note_response<T>(
        &mut self,
        request: &Request<T>,
        response: &HeaderMap,
        ignored_cookies: &[Pattern],
        now: SystemTime,
    ) {
        if response.contains_key(header::SET_COOKIE) {
            let Digests { parts: [.., next_cookies], sketch, .. } = &mut **self.0.get_or_insert_default();
            let pairs = counted_cookies(cookies::after(request, response, now).into_iter(), ignored_cookies);
            (*sketch, *next_cookies) = (Sketch::of(&pairs), digest(pairs));
        }
    }

    /// The credentials of a CONNECT with this `auth` on the handshake's connection.
    pub(crate) fn with_auth(&self, auth: Option<&str>) -> Credentials {
        let auth = auth.unwrap_or("{}");
        let auth = match serde_json::from_str::<BTreeMap<String, &RawValue>>(auth) {
            Ok(fields) => {
                let own = fields.iter().filter(|(name, _)| !RECOVERY_FIELDS.contains(&name.as_str()));
                digest(own.flat_map(|(name, value)| [name.as_bytes(), value.get().as_bytes()]))
            }
            Err(_) => digest([auth.as_bytes()]),
        };
        let ([query, cookies, authorization, next_cookies], sketch) =
            self.0.as_ref().map(|it| (it.parts, it.sketch)).unwrap_or_default();
        Credentials { sent: [auth, query, cookies, authorization], next_cookies, sketch }
    }
}

/// The digests of all credentials of one CONNECT.
#[derive(Clone, Copy, Default)]
pub(crate) struct Credentials {
    sent: [u64; 4],
    next_cookies: u64,
    sketch: Sketch,
}

impl Credentials {
    /// The form in which the record of the session `pid` holds these credentials.
    pub(crate) fn hash_for(&self, pid: &str) -> CredentialsHash {
        let changed = Some(self.next_cookies).filter(|next| *next != self.sent[COOKIES]);
        CredentialsHash {
            sent: std::array::from_fn(|at| keyed(pid, at, self.sent[at])),
            next_cookies: changed.and_then(|next| NonZeroU64::new(keyed(pid, COOKIES, next))),
            cookie_sketch: (self.next_cookies != 0).then(|| masked(pid, self.sketch)),
        }
    }
}

/// Omits the digests, against which a reader of a log could test guessed passwords.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

/// The credentials of a session's client, as its record holds them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CredentialsHash {
    #[serde(rename = "credentials")]
    sent: [u64; 4],
    /// Present if the response to the handshake has changed the cookies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next_cookies: Option<NonZeroU64>,
    /// Present if the client has cookies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cookie_sketch: Option<Sketch>,
}

impl CredentialsHash {
    /// The first credential that a returning client has sent and that this session does not accept.
    pub(crate) fn difference(&self, client: &CredentialsHash) -> Option<Credential> {
        let is_next = |at| at == COOKIES && self.next_cookies.is_some_and(|next| next.get() == client.sent[COOKIES]);
        (0..PARTS.len()).find(|at| self.sent[*at] != client.sent[*at] && !is_next(*at)).map(|at| PARTS[at])
    }
}

fn keyed(pid: &str, at: usize, part: u64) -> u64 {
    digest([pid.as_bytes(), &at.to_be_bytes()[7..], &part.to_be_bytes()])
}

fn masked(pid: &str, sketch: Sketch) -> Sketch {
    sketch.masked(keyed(pid, PARTS.len(), 0))
}

fn counted_cookies<'a>(pairs: impl Iterator<Item = &'a [u8]>, ignored: &[Pattern]) -> Vec<&'a [u8]> {
    counted(pairs, |name| ignored.iter().any(|pattern| pattern.matches_shape(name)))
}

/// The `name=value` pairs that count as credentials, sorted by name.
fn counted<'a>(pairs: impl Iterator<Item = &'a [u8]>, is_ignored: impl Fn(&str) -> bool) -> Vec<&'a [u8]> {
    let counts = |pair: &&'a [u8]| !pair.is_empty() && !str::from_utf8(name(pair)).is_ok_and(&is_ignored);
    let mut pairs: Vec<&[u8]> = pairs.map(<[u8]>::trim_ascii).filter(counts).collect();
    pairs.sort_by_key(|pair| name(pair));
    pairs
}

/// The first 64 bits of the SHA-256 hash of a list, or 0 if the list is empty.
fn digest<'a>(items: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hash = None;
    for item in items {
        let hash = hash.get_or_insert_with(Sha256::new);
        hash.update((item.len() as u64).to_be_bytes());
        hash.update(item);
    }
    hash.and_then(|hash| hash.finalize().first_chunk().copied()).map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(query: &str, headers: &[(&str, &str)], auth: Option<&str>) -> CredentialsHash {
        let request = Request::get(format!("/socket.io/?{query}"));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let ignored = ["_ga*", "io"].map(Pattern::new);
        HandshakeCredentials::of(&request.body(()).unwrap(), &ignored).with_auth(auth).hash_for("pid")
    }

    #[test]
    fn what_changes_between_two_connections_of_one_user_is_left_out() {
        let first = hash("EIO=4&transport=polling&t=a&x=1&y=2", &[("cookie", "a=1; b=2")], Some(r#"{"m":1,"n":2}"#));
        let second = hash(
            "y=2&x=1&EIO=4&transport=websocket&b64=1",
            &[("cookie", "b=2;_ga_X=9"), ("cookie", "io=s; a=1"), ("user-agent", "other")],
            Some(r#"{"pid":"p","offset":"o","n":2, "m":1}"#),
        );
        assert_eq!(first.difference(&second), None);
        assert_eq!(hash("", &[], None), hash("EIO=4", &[("cookie", "io=s")], Some(r#"{"pid":"p"}"#)));
    }

    #[test]
    fn each_credential_counts() {
        let plain = hash("", &[], None);
        for (other, credential) in [
            (hash("", &[], Some(r#"{"token":"t"}"#)), Credential::Auth),
            (hash("", &[], Some("[1]")), Credential::Auth),
            (hash("token=t", &[], None), Credential::Query),
            (hash("", &[("cookie", "session=s")], None), Credential::Cookie),
            (hash("", &[("authorization", "Bearer t")], None), Credential::Authorization),
        ] {
            assert_eq!(plain.difference(&other), Some(credential));
        }
        assert_ne!(hash("u=a&u=b", &[], None), hash("u=b&u=a", &[], None), "an application may read only the first");
        assert_ne!(hash("", &[], Some(r#"{"a":12}"#)), hash("", &[], Some(r#"{"a1":2}"#)));
    }

    #[test]
    fn equal_credentials_have_different_hashes_in_two_sessions() {
        let (first, second) = (Credentials::default().hash_for("a"), Credentials::default().hash_for("b"));
        assert!(first.sent.iter().all(|part| !second.sent.contains(part)));
    }
}
