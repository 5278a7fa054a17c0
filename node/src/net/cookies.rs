//! The cookies of a request, and those that a browser sends when it repeats the request after a response (RFC 6265).

use std::time::SystemTime;

use cookie::Cookie;
use http::{HeaderMap, HeaderValue, Request, header};

/// The `name=value` pairs of a request.
pub(crate) fn sent<T>(request: &Request<T>) -> impl Iterator<Item = &[u8]> {
    request.headers().get_all(header::COOKIE).into_iter().flat_map(|line| parts(line.as_bytes()))
}

/// The pairs of a request, changed by the `Set-Cookie` headers of its response.
pub(crate) fn after<'a, T>(request: &'a Request<T>, response: &'a HeaderMap, now: SystemTime) -> Vec<&'a [u8]> {
    let mut pairs: Vec<&[u8]> = sent(request).collect();
    for line in response.get_all(header::SET_COOKIE) {
        let pair = set_by(line);
        let Ok(cookie) = Cookie::parse(String::from_utf8_lossy(line.as_bytes())) else { continue };
        if cookie.path().is_some_and(|scope| !is_within(request.uri().path(), scope)) {
            continue;
        }
        pairs.retain(|other| name(other) != name(pair));
        if cookie.max_age().map_or(cookie.expires_datetime().is_none_or(|at| now < at), |age| age.is_positive()) {
            pairs.push(pair);
        }
    }
    pairs
}

/// The `name=value` pair of a `Set-Cookie` header.
pub(crate) fn set_by(line: &HeaderValue) -> &[u8] {
    parts(line.as_bytes()).next().unwrap_or_default()
}

/// The name in a `name=value` pair.
pub(crate) fn name(pair: &[u8]) -> &[u8] {
    pair.split(|byte| *byte == b'=').next().unwrap_or_default()
}

fn parts(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii)
}

/// A browser replaces a `scope` without a leading slash with the folder of the request.
fn is_within(path: &str, scope: &str) -> bool {
    !scope.starts_with('/')
        || path.strip_prefix(scope).is_some_and(|rest| scope.ends_with('/') || rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_response_adds_replaces_and_deletes_cookies() {
        let request = Request::get("/socket.io/?EIO=4").header("cookie", "a=1; b=2").body(()).unwrap();
        for (lines, expected) in [
            (&["c=x=y; HttpOnly; Path=/"][..], "a=1;b=2;c=x=y"),
            (&["a=3", "a=4; path=/socket.io"], "b=2;a=4"),
            (&["a=3; Path=/admin", "c=3; Path=/socket"], "a=1;b=2"),
            (&["a=; Max-Age=0", "b=; Expires=Thu, 01-Jan-1970 00:00:01 GMT"], ""),
            (&["a=3; Max-Age=9; Expires=Thu, 01 Jan 1970 00:00:00 GMT"], "b=2;a=3"),
            (&["a=3; Expires=Fri, 02 Jan 1970 00:00:00 GMT", "b=4; Expires=soon"], "a=3;b=4"),
        ] {
            let response: HeaderMap = lines.iter().map(|line| (header::SET_COOKIE, line.parse().unwrap())).collect();
            let pairs = after(&request, &response, SystemTime::UNIX_EPOCH + Duration::from_secs(60));
            assert_eq!(String::from_utf8(pairs.join(&b';')).unwrap(), expected, "{lines:?}");
        }
    }
}
