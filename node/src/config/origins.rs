//! `server.allowed_origins`: the list, and how an `Origin` header is compared with it.
//!
//! Invariants: both sides are compared in the form that browsers send (lower case, punycode, no default port, no
//! trailing slash); scheme and port always count; `*.` stands for one or more whole labels and never for the bare
//! domain.

use std::collections::BTreeSet;

use ::url::Url;

use super::value::{Raw, Setting, list};

const EXPECTED: &str = "needs a list of origins such as [\"https://chat.example.com\"], or [\"*\"]";

/// Origins whose pages may connect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins {
    /// Whether every origin may connect.
    pub any: bool,
    /// The allowed origins, in the form that browsers send. A host that begins with `*.` matches all its subdomains.
    pub exact: BTreeSet<String>,
}

impl Origins {
    /// Allows every origin.
    pub fn any() -> Origins {
        Origins { any: true, exact: BTreeSet::new() }
    }

    /// Whether `origin` is allowed.
    pub fn contains(&self, origin: &str) -> bool {
        self.any || self.exact.contains(origin) || canonical_origin(origin).is_some_and(|origin| self.lists(&origin))
    }

    fn lists(&self, origin: &str) -> bool {
        self.exact.iter().any(|entry| match entry.split_once('*') {
            Some((scheme, domain)) => {
                let labels = origin.strip_prefix(scheme).and_then(|rest| rest.strip_suffix(domain));
                labels.is_some_and(|labels| labels.split('.').all(|label| !label.is_empty()))
            }
            None => entry == origin,
        })
    }
}

/// Normalizes an origin to the form that browsers send; `None` if the text is not an origin.
pub(crate) fn canonical_origin(text: &str) -> Option<String> {
    parse(text).ok()
}

fn parse(text: &str) -> Result<String, &'static str> {
    if text.eq_ignore_ascii_case("null") {
        return Err("cannot list \"null\", which any site can send from a sandboxed frame; \"*\" allows it");
    }
    let url = Url::parse(text).ok().filter(|_| text.contains("://")).ok_or(EXPECTED)?;
    let has_user = !url.username().is_empty() || url.password().is_some();
    if has_user || !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some() {
        return Err("needs origins with only a scheme, a host and a port, without a path, a query or a user");
    }
    // Lowercase the host, because the URL parser does so only for schemes that it knows.
    let host = url.host_str().unwrap_or_default().to_ascii_lowercase();
    if !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._*[]:".contains(&byte)) {
        return Err(EXPECTED);
    }
    let domain = host.strip_prefix("*.").filter(|domain| !domain.is_empty()).unwrap_or(&host);
    if domain.contains('*') {
        return Err("allows `*` only as the first label of a host, as in \"https://*.example.com\"");
    }
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    Ok(format!("{}://{host}{port}", url.scheme()))
}

impl Setting for Origins {
    fn read(raw: &Raw) -> Result<Self, String> {
        let mut origins = Origins::default();
        for item in Vec::<String>::read(raw).map_err(|_| EXPECTED)? {
            if item == "*" {
                origins.any = true;
            } else {
                origins.exact.insert(parse(&item)?);
            }
        }
        Ok(origins)
    }
    fn literal(&self) -> String {
        let any = self.any.then(|| "*".to_owned());
        list(&any.into_iter().chain(self.exact.iter().cloned()).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(entry: &str) -> Result<Origins, String> {
        Origins::read(&Raw::List(vec![entry.to_owned()]))
    }

    #[test]
    fn an_entry_matches_the_origin_that_a_client_sends_for_it() {
        for (entry, sent) in [
            ("https://chat.example.com/", "https://chat.example.com"),
            ("HTTPS://Chat.Example.com:443", "https://chat.example.com"),
            ("https://chat.example.com", "https://chat.example.com:443/"),
            ("http://localhost:80", "http://localhost"),
            ("http://localhost:443", "http://localhost:443"),
            ("https://bücher.example", "https://xn--bcher-kva.example"),
            ("https://*.Bücher.example/", "https://shop.xn--bcher-kva.example"),
            ("http://[0:0:0:0:0:0:0:1]:8080", "http://[::1]:8080"),
            ("capacitor://LocalHost/", "capacitor://localhost"),
            ("chrome-extension://abcdefghijklmnop", "chrome-extension://abcdefghijklmnop"),
            ("app://.", "app://."),
            ("file:///", "file://"),
            ("file://", "file://"),
        ] {
            let origins = read(entry).unwrap();
            assert!(origins.contains(sent), "{entry} does not match {sent}");
            for other in ["null", "", "https://other.example", "capacitor://other"] {
                assert!(!origins.contains(other), "{entry} matches {other}");
            }
            assert_eq!(read(origins.exact.first().unwrap()), Ok(origins), "{entry} changes when it is shown");
        }
    }

    #[test]
    fn a_wildcard_matches_subdomains_with_the_same_scheme_and_port() {
        let origins = read("https://*.example.com").unwrap();
        for origin in ["https://a.example.com", "https://pr-7.preview.example.com", "https://A.example.com:443"] {
            assert!(origins.contains(origin), "{origin}");
        }
        for origin in [
            "https://example.com",
            "https://.example.com",
            "https://notexample.com",
            "http://a.example.com",
            "https://a.example.com:8443",
            "https://a.example.com.other.test",
            "https://other.test/.example.com",
            "https://other.test?.example.com",
            "https://other.test#.example.com",
            "https://other.test\\.example.com",
            "https://other.test@a.example.com",
        ] {
            assert!(!origins.contains(origin), "{origin}");
        }
        assert!(read("http://*.localhost:5173").unwrap().contains("http://app.localhost:5173"));
    }

    #[test]
    fn an_entry_that_could_never_match_is_refused_with_its_cause() {
        for (entry, cause) in [
            ("localhost:3000", "such as"),
            ("https://", "such as"),
            ("https://a.example;b.example", "such as"),
            ("https://chat.example.com/app", "without a path"),
            ("https://me@chat.example.com", "a user"),
            ("https://*", "first label"),
            ("https://*example.com", "first label"),
            ("https://a.*.example.com", "first label"),
            ("null", "sandboxed"),
        ] {
            let message = read(entry).unwrap_err();
            assert!(message.contains(cause), "{entry}: {message}");
        }
    }
}
