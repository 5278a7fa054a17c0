//! The headers that change between a client and the upstream (RFC 9110, 7.6).

use std::{cell::RefCell, io::Write, mem};

use http::{HeaderMap, HeaderName, HeaderValue, Response, Version, header, request};
use smallvec::SmallVec;

use crate::{
    config::NodeConfig,
    server::{
        forwarding_headers,
        remote_addr::ClientInfo,
        websocket::{has_item, items},
    },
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
/// The size of a token, a scheme, and two IPv6 addresses with their ports.
const PEER_BYTES_MAX: usize = 130;

/// Whether the request has passed so many nodes that it must be circling.
pub(super) fn is_looping(headers: &HeaderMap) -> bool {
    items(headers, LOOP).filter(|name| *name == OWN_NAME).count() >= HOPS_MAX
}

/// Turns the head of a client's request into that for the application. `Host` stays.
pub(super) fn rewrite_request(head: &mut request::Parts, client: &ClientInfo, config: &NodeConfig, is_websocket: bool) {
    let headers = &mut head.headers;
    if client.ends().is_some() {
        if !is_websocket {
            // The node relays no other protocol.
            headers.remove(header::UPGRADE);
        }
        if headers.contains_key(header::TRANSFER_ENCODING) {
            headers.remove(header::CONTENT_LENGTH);
        }
        return forwarding_headers::rewrite(headers, client, config);
    }
    head.version = Version::HTTP_11;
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

/// Turns the head of the application's response into that for the client. After an unchanged request (`is_verbatim`),
/// the client's connection ends with the application's.
pub(super) fn rewrite_response<B>(response: &mut Response<B>, is_verbatim: bool, is_websocket: bool) {
    let closes = !is_websocket && is_verbatim && is_last(response.version(), response.headers());
    replace_hop_by_hop(response.headers_mut(), is_websocket);
    if closes {
        set_last(response.headers_mut());
    }
    *response.version_mut() = Version::HTTP_11;
}

/// Whether the connection ends with this request or response.
pub(super) fn is_last(version: Version, headers: &HeaderMap) -> bool {
    let has = |item| has_item(headers, header::CONNECTION, item);
    has("close") || (version == Version::HTTP_10 && !has("keep-alive"))
}

pub(super) fn set_last(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
}

/// The header that names the visitor of one connection to a worker. It keeps the last value, which rarely changes.
#[derive(Default)]
pub(super) struct PeerHeader(RefCell<Option<(ClientInfo, PeerToken, HeaderValue)>>);

impl PeerHeader {
    /// States the request's peer and scheme to the worker that has this token, and to no other.
    pub(super) fn set(
        &self,
        headers: &mut HeaderMap,
        client: &ClientInfo,
        token: Option<PeerToken>,
        config: &NodeConfig,
    ) {
        headers.remove(forwarding_headers::PEER);
        if let Some(value) = token.and_then(|token| self.value(client, token)) {
            // It comes first, because a server may ignore the headers beyond some number.
            let others = mem::replace(headers, HeaderMap::with_capacity(headers.keys_len() + 1));
            headers.insert(forwarding_headers::PEER, value);
            headers.extend(others);
        } else if client.ends().is_some() {
            // This server sees the node as the caller, and may trust its headers.
            forwarding_headers::replace(headers, client, config);
        }
    }

    fn value(&self, client: &ClientInfo, token: PeerToken) -> Option<HeaderValue> {
        let mut last = self.0.borrow_mut();
        if !last.as_ref().is_some_and(|(last_client, last_token, _)| last_client == client && *last_token == token) {
            *last = Some((client.clone(), token, peer_value(client, token)?));
        }
        last.as_ref().map(|(.., value)| value.clone())
    }
}

fn peer_value(client: &ClientInfo, token: PeerToken) -> Option<HeaderValue> {
    let mut text = Vec::with_capacity(PEER_BYTES_MAX);
    text.extend(token.as_bytes());
    write!(text, " {} {}", client.peer(), if client.is_secure() { "https" } else { "http" }).ok()?;
    if let Some(ends) = client.ends() {
        write!(text, " {} {} {}", ends.remote.port(), ends.local.ip(), ends.local.port()).ok()?;
    }
    HeaderValue::from_bytes(&text).ok()
}

/// Removes the headers of the previous connection, and adds those that a WebSocket handshake needs on the next.
fn replace_hop_by_hop(headers: &mut HeaderMap, is_websocket: bool) {
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    let listed: SmallVec<&str, 2> = items(headers, header::CONNECTION).collect();
    let is_listed = |name: &str| name != "host" && listed.iter().any(|item| item.eq_ignore_ascii_case(name));
    let names = headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str()) || is_listed(name.as_str()));
    let names: SmallVec<HeaderName, 4> = names.cloned().collect();
    drop(listed);
    for name in names {
        headers.remove(name);
    }
    if is_websocket {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{config::Networks, server::remote_addr::RemoteAddr};

    #[test]
    fn the_peer_header_follows_the_visitor_and_the_worker_of_each_request() {
        let header = PeerHeader::default();
        for (digit, address) in [("a", "192.0.2.1"), ("a", "192.0.2.1"), ("a", "192.0.2.2"), ("b", "192.0.2.2")] {
            let remote = RemoteAddr { address: address.parse().unwrap(), secure: false, ends: None };
            let (client, token) = (ClientInfo::of(remote, &HeaderMap::new(), &Networks(Vec::new())), digit.repeat(32));
            let value = header.value(&client, token.clone().try_into().unwrap()).unwrap();
            assert_eq!(value, format!("{token} {address} http"));
        }
    }
}
