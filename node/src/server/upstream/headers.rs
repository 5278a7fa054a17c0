//! The headers that change between a client and the upstream (RFC 9110, 7.6).

use http::{HeaderMap, HeaderName, HeaderValue, header};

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

/// States the request's peer and scheme to the worker that has this token.
pub(super) fn add_peer(headers: &mut HeaderMap, client: &ClientInfo, token: PeerToken) {
    let peer = format!(" {} {}", client.peer(), if client.is_secure() { "https" } else { "http" });
    if let Ok(value) = HeaderValue::try_from([token.as_bytes(), peer.as_bytes()].concat()) {
        headers.insert(forwarding_headers::PEER, value);
    }
}

/// Removes the headers of the previous connection, and adds those that a WebSocket handshake needs on the next.
pub(super) fn replace_hop_by_hop(headers: &mut HeaderMap, is_websocket: bool) {
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    let listed = items(headers, header::CONNECTION).filter(|name| !name.eq_ignore_ascii_case("host"));
    let listed: Vec<String> = listed.map(str::to_owned).collect();
    for name in listed.iter().map(String::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
    if is_websocket {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
}
