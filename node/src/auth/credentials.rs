//! Finds the token that a client presents: in its `auth` object, the `Authorization` header, the query or a cookie.

use http::header;
use serde::Deserialize;

use crate::{
    auth::handshake::Handshake,
    config::Auth,
    policy::refusal::{Code, Refused},
};

/// Returns the first token found in `auth.token`, the `Authorization` header, the query or a cookie.
///
/// # Errors
/// `auth.token` is not a string.
pub(super) fn token_of(client: &Handshake<'_>, settings: &Auth) -> Result<Option<String>, Refused> {
    let present = |text: &str| Some(trim_token(text)).filter(|token| !token.is_empty()).map(str::to_owned);
    let in_header = || present(client.header(header::AUTHORIZATION.as_str()).and_then(after_bearer)?);
    let in_query = || {
        let wanted = settings.query.as_deref()?;
        client.query().iter().filter(|(name, _)| name == wanted).find_map(|(_, value)| present(value))
    };
    let in_cookie = || present(client.cookie(settings.cookie.as_deref()?)?);
    let in_auth = client.auth.map(in_auth).transpose()?.flatten();
    Ok(in_auth.as_deref().and_then(present).or_else(in_header).or_else(in_query).or_else(in_cookie))
}

/// Strips leading white space, a cookie's quotes, a `Bearer` prefix and a file's line end from a token. Any other
/// character after the last dot belongs to the signature.
pub(crate) fn trim_token(text: &str) -> &str {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || c == '"' || c == '\u{feff}');
    let text = text.trim_end_matches(['"', '\r', '\n']);
    after_bearer(text).unwrap_or(text)
}

/// The `token` field of the client's `auth` object.
fn in_auth(auth: &str) -> Result<Option<String>, Refused> {
    #[derive(Deserialize)]
    struct Fields {
        token: Option<String>,
    }
    let wrong = |_| Refused::new(Code::Unauthorized, "token invalid: auth.token must be a string");
    serde_json::from_str(auth).map(|Fields { token }| token).map_err(wrong)
}

/// What follows the scheme `Bearer` (RFC 6750, 2.1). In a cookie the space is often percent-encoded.
fn after_bearer(text: &str) -> Option<&str> {
    let (_, rest) =
        text.split_at_checked("bearer".len()).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
    if rest.is_empty() {
        return Some(rest);
    }
    [" ", "%20", "+"].iter().find_map(|space| rest.strip_prefix(space)).map(str::trim_start)
}
