//! The `http://` or `https://` URL of an external service.
//!
//! Invariant: a URL has a host and no password, because configuration values are printed.

use std::{
    borrow::Cow,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    str::FromStr,
};

use http::Uri;

/// A validated HTTP or HTTPS URL without credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url(Uri);

impl Url {
    /// The URL as configured.
    pub fn uri(&self) -> &Uri {
        &self.0
    }

    /// Whether the URL uses HTTPS.
    pub fn is_secure(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// Whether the URL has no path and no query.
    pub(crate) fn is_origin(&self) -> bool {
        self.0.path() == "/" && self.0.query().is_none()
    }

    /// Whether the URL names a listener of this machine, as far as that shows without resolving a name.
    pub(crate) fn leads_to(&self, listener: SocketAddr) -> bool {
        let host = self.0.host().unwrap_or_default().trim_matches(['[', ']']);
        let ip = if host.eq_ignore_ascii_case("localhost") { Ok(Ipv4Addr::LOCALHOST.into()) } else { host.parse() };
        let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        let has_wildcard = |ip: IpAddr| ip.is_unspecified() || listener.ip().is_unspecified();
        self.0.port_u16().unwrap_or(if self.is_secure() { 443 } else { 80 }) == listener.port()
            && ip.is_ok_and(|ip| ip == listener.ip() || (has_wildcard(ip) && is_local(ip) && is_local(listener.ip())))
    }
}

/// Redacts the credentials and the query of a URL, so that it can appear in a message.
pub(crate) fn without_password(text: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = text.split_once("://") else { return Cow::Borrowed(text) };
    let (user, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("…@", rest));
    // Hide the query too, because some Redis clients take the password as a query parameter.
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?…"));
    Cow::Owned(format!("{scheme}://{user}{rest}{query}"))
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        const EXPECTED: &str = "needs a URL such as \"https://app.example.com/hooks\", without a password";
        let uri: Uri = text.parse().map_err(|_| EXPECTED.to_owned())?;
        let host = uri.host().is_some_and(|host| !host.is_empty());
        let has_credentials = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
        // Also validate with `url::Url`, because `Uri` ignores a non-numeric port and the request would go to the
        // default port.
        let usable = matches!(uri.scheme_str(), Some("http" | "https"))
            && url::Url::parse(text).is_ok()
            && host
            && !has_credentials;
        if usable { Ok(Url(uri)) } else { Err(EXPECTED.to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_port_is_refused_instead_of_ignored() {
        for text in ["http://app:400000/", "http://app:4000x/", "https://user:pa/ss@app/"] {
            assert!(text.parse::<Url>().is_err(), "{text}");
        }
        assert!("http://app_1:4000/hooks?key=1".parse::<Url>().is_ok());
    }

    #[test]
    fn credentials_are_not_shown() {
        assert_eq!(without_password("redis://u:pw@h?password=pw"), "redis://…@h?…");
    }
}
