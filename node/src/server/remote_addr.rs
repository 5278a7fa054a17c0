//! Determines a request's client address, scheme and host, also behind proxies.
//!
//! Invariants:
//! - `X-Forwarded-*` headers count only in requests from a trusted proxy, and only the list entries that trusted
//!   proxies appended.
//! - A malformed entry is ignored, together with the entries to its left.
//! - A client can forge `forwarded_for`, so only the trace uses it.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, header};

use crate::config::Networks;

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(super) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

#[derive(Clone, Copy, Debug)]
pub(super) struct RemoteAddr {
    /// The socket's peer address: the client itself, or a proxy in front of it.
    pub(super) address: IpAddr,
    /// Whether the connection uses TLS.
    pub(super) secure: bool,
    /// Present if the application gets the requests of this connection unchanged.
    pub(super) ends: Option<Ends>,
}

/// Both addresses of a caller's connection, as the application's own listener would report them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ends {
    pub(super) remote: SocketAddr,
    pub(super) local: SocketAddr,
}

/// The client address, scheme and host of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientInfo {
    pub(super) address: IpAddr,
    /// The scheme that the client used. `None` if only a proxy could know it and no trusted proxy reported it.
    scheme: Option<&'static str>,
    /// The requested host and port.
    host: Option<String>,
    is_proxied: bool,
    /// The other end of the connection.
    caller: IpAddr,
    /// The visitor according to the headers, unless a trusted proxy has named it.
    pub(super) forwarded_for: Option<IpAddr>,
    ends: Option<Ends>,
}

impl ClientInfo {
    /// Derives the client's details from the connection and the request headers.
    pub(super) fn of(remote: RemoteAddr, headers: &HeaderMap, trusted: &Networks) -> ClientInfo {
        let host = last(headers, &header::HOST);
        let secure = remote.secure.then_some("https");
        if !trusted.contains(remote.address) {
            return ClientInfo {
                address: remote.address,
                scheme: secure,
                host: host.map(str::to_owned),
                is_proxied: false,
                caller: remote.address,
                ends: remote.ends,
                forwarded_for: claimed_visitor(headers),
            };
        }
        let scheme = match last(headers, &FORWARDED_PROTO) {
            Some(scheme) if scheme.eq_ignore_ascii_case("https") => Some("https"),
            Some(scheme) if scheme.eq_ignore_ascii_case("http") => Some("http"),
            Some(_) | None => secure,
        };
        let host = last(headers, &FORWARDED_HOST).or(host).map(str::to_owned);
        let named = client(headers, trusted);
        ClientInfo {
            address: named.unwrap_or(remote.address),
            forwarded_for: named.is_none().then(|| claimed_visitor(headers)).flatten(),
            scheme,
            host,
            is_proxied: true,
            caller: remote.address,
            ends: None,
        }
    }

    /// The client's address according to the forwarding headers, if it differs from the address that this node trusts.
    pub(super) fn other_visitor(&self) -> Option<IpAddr> {
        self.forwarded_for.filter(|visitor| *visitor != self.address)
    }

    /// The address that the application gets as the request's peer. A proxy on loopback stays the peer, because an
    /// application may trust forwarding headers only from there.
    pub(super) fn peer(&self) -> IpAddr {
        match self.ends {
            Some(ends) => ends.remote.ip(),
            None if self.caller.is_loopback() => self.caller,
            None => self.address,
        }
    }

    /// Present if the application gets the request unchanged.
    pub(super) fn ends(&self) -> Option<Ends> {
        self.ends
    }

    /// Whether the request came from a trusted proxy.
    pub(super) fn is_proxied(&self) -> bool {
        self.is_proxied
    }

    /// Whether the client uses TLS, to this node or to a trusted proxy.
    pub(super) fn is_secure(&self) -> bool {
        self.scheme == Some("https")
    }

    /// The host and port that the client has requested.
    pub(super) fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// Whether `origin` matches the requested scheme, host and port.
    pub(super) fn is_same_origin(&self, origin: &str) -> bool {
        let Some((scheme, authority)) = origin.split_once("://") else { return false };
        let Some(host) = &self.host else { return false };
        let port = match scheme {
            "https" => ":443",
            "http" => ":80",
            _ => return false,
        };
        let bare = |authority: &str| authority.strip_suffix(port).unwrap_or(authority).to_ascii_lowercase();
        // TLS usually terminates at a proxy, so both schemes match unless the scheme is known.
        self.scheme.is_none_or(|ours| ours == scheme) && !authority.is_empty() && bare(authority) == bare(host)
    }
}

/// The entries of a list header from right to left. One that is not ASCII is `None`, and does not hide the others:
/// a proxy appends its entry to the line that the client has sent.
fn entries<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = Option<&'a str>> + use<'a> {
    let parts = headers.get_all(name).iter().rev().flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    parts.map(|part| std::str::from_utf8(part.trim_ascii()).ok().filter(|part| part.is_ascii()))
}

/// Returns the last value of a list header, which is the value that the nearest proxy wrote.
fn last<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    entries(headers, name).next()?
}

/// Returns the rightmost `X-Forwarded-For` address that is not a trusted proxy. If all are trusted, the client is itself
/// in a trusted network, and is the leftmost.
fn client(headers: &HeaderMap, trusted: &Networks) -> Option<IpAddr> {
    let mut client = None;
    for address in entries(headers, &FORWARDED_FOR).map_while(|entry| parse_address(entry?)) {
        client = Some(address);
        if !trusted.contains(address) {
            break;
        }
    }
    client
}

