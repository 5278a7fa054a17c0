//! A client that connects to a namespace: its `auth` object, and the headers and query of its first request.
//!
//! A connection keeps copies of the headers that the program or the configuration names, and of the query parameters
//! that are not Engine.IO's own. They may hold credentials, so they are never printed.

use std::{fmt, net::IpAddr};

use http::{HeaderMap, HeaderName, Request, header};

use crate::{
    auth::{Authenticator, identity::Identity},
    net::query::ENGINE_PARAMETERS,
    policy::refusal::Refused,
};

/// The data of a client that connects to a namespace.
#[derive(Clone, Copy)]
pub struct Handshake<'a> {
    /// The namespace, `/` or `/name`.
    pub namespace: &'a str,
    /// The id that the client's socket will have, unless it recovers an earlier session.
    pub socket: &'a str,
    /// The JSON text of the object that the client sent (the `auth` option of the client library).
    pub auth: Option<&'a str>,
    /// The client's address: the peer of its first TCP connection, or the address that a trusted proxy reports
    /// (`server.trusted_proxies`).
    pub address: IpAddr,
    pub(crate) headers: &'a Headers,
    pub(crate) authenticator: &'a Authenticator,
}

impl<'a> Handshake<'a> {
    /// Authenticates the client as `[auth]` configures. Returns the user that its token names, or an anonymous
    /// identity.
    ///
    /// # Errors
    /// `unauthorized`, with the reason, if the token is invalid or a required token is missing.
    pub fn identity(&self) -> Result<Identity, Refused> {
        self.authenticator.identify(self)?.map_or_else(|| self.authenticator.without_token(), Ok)
    }

    /// A header of the request that opened the connection. If it has several lines, this is the first, except that
    /// the lines of `cookie` are joined. Only headers listed by [`Handler::headers`](crate::handler::Handler::headers)
    /// are available.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.lines(name).next()
    }

    /// A cookie of the request that opened the connection. [`Handler::headers`](super::Handler::headers) must name
    /// `cookie`.
    pub fn cookie(&self, name: &str) -> Option<&'a str> {
        let pairs = self.headers.lines(header::COOKIE.as_str()).flat_map(|line| line.split(';'));
        pairs.filter_map(|pair| pair.trim().split_once('=')).find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// The decoded query parameters of the request that opened the connection, in order, without those of Engine.IO
    /// itself.
    pub fn query(&self) -> Vec<(String, String)> {
        // Parsing cannot fail, because any text is a valid list of string pairs.
        serde_urlencoded::from_str(self.headers.query()).unwrap_or_default()
    }
}

/// An owned copy of a [`Handshake`], for an admission that has to wait.
pub(crate) struct SavedHandshake {
    namespace: String,
    socket: String,
    auth: Option<String>,
    address: IpAddr,
    headers: Headers,
}

impl SavedHandshake {
    pub(crate) fn new(client: &Handshake<'_>) -> SavedHandshake {
        SavedHandshake {
            namespace: client.namespace.to_owned(),
            socket: client.socket.to_owned(),
            auth: client.auth.map(str::to_owned),
            address: client.address,
            headers: client.headers.clone(),
        }
    }

    /// The bytes of headers and `auth` that the copy holds.
    pub(crate) fn bytes(&self) -> usize {
        let headers: usize = self.headers.all().iter().map(|line| line.text.len()).sum();
        headers + self.auth.as_ref().map_or(0, String::len)
    }

    /// Borrows the copy as a `Handshake`.
    pub(crate) fn restore<'a>(&'a self, authenticator: &'a Authenticator) -> Handshake<'a> {
        let SavedHandshake { namespace, socket, auth, address, headers } = self;
        Handshake { namespace, socket, auth: auth.as_deref(), address: *address, headers, authenticator }
    }
}

impl fmt::Debug for Handshake<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshake").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}

/// The retained headers and query of the request that opened a connection. Allocates nothing if there are none.
#[derive(Clone, Default)]
pub(crate) struct Headers(Option<Box<Lines>>);

/// Behind a box of its own, so that [`Headers`] takes only one word of every connection.
#[derive(Clone)]
struct Lines(Box<[Line]>);

/// One line of a header, or the query string.
#[derive(Clone)]
struct Line {
    /// `None` for the query string.
    name: Option<HeaderName>,
    text: Box<str>,
}

