//! CORS and origin checks, applied to every handshake and every poll.
//!
//! Invariants:
//! - Origins are compared by scheme, host and port.
//! - Same-origin pages are always allowed.
//! - Unless CORS is left to the application (`grants`), a response names one origin, and never `*`, because clients may
//!   send credentials.

pub(super) mod grants;

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};

use super::remote_addr::ClientInfo;
use crate::{
    config::{Origins, canonical_origin},
    server::transport::Body,
};

/// Whether a page at `origin` may connect. A request without an origin is not from a web page and is allowed.
pub(super) fn may_connect(allowed: &Origins, origin: Option<&HeaderValue>, client: &ClientInfo) -> bool {
    let Some(origin) = origin else { return true };
    origin.to_str().is_ok_and(|origin| is_origin_allowed(allowed, origin, client))
}

/// Whether a JSONP request is allowed. Browsers send no `Origin` for a script tag and expose the response to any page,
/// so the `Referer` must name an allowed origin, unless all origins are allowed.
pub(super) fn may_use_jsonp(allowed: &Origins, headers: &HeaderMap, client: &ClientInfo) -> bool {
    let page = headers.get(header::REFERER).and_then(|page| page.to_str().ok()).and_then(origin_of);
    is_origin_allowed(allowed, page.unwrap_or_default(), client)
}

fn is_origin_allowed(allowed: &Origins, origin: &str, client: &ClientInfo) -> bool {
    let is_allowed = |origin: &str| client.is_same_origin(origin) || allowed.contains(origin);
    is_allowed(origin) || as_page_origin(origin).is_some_and(|origin| is_allowed(&origin))
}

/// Normalizes an origin to the form that a web page sends. Native WebSocket libraries, such as the Swift client's, send
/// the address that they dial instead: `ws://` or `wss://`, sometimes with a trailing slash.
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
pub(super) fn allow(allowed: &Origins, origin: Option<&HeaderValue>, response: &mut HeaderMap) {
    response.append(header::VARY, HeaderValue::from_static("Origin"));
    // Same-origin pages need no CORS headers.
    if let Some(origin) = origin.filter(|origin| origin.to_str().is_ok_and(|origin| allowed.contains(origin))) {
        allow_origin(origin, response);
    }
}

fn allow_origin(origin: &HeaderValue, response: &mut HeaderMap) {
    response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    response.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
}

/// The methods that the reference server allows. With these, a page sees the node's own error for an unsupported method
/// instead of a CORS failure.
const METHODS: &str = "GET,HEAD,PUT,PATCH,POST,DELETE";

/// Builds the response to a preflight request. The caller adds the origin-specific headers, as for any response.
pub(super) fn preflight(request: &HeaderMap) -> Response<Body> {
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
    let requested = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        requested.unwrap_or_else(|| HeaderValue::from_static("content-type")),
    );
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_names_exactly_one_origin() {
        let mut response = HeaderMap::new();
        allow(&Origins::any(), Some(&HeaderValue::from_static("http://a.example")), &mut response);
        assert_eq!(response[header::ACCESS_CONTROL_ALLOW_ORIGIN], "http://a.example");
        assert_eq!(response[header::VARY], "Origin");
    }

    #[test]
    fn an_unlisted_origin_gets_vary_but_no_allow_header() {
        let mut response = HeaderMap::new();
        allow(&Origins::default(), Some(&HeaderValue::from_static("http://a.example")), &mut response);
        allow(&Origins::default(), None, &mut response);
        assert!(!response.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN));
        assert_eq!(response.get_all(header::VARY).iter().count(), 2);
    }

    #[test]
    fn preflight_allows_the_methods_of_the_reference_server() {
        let methods = preflight(&HeaderMap::new()).headers()[header::ACCESS_CONTROL_ALLOW_METHODS].clone();
        assert_eq!(methods, "GET,HEAD,PUT,PATCH,POST,DELETE");
    }
}
