//! `[auth]`: client authentication.
//!
//! Invariant: without token keys, every client may connect. With them, a token is required unless `anonymous` is set
//! explicitly.

use std::{path::PathBuf, time::Duration};

use super::Url;
use super::value::{Raw, Setting, choice, enclosed_list, text};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The `[auth]` section: how clients authenticate.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// Whether clients without a token may connect.
    pub anonymous: bool,
    /// The cookie that may carry the token.
    pub cookie: Option<String>,
    /// The query parameter that may carry the token.
    pub query: Option<String>,
    /// How tokens are verified.
    pub jwt: Jwt,
}

/// `auth.jwt`: how tokens are verified.
#[derive(Clone, Debug, PartialEq)]
pub struct Jwt {
    /// The signature algorithm.
    pub algorithm: Algorithm,
    /// File with a secret or with public keys, depending on the algorithm.
    pub key_file: Option<PathBuf>,
    /// A JSON Web Key Set (RFC 7517, 5).
    pub jwks: Option<KeySet>,
    pub(crate) audience: Audiences,
    /// The claim that holds the user's name.
    pub user_claim: String,
    /// The required `iss` claim.
    pub issuer: Option<String>,
    /// The longest accepted token lifetime.
    pub max_lifetime: Duration,
}

/// The location of a JSON Web Key Set.
#[derive(Clone, Debug, PartialEq)]
pub enum KeySet {
    /// A local file.
    File(PathBuf),
    /// A URL at which the token issuer publishes the set.
    Url(Url),
}

impl Setting for KeySet {
    fn read(raw: &Raw) -> Result<Self, String> {
        let is_url = text(raw).is_some_and(|text| text.contains("://"));
        if is_url { Url::read(raw).map(KeySet::Url) } else { PathBuf::read(raw).map(KeySet::File) }
    }
    fn literal(&self) -> String {
        match self {
            KeySet::File(path) => path.literal(),
            KeySet::Url(url) => url.literal(),
        }
    }
}

impl Default for Auth {
    fn default() -> Auth {
        let jwt = Jwt {
            algorithm: Algorithm::Hs256,
            key_file: None,
            jwks: None,
            audience: Audiences(Vec::new()),
            user_claim: "sub".to_owned(),
            issuer: None,
            max_lifetime: 30 * DAY,
        };
        Auth { anonymous: true, cookie: None, query: None, jwt }
    }
}

impl Jwt {
    /// Whether keys for verifying tokens are configured.
    pub fn is_on(&self) -> bool {
        self.key_file.is_some() || self.jwks.is_some()
    }

    /// Every accepted `aud`. A token must name at least one of them.
    pub fn audiences(&self) -> impl Iterator<Item = &str> {
        self.audience.0.iter().map(String::as_str)
    }
}

/// The value of `auth.jwt.audience`: one string or a list.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Audiences(pub(crate) Vec<String>);

impl Setting for Audiences {
    fn read(raw: &Raw) -> Result<Self, String> {
        // A single string is never split at commas, because an audience such as an LDAP name may contain them.
        let names = match text(raw) {
            Some("") => Some(Vec::new()),
            Some(name) => {
                let listed = enclosed_list(name).filter(|_| matches!(raw, Raw::Word(_)));
                Some(listed.unwrap_or_else(|| vec![name.to_owned()]))
            }
            None => Vec::<String>::read(raw).ok().filter(|names| !names.iter().any(String::is_empty)),
        };
        names.map(Audiences).ok_or_else(|| "needs a name or a list of names such as [\"web\", \"ios\"]".to_owned())
    }
    fn literal(&self) -> String {
        if self.0.len() > 1 { self.0.literal() } else { self.0.first().cloned().literal() }
    }
}

choice! {
    /// How a token is signed (RFC 7518, 3.1; RFC 8037, 3.1).
    Algorithm {
        /// HMAC with SHA-256.
        Hs256 = "HS256",
        /// HMAC with SHA-384.
        Hs384 = "HS384",
        /// HMAC with SHA-512.
        Hs512 = "HS512",
        /// RSA, PKCS #1 v1.5, with SHA-256.
        Rs256 = "RS256",
        /// ECDSA on P-256 with SHA-256.
        Es256 = "ES256",
        /// Ed25519.
        EdDsa = "EdDSA"
    }
}

impl Algorithm {
    /// Whether the key that verifies tokens can also sign them.
    pub fn is_symmetric(self) -> bool {
        match self {
            Algorithm::Hs256 | Algorithm::Hs384 | Algorithm::Hs512 => true,
            Algorithm::Rs256 | Algorithm::Es256 | Algorithm::EdDsa => false,
        }
    }
}
