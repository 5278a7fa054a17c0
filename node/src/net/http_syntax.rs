//! The rules of RFC 9112 that hyper leaves to the server. The client port and the admin port both apply them.
//!
//! Invariant: a request that a proxy and this node could read differently is refused with 400 before it has any effect,
//! and its connection is closed.

use http::{HeaderMap, HeaderValue, Request, Version, header, uri::Authority};

/// Whether a proxy uses the header of this name to describe its caller.
pub(crate) fn is_forwarding(name: &str) -> bool {
    name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip")
}

/// Checks the `Host` and `Transfer-Encoding` headers of a request.
///
/// # Errors
/// The message for the client.
pub(crate) fn check<B>(request: &Request<B>) -> Result<(), &'static str> {
    if request.headers().get_all(header::HOST).iter().count() > 1 {
        return Err("the request has more than one Host header");
    }
    host(request)?;
    transfer_encoding(request.headers())
}

/// The variant of [`check`] for `starling start`. Repeated `Host` headers pass if they are equal, because nginx sends
/// those if its configuration sets the header twice.
///
/// With `is_unchanged`, the application gets the request as it is, and itself decides about a missing or malformed
/// host, such as the IPv6 address without brackets that the Node.js client sends.
///
/// # Errors
/// The message for the client.
pub(crate) fn check_for_application<B>(request: &Request<B>, is_unchanged: bool) -> Result<(), &'static str> {
    let mut hosts = request.headers().get_all(header::HOST).iter().map(HeaderValue::as_bytes);
    if hosts.next().is_some_and(|first| hosts.any(|other| !other.eq_ignore_ascii_case(first))) {
        return Err("the request has more than one Host header, and they differ");
    }
    if !is_unchanged {
        host(request)?;
    }
    transfer_encoding(request.headers())
}

/// Whether the request has no `Host` header, although its version requires one.
pub(crate) fn lacks_host<B>(request: &Request<B>) -> bool {
    request.version() == Version::HTTP_11 && !request.headers().contains_key(header::HOST)
}

/// Checks the `Host` header (RFC 9112, 3.2). HTTP/1.0, which some health checks use, needs none.
fn host<B>(request: &Request<B>) -> Result<(), &'static str> {
    match request.headers().get(header::HOST) {
        None if lacks_host(request) => Err("an HTTP/1.1 request needs a Host header"),
        Some(host) if !is_host(host) => Err("the Host header is not a host with an optional port"),
        None | Some(_) => Ok(()),
    }
}

fn is_host(value: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(value.as_bytes()) else { return value.is_empty() };
    // A comma means that an intermediary joined two `Host` lines.
    if authority.as_str().contains(['@', ',']) {
        return false;
    }
    let port = authority.as_str().strip_prefix(authority.host()).unwrap_or_default();
    port.is_empty() || port.strip_prefix(':').is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Refuses more than one transfer coding (RFC 9112, 6.1). hyper checks only that the last coding is `chunked`, and
/// decodes only that one.
fn transfer_encoding(headers: &HeaderMap) -> Result<(), &'static str> {
    let lines = headers.get_all(header::TRANSFER_ENCODING).iter();
    let codings = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    if codings.filter(|coding| !coding.trim_ascii().is_empty()).count() > 1 {
        return Err("Transfer-Encoding must be a single \"chunked\"");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(version: Version, headers: &[(&str, &str)]) -> bool {
        let request = Request::builder().version(version);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        check(&request.body(()).unwrap()).is_ok()
    }

    #[test]
    fn a_host_is_a_name_or_an_address_with_an_optional_port() {
        for host in ["a", "Chat.example.com:8443", "my_upstream", "10.0.0.1:80", "[::1]", "[::1]:3000", "a:", ""] {
            assert!(passes(Version::HTTP_11, &[("host", host)]), "{host:?}");
        }
        for host in ["a b", "a, b", "a,b", "me@a", "a/b", "a?b", "a:port", "a:1:2", "[::1", "[::1]x", "http://a"] {
            assert!(!passes(Version::HTTP_11, &[("host", host)]), "{host:?}");
        }
    }

    #[test]
    fn only_http_1_0_may_omit_the_host_and_no_version_may_repeat_it() {
        assert!(passes(Version::HTTP_10, &[]));
        assert!(!passes(Version::HTTP_11, &[]));
        for version in [Version::HTTP_10, Version::HTTP_11] {
            assert!(!passes(version, &[("host", "a"), ("host", "a")]));
        }
    }

    #[test]
    fn an_application_gets_repeated_hosts_only_if_they_are_equal() {
        for (last, is_accepted) in [("a", true), ("A", true), ("a:80", false), ("b", false)] {
            let request = Request::builder().header("host", "a").header("host", "a").header("host", last);
            let request = request.body(()).unwrap();
            for is_unchanged in [true, false] {
                assert_eq!(check_for_application(&request, is_unchanged).is_ok(), is_accepted, "{last}");
            }
        }
    }

    #[test]
    fn chunked_is_the_only_coding_in_one_line_or_several() {
        let with = |lines: &[&str]| {
            let codings = lines.iter().map(|line| ("transfer-encoding", *line));
            passes(Version::HTTP_11, &codings.chain([("host", "a")]).collect::<Vec<_>>())
        };
        assert!(with(&["chunked"]) && with(&[", Chunked"]));
        for lines in [&["chunked, chunked"][..], &["chunked", "chunked"], &["gzip, chunked"], &["identity", "chunked"]]
        {
            assert!(!with(lines), "{lines:?}");
        }
    }
}
