//! The headers that change between a client and the upstream (RFC 9110, 7.6).

use std::io::Write;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use smallvec::SmallVec;

use crate::{
    config::NodeConfig,
    server::{forwarding_headers, remote_addr::ClientInfo, websocket::items},
    worker::profile::PeerToken,
};

/// The headers that apply to one connection only.
const HOP_BY_HOP: [&str; 7] =
    ["connection", "keep-alive", "proxy-connection", "proxy-authorization", "te", "transfer-encoding", "upgrade"];
/// Lists the nodes that a request has passed (RFC 8586). `Via` would make some servers turn compression off.
const LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const OWN_NAME: &str = "starling";
/// An application may itself pass a request on to another cluster, so one earlier node does not prove a loop.
const HOPS_MAX: usize = 4;
/// The size of a token, an IPv6 address and a scheme.
const PEER_BYTES_MAX: usize = 80;

/// Whether the request has passed so many nodes that it must be circling.
pub(super) fn is_looping(headers: &HeaderMap) -> bool {
    items(headers, LOOP).filter(|name| *name == OWN_NAME).count() >= HOPS_MAX
}

/// Turns a client's headers into those for the application. `Host` stays.
pub(super) fn rewrite_request(headers: &mut HeaderMap, client: &ClientInfo, config: &NodeConfig, is_websocket: bool) {
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    replace_hop_by_hop(headers, is_websocket);
    if is_chunked {
        // Without the header, hyper would omit the body of a GET.
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    // The node sends 100 Continue itself.
    headers.remove(header::EXPECT);
    forwarding_headers::rewrite(headers, client, config);
    headers.append(LOOP, HeaderValue::from_static(OWN_NAME));
}

/// States the request's peer and scheme to the worker that has this token, and to no other.
pub(super) fn set_peer(headers: &mut HeaderMap, client: &ClientInfo, token: Option<PeerToken>) {
    let value = token.and_then(|token| {
        let mut text = Vec::with_capacity(PEER_BYTES_MAX);
        text.extend(token.as_bytes());
        write!(text, " {} {}", client.peer(), if client.is_secure() { "https" } else { "http" }).ok()?;
        HeaderValue::from_bytes(&text).ok()
    });
    match value {
        Some(value) => headers.insert(forwarding_headers::PEER, value),
        None => headers.remove(forwarding_headers::PEER),
    };
}

/// Removes the headers of the previous connection, and adds those that a WebSocket handshake needs on the next.
pub(super) fn replace_hop_by_hop(headers: &mut HeaderMap, is_websocket: bool) {
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    let listed: SmallVec<[&str; 2]> = items(headers, header::CONNECTION).collect();
    let is_listed = |name: &str| name != "host" && listed.iter().any(|item| item.eq_ignore_ascii_case(name));
    let names = headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str()) || is_listed(name.as_str()));
    let names: SmallVec<[HeaderName; 4]> = names.cloned().collect();
    drop(listed);
    for name in names {
        headers.remove(name);
    }
    if is_websocket {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
}
