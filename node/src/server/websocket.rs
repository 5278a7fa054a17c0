//! The opening handshake of a WebSocket (RFC 6455, 4.2).
//!
//! Invariant: a request is validated completely before it takes a connection slot or touches a session.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use crate::server::transport::Body;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Invalid {
    /// The request is malformed; the text is the message for the client.
    Malformed(&'static str),
    /// The client requests a version of the protocol other than 13.
    Version,
}

pub(super) fn is_upgrade(headers: &HeaderMap) -> bool {
    has_item(headers, header::CONNECTION, "upgrade") && has_item(headers, header::UPGRADE, "websocket")
}

/// Whether an upgrade request has neither a user agent nor extensions, like that of the .NET client.
pub(super) fn is_bare(headers: &HeaderMap) -> bool {
    !headers.contains_key(header::USER_AGENT) && !headers.contains_key(header::SEC_WEBSOCKET_EXTENSIONS)
}

/// The 101 response to an upgrade request.
pub(super) fn accept<B>(request: &Request<B>) -> Result<Response<Body>, Invalid> {
    if request.method() != Method::GET || request.version() != Version::HTTP_11 {
        return Err(Invalid::Malformed("a WebSocket handshake must be a GET request over HTTP/1.1"));
    }
    let key = key(request.headers()).map_err(Invalid::Malformed)?;
    if request.headers().get(header::SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        return Err(Invalid::Version);
    }
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    if let Ok(accept) = HeaderValue::from_str(&derive_accept_key(key)) {
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    }
    if let Some(protocol) = subprotocol(request.headers()) {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    Ok(response)
}

/// Returns the request's `Sec-WebSocket-Key`, which must occur once and hold 16 bytes in base64. Like the reference
/// server, this ignores the unused last four bits.
fn key(headers: &HeaderMap) -> Result<&[u8], &'static str> {
    let mut keys = headers.get_all(header::SEC_WEBSOCKET_KEY).iter();
    let key = keys.next().ok_or("Sec-WebSocket-Key is missing")?.as_bytes();
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    let valid = key.strip_suffix(b"==").is_some_and(|digits| digits.len() == 22 && digits.iter().all(is_digit));
    if valid && keys.next().is_none() {
        Ok(key)
    } else {
        Err("Sec-WebSocket-Key must be one key of 16 bytes in base64")
    }
}

/// The first subprotocol that the client offers, as the reference server selects it. A client that offers any closes
/// the connection unless the server selects one.
fn subprotocol(headers: &HeaderMap) -> Option<HeaderValue> {
    // A subprotocol is an HTTP token, as the name of a header is.
    let is_token = |name: &&str| HeaderName::from_bytes(name.as_bytes()).is_ok();
    HeaderValue::from_str(items(headers, header::SEC_WEBSOCKET_PROTOCOL).find(is_token)?).ok()
}

/// The items of a list header, from all of its lines.
pub(super) fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Whether a list header has this item, in any case.
pub(super) fn has_item(headers: &HeaderMap, name: HeaderName, item: &str) -> bool {
    items(headers, name).any(|each| each.eq_ignore_ascii_case(item))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: (&str, &str) = ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");

    fn request(headers: &[(&str, &str)]) -> Request<()> {
        let request = Request::builder().header("sec-websocket-version", "13");
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(()).unwrap()
    }

    #[test]
    fn the_key_is_sixteen_bytes_in_base64_and_is_sent_once() {
        let response = accept(&request(&[KEY])).unwrap();
        assert_eq!(response.headers()[header::SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        let (unpadded, longer) = ("dGhlIHNhbXBsZSBub25jZQ", "dGhlIHNhbXBsZSBub25jZSE=");
        for key in ["", "x", "c2hvcnQ=", unpadded, longer, "!!!!!!!!!!!!!!!!!!!!!!=="] {
            assert!(matches!(accept(&request(&[(KEY.0, key)])), Err(Invalid::Malformed(_))), "{key:?}");
        }
        assert!(accept(&request(&[KEY, KEY])).is_err());
    }

    #[test]
    fn the_first_subprotocol_is_selected() {
        let selected = |lines: &[&str]| {
            let headers: Vec<_> = lines.iter().map(|line| ("sec-websocket-protocol", *line)).chain([KEY]).collect();
            let response = accept(&request(&headers)).unwrap();
            response.headers().get(header::SEC_WEBSOCKET_PROTOCOL).map(|name| name.to_str().unwrap().to_owned())
        };
        assert_eq!(selected(&["App.v1, second"]).as_deref(), Some("App.v1"));
        assert_eq!(selected(&["", "not a token, first", "second"]).as_deref(), Some("first"));
        assert_eq!((selected(&[]), selected(&[""])), (None, None));
    }

    #[test]
    fn only_a_get_over_http_1_1_can_upgrade() {
        let (mut post, mut old) = (request(&[KEY]), request(&[KEY]));
        *post.method_mut() = Method::POST;
        *old.version_mut() = Version::HTTP_10;
        assert!(accept(&post).is_err() && accept(&old).is_err());
    }
}