/// The first address in `X-Forwarded-For`, `X-Real-IP` or `Forwarded`.
fn claimed_visitor(headers: &HeaderMap) -> Option<IpAddr> {
    let first = |name: &str| headers.get(name)?.to_str().ok()?.split(',').next();
    let standard = || {
        let mut pairs = first("forwarded")?.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(name, _)| name.eq_ignore_ascii_case("for")).map(|(_, value)| value)
    };
    parse_address(first("x-forwarded-for").or_else(|| first("x-real-ip")).or_else(standard)?.trim().trim_matches('"'))
}

/// Parses an IP address with or without a port.
pub(super) fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().ok().or_else(|| text.parse().ok().map(|address: SocketAddr| address.ip()));
    address.map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PROXY: &str = "10.0.0.1";

    fn client_info(from: &str, secure: bool, lines: &[(&'static str, &str)]) -> ClientInfo {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let trusted = Networks(vec!["10.0.0.0/8".parse().unwrap(), "fd00::/8".parse().unwrap()]);
        ClientInfo::of(RemoteAddr { address: from.parse().unwrap(), secure, ends: None }, &headers, &trusted)
    }

    fn address_of(from: &str, forwarded: &[&str]) -> String {
        let lines: Vec<_> = forwarded.iter().map(|value| ("x-forwarded-for", *value)).collect();
        client_info(from, false, &lines).address.to_string()
    }

    #[test]
    fn the_client_is_the_rightmost_untrusted_address_or_else_the_leftmost() {
        let cases: &[(&str, &[&str], &str)] = &[
            ("192.0.2.9", &["1.1.1.1"], "192.0.2.9"),
            (PROXY, &[], PROXY),
            (PROXY, &["1.1.1.1"], "1.1.1.1"),
            (PROXY, &["6.6.6.6, 1.1.1.1"], "1.1.1.1"),
            (PROXY, &["6.6.6.6, 1.1.1.1, 10.2.3.4"], "1.1.1.1"),
            (PROXY, &["6.6.6.6", "1.1.1.1", "10.2.3.4"], "1.1.1.1"),
            (PROXY, &["1.1.1.1:4711"], "1.1.1.1"),
            (PROXY, &["2001:db8::7"], "2001:db8::7"),
            (PROXY, &["[2001:db8::7]:4711"], "2001:db8::7"),
            (PROXY, &["[2001:db8::7]"], "2001:db8::7"),
            (PROXY, &["::ffff:1.1.1.1"], "1.1.1.1"),
            (PROXY, &["10.9.9.9"], "10.9.9.9"),
            (PROXY, &["10.9.9.9, 10.2.3.4", "fd00::2"], "10.9.9.9"),
            (PROXY, &["1.1.1.1, unknown, 10.9.9.9, 10.2.3.4"], "10.9.9.9"),
            (PROXY, &["é, 1.1.1.1"], "1.1.1.1"),
            (PROXY, &["unknown"], PROXY),
            (PROXY, &["1.1.1.1, unknown"], PROXY),
            (PROXY, &["1.1.1.1, 999.1.1.1"], PROXY),
            (PROXY, &["1.1.1.1,"], PROXY),
            (PROXY, &["1.1.1.1é"], PROXY),
            ("fd00::1", &["1.1.1.1"], "1.1.1.1"),
        ];
        for (from, forwarded, expected) in cases {
            assert_eq!(address_of(from, forwarded), *expected, "{from} {forwarded:?}");
        }
    }

    #[test]
    fn only_the_requested_site_is_same_origin() {
        let same_origin = |from, secure, lines: &[(&'static str, &str)], origin: &str| {
            client_info(from, secure, lines).is_same_origin(origin)
        };
        let host = [("host", "Chat.example:8443")];
        assert!(same_origin("192.0.2.9", false, &host, "http://chat.example:8443"));
        assert!(same_origin("192.0.2.9", false, &host, "https://chat.example:8443"), "TLS may terminate at a proxy");
        assert!(same_origin("192.0.2.9", true, &host, "https://chat.example:8443"));
        assert!(
            !same_origin("192.0.2.9", true, &host, "http://chat.example:8443"),
            "a plain HTTP page can be modified in transit"
        );
        for foreign in
            ["https://chat.example", "https://chat.example:8444", "https://example:8443", "null", "https://", ""]
        {
            assert!(!same_origin("192.0.2.9", true, &host, foreign), "{foreign}");
        }
        assert!(
            same_origin("192.0.2.9", true, &[("host", "a:443")], "https://a")
                && same_origin("1.1.1.1", true, &[("host", "a")], "https://a:443")
        );
        assert!(!same_origin("192.0.2.9", true, &[], "https://a"));
    }

    #[test]
    fn only_a_trusted_proxy_can_set_the_host_and_scheme() {
        let lines = [("host", "inside:3000"), ("x-forwarded-host", "chat.example"), ("x-forwarded-proto", "https")];
        assert!(client_info(PROXY, false, &lines).is_same_origin("https://chat.example"));
        assert!(!client_info(PROXY, false, &lines).is_same_origin("http://chat.example"));
        assert!(!client_info(PROXY, false, &lines).is_same_origin("http://inside:3000"));
        assert!(!client_info("192.0.2.9", false, &lines).is_same_origin("https://chat.example"));
        assert!(client_info("192.0.2.9", false, &lines).is_same_origin("http://inside:3000"));
    }

    proptest! {
        #[test]
        fn a_client_cannot_spoof_its_address_by_prepending_entries(forged in "[ -~é]{0,60}") {
            let line = format!("{forged}, 1.1.1.1");
            prop_assert_eq!(address_of(PROXY, &[&line]), "1.1.1.1");
        }
    }
}
