//! The claims of a token, and whether they are valid now (RFC 7519, 4.1).
//!
//! A claim that has the wrong type or occurs twice invalidates the token. Times are Unix seconds; `nbf` and `iat` may
//! be up to [`LEEWAY`] in the future.

use std::{fmt, ops::Range, time::Duration};

use serde::{
    Deserialize, Deserializer,
    de::{Error, IgnoredAny, MapAccess, Visitor},
};
use serde_json::{Number, value::RawValue};

use super::BadToken;
use crate::{config::Jwt, formats::envelope::Name, policy::Capability};

/// Seconds by which the issuer's clock may be ahead.
pub(crate) const LEEWAY: u64 = 30;
/// Plausible times in Unix milliseconds (1973 to 5138). As seconds they are thousands of years away.
pub(crate) const MILLISECONDS: Range<u64> = 100_000_000_000..100_000_000_000_000;

/// The claims that a node uses. Others are ignored.
#[derive(Debug, Deserialize)]
pub(crate) struct Claims {
    /// The user name, read from the claim that `auth.jwt.user_claim` names.
    #[serde(skip)]
    pub(crate) sub: String,
    /// The expiry time.
    pub(crate) exp: Seconds,
    /// The time before which the token is not valid.
    pub(crate) nbf: Option<Seconds>,
    /// The time at which the token was issued.
    pub(crate) iat: Option<Seconds>,
    /// The audiences that the token is intended for.
    pub(crate) aud: Option<Audience>,
    /// The token's issuer.
    pub(crate) iss: Option<String>,
    /// The token's unique id.
    pub(crate) jti: Option<Name>,
    /// Public user information that other clients see.
    pub(crate) info: Option<Box<RawValue>>,
    /// The rooms that the client joins automatically on connecting.
    pub(crate) rooms: Option<Vec<Name>>,
    /// Permissions granted in addition to those of the configuration.
    pub(crate) caps: Option<Vec<Capability>>,
}

/// Unix seconds. Some issuers write fractions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seconds(pub(crate) u64);

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Seconds, D::Error> {
        let number = Number::deserialize(deserializer)?;
        let fraction = || Duration::try_from_secs_f64(number.as_f64()?).ok().map(|time| time.as_secs());
        number
            .as_u64()
            .or_else(fraction)
            .map(Seconds)
            .ok_or_else(|| D::Error::custom("the time is negative or out of range"))
    }
}

/// The `aud` claim: one audience or a list.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Audience {
    One(String),
    Several(Vec<String>),
}

impl Audience {
    pub(crate) fn names(&self) -> &[String] {
        match self {
            Audience::One(name) => std::slice::from_ref(name),
            Audience::Several(names) => names,
        }
    }
}

/// A serde visitor that extracts the user from the claim with this name.
struct UserClaim<'a>(&'a str);

impl<'de> Visitor<'de> for UserClaim<'_> {
    type Value = Option<Name>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut claims: M) -> Result<Option<Name>, M::Error> {
        let mut user = None;
        while let Some(name) = claims.next_key::<String>()? {
            if name != self.0 {
                claims.next_value::<IgnoredAny>()?;
            } else if user.replace(claims.next_value()?).is_some() {
                return Err(M::Error::custom("occurs twice"));
            }
        }
        Ok(user)
    }
}

impl Claims {
    /// Parses the claims of a token whose user is in `user_claim`.
    pub(super) fn read(text: &[u8], user_claim: &str) -> Result<Claims, BadToken> {
        let claims: Claims =
            serde_json::from_slice(text).map_err(|error| BadToken::Claims(error.to_string().into()))?;
        let user = serde_json::Deserializer::from_slice(text).deserialize_map(UserClaim(user_claim));
        let why = match user {
            Ok(Some(user)) if !user.is_empty() => return Ok(Claims { sub: user.into(), ..claims }),
            Ok(_) => "is missing or empty (auth.jwt.user_claim names the claim that holds the user)".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(BadToken::Claims(format!("{user_claim}: {why}").into()))
    }

    /// Validates the claims at the time `now_ms`. Expiry is reported only if nothing else is wrong, because only then
    /// would a new token help.
    pub(super) fn validate(&self, wanted: &Jwt, now_ms: u64) -> Result<(), BadToken> {
        let now = now_ms / 1_000;
        let for_us = match &self.aud {
            Some(aud) => wanted.audiences().any(|audience| aud.names().iter().any(|name| name == audience)),
            None => wanted.audiences().next().is_none(),
        };
        if !for_us {
            return Err(BadToken::Audience);
        }
        if wanted.issuer.is_some() && self.iss != wanted.issuer {
            return Err(BadToken::Issuer);
        }
        for (claim, time) in [("iat", self.iat), ("nbf", self.nbf), ("exp", Some(self.exp))] {
            if time.is_some_and(|Seconds(time)| MILLISECONDS.contains(&time)) {
                return Err(BadToken::Milliseconds(claim));
            }
        }
        if self.nbf.is_some_and(|Seconds(start)| start > now + LEEWAY) {
            return Err(BadToken::Early);
        }
        // Reject an `iat` in the future, which would let the token evade `max_lifetime` and every revocation.
        let issued = self.iat.map_or(now, |Seconds(issued)| issued);
        if issued > now + LEEWAY {
            return Err(BadToken::IssuedInFuture);
        }
        if self.exp.0.saturating_sub(issued) > wanted.max_lifetime.as_secs() {
            return Err(BadToken::Lifetime);
        }
        if self.exp.0 <= now { Err(BadToken::Expired) } else { Ok(()) }
    }
}
