//! CORS and origin checks, applied to every handshake and every poll.
//!
//! Invariants:
//! - Origins are compared by scheme, host and port.
//! - Same-origin pages are always allowed.
//! - A response names one origin, never `*`, because clients may send credentials.

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;

use super::remote_addr::Visit;
use crate::{
    config::{Origins, canonical_origin},
    server::transport::Body,
};

/// Whether a page at `origin` may connect. A request without an origin is not from a web page and is allowed.
pub(super) fn may_connect(allowed: &Origins, origin: Option<&HeaderValue>, visit: &Visit) -> bool {
    let Some(origin) = origin else { return true };
    origin.to_str().is_ok_and(|origin| may_reach(allowed, origin, visit))
}

/// Whether a JSONP request is allowed. Browsers send no `Origin` for a script tag and expose the response to any page,
/// so the `Referer` must name an allowed origin, unless all origins are allowed.
pub(super) fn may_script(allowed: &Origins, headers: &HeaderMap, visit: &Visit) -> bool {
    let page = headers.get(header::REFERER).and_then(|page| page.to_str().ok()).and_then(origin_of);
    may_reach(allowed, page.unwrap_or_default(), visit)
}

fn may_reach(allowed: &Origins, origin: &str, visit: &Visit) -> bool {
    let is_allowed = |origin: &str| visit.is_at_home(origin) || allowed.contains(origin);
    is_allowed(origin) || as_page_origin(origin).is_some_and(|origin| is_allowed(&origin))
}

/// The origin as a page of the same site would send it. Native WebSocket libraries, such as the Swift client's, send the
/// address that they dial: `ws://` or `wss://`, sometimes with a trailing slash.
fn as_page_origin(origin: &str) -> Option<String> {
    let origin = canonical_origin(origin)?;
    let dialled = origin.strip_prefix("ws").filter(|rest| rest.starts_with("://") || rest.starts_with("s://"));
    Some(dialled.map_or_else(|| origin.clone(), |rest| format!("http{rest}")))
}

/// Returns the scheme, host and port of a URL.
fn origin_of(address: &str) -> Option<&str> {
    let host = address.find("://")? + 3;
    let end = address[host..].find(['/', '?', '#']).map_or(address.len(), |end| host + end);
    Some(&address[..end])
}

/// Adds the CORS headers for an allowed `origin`, and `Vary: Origin` so that caches keep origins apart.
pub(super) fn allow(allowed: &Origins, origin: Option<&HeaderValue>, answer: &mut HeaderMap) {
    answer.append(header::VARY, HeaderValue::from_static("Origin"));
    // Same-origin pages need no CORS headers.
    if let Some(origin) = origin.filter(|origin| origin.to_str().is_ok_and(|origin| allowed.contains(origin))) {
        answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        answer.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
}

/// The methods that the reference server allows. With these, a page sees the node's own error for an unsupported method
/// instead of a CORS failure.
const METHODS: &str = "GET,HEAD,PUT,PATCH,POST,DELETE";

/// Builds the response to a preflight request. The caller adds the origin-specific headers, as for any response.
pub(super) fn preflight(request: &HeaderMap) -> Response<Body> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
    let asked = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        asked.unwrap_or_else(|| HeaderValue::from_static("content-type")),
    );
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_its_one_origin() {
        let mut answer = HeaderMap::new();
        allow(&Origins::any(), Some(&HeaderValue::from_static("http://a.example")), &mut answer);
        assert_eq!(answer[header::ACCESS_CONTROL_ALLOW_ORIGIN], "http://a.example");
        assert_eq!(answer[header::VARY], "Origin");
    }

    #[test]
    fn a_page_that_is_not_listed_may_not_read_and_no_cache_mixes_that_up() {
        let mut answer = HeaderMap::new();
        allow(&Origins::default(), Some(&HeaderValue::from_static("http://a.example")), &mut answer);
        allow(&Origins::default(), None, &mut answer);
        assert!(!answer.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN));
        assert_eq!(answer.get_all(header::VARY).iter().count(), 2);
    }

    #[test]
    fn a_browser_may_send_any_method_and_gets_our_own_refusal() {
        let methods = preflight(&HeaderMap::new()).headers()[header::ACCESS_CONTROL_ALLOW_METHODS].clone();
        assert_eq!(methods, "GET,HEAD,PUT,PATCH,POST,DELETE");
    }
}