impl Headers {
    /// Copies the wanted headers and the application's query parameters, so that hyper's request buffer can be freed.
    pub(crate) fn of_request<T>(wanted: &[HeaderName], request: &Request<T>) -> Headers {
        let is_own = |pair: &&str| {
            let name = pair.split_once('=').map_or(*pair, |(name, _)| name);
            !name.is_empty() && !ENGINE_PARAMETERS.contains(&name)
        };
        let query: Vec<&str> = request.uri().query().unwrap_or_default().split('&').filter(is_own).collect();
        let headers = Headers::of(wanted, request.headers());
        if query.is_empty() {
            return headers;
        }
        let mut kept = headers.0.map(|lines| Vec::from(lines.0)).unwrap_or_default();
        kept.push(Line { name: None, text: query.join("&").into() });
        Headers::new(kept)
    }

    /// Copies the wanted headers. Bytes that are not UTF-8 are replaced, so that one such cookie does not hide the
    /// others.
    pub(crate) fn of(wanted: &[HeaderName], all: &HeaderMap) -> Headers {
        let mut kept = Vec::new();
        for name in wanted {
            let mut texts: Vec<_> =
                all.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
            if name == header::COOKIE && texts.len() > 1 {
                // HTTP/2 clients send a line per cookie, and some proxies forward them unchanged (RFC 9113, 8.2.3).
                texts = vec![texts.join("; ").into()];
            }
            kept.extend(texts.into_iter().map(|text| Line { name: Some(name.clone()), text: text.into() }));
        }
        Headers::new(kept)
    }

    fn new(lines: Vec<Line>) -> Headers {
        Headers((!lines.is_empty()).then(|| Box::new(Lines(lines.into()))))
    }

    fn all(&self) -> &[Line] {
        self.0.as_ref().map_or(&[], |lines| &lines.0)
    }

    fn lines<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let kept = self.all().iter();
        kept.filter(move |line| line.name.as_ref().is_some_and(|own| own.as_str().eq_ignore_ascii_case(name)))
            .map(|line| &*line.text)
    }

    fn query(&self) -> &str {
        self.all().iter().find(|line| line.name.is_none()).map_or("", |line| &line.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers() -> Headers {
        let mut all = HeaderMap::new();
        all.append("cookie", "theme=dark; session=abc=".parse().unwrap());
        all.append("cookie", "second=2".parse().unwrap());
        all.append("authorization", "Bearer t".parse().unwrap());
        all.append("user-agent", "not asked for".parse().unwrap());
        Headers::of(&[header::COOKIE, header::AUTHORIZATION, header::ORIGIN], &all)
    }

    #[test]
    fn a_program_reads_the_headers_it_named_and_no_others() {
        let headers = headers();
        let client = Handshake {
            namespace: "/",
            socket: "x",
            auth: Some("secret"),
            address: [127, 0, 0, 1].into(),
            headers: &headers,
            authenticator: &Authenticator::open(),
        };
        assert_eq!((client.header("Authorization"), client.header("user-agent")), (Some("Bearer t"), None));
        assert_eq!(client.header("origin"), None);
        let cookies = ["theme", "session", "second", "none", ""].map(|name| client.cookie(name));
        assert_eq!(cookies, [Some("dark"), Some("abc="), Some("2"), None, None]);
        let printed = format!("{client:?}");
        assert!(!printed.contains("secret") && !printed.contains("abc"), "{printed}");
    }

    #[test]
    fn cookies_survive_several_lines_and_bytes_that_are_not_utf8() {
        let mut all = HeaderMap::new();
        all.append("cookie", http::HeaderValue::from_bytes(b"city=K\xf6ln; first=1").unwrap());
        all.append("cookie", "second=2".parse().unwrap());
        let headers = Headers::of(&[header::COOKIE], &all);
        assert_eq!(headers.lines("cookie").collect::<Vec<_>>(), ["city=K\u{fffd}ln; first=1; second=2"]);
    }

    #[test]
    fn only_the_applications_query_parameters_are_kept() {
        let kept = |uri| Headers::of_request(&[], &Request::get(uri).body(()).unwrap());
        assert!(kept("/?EIO=4&transport=polling&t=abc").0.is_none());
        assert_eq!(kept("/?token=a%20b&EIO=4&tenant=7").query(), "token=a%20b&tenant=7");
    }

    #[test]
    fn a_connection_keeps_nothing_for_a_program_that_names_nothing() {
        let mut all = HeaderMap::new();
        all.append("cookie", "a=1".parse().unwrap());
        assert!(Headers::of(&[], &all).0.is_none() && Headers::of(&[header::ORIGIN], &all).0.is_none());
    }
}
