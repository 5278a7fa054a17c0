//! Where another program listens, as `http://…` or `https://…`.
//!
//! Invariant: it names a host and holds no password, since what is configured is shown.

use std::{borrow::Cow, str::FromStr};

use http::Uri;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url(Uri);

impl Url {
    /// As it was written.
    pub fn uri(&self) -> &Uri {
        &self.0
    }

    /// Whether what is sent there is encrypted.
    pub fn is_secure(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }
}

/// A text as it may be shown: whoever writes a password into a URL must not read it in a log.
pub(crate) fn without_password(text: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = text.split_once("://") else { return Cow::Borrowed(text) };
    let (user, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("…@", rest));
    // Some Redis clients take the password as a query parameter.
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?…"));
    Cow::Owned(format!("{scheme}://{user}{rest}{query}"))
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        const EXPECTED: &str = "needs a URL such as \"https://app.example.com/hooks\", without a password";
        let uri: Uri = text.parse().map_err(|_| EXPECTED.to_owned())?;
        let host = uri.host().is_some_and(|host| !host.is_empty());
        let secretive = uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
        // `Uri` ignores a port that is not a number, and the request would go to the default port.
        let usable =
            matches!(uri.scheme_str(), Some("http" | "https")) && url::Url::parse(text).is_ok() && host && !secretive;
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
