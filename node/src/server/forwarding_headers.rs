//! The forwarding headers that an application receives: in a request for the upstream, and in a handshake that goes to
//! a worker, a hook or a handler.
//!
//! A request on a connection with `Ends` keeps its headers, because the application knows its real caller.
//!
//! Invariants for any other:
//! - `X-Forwarded-For`, `-Proto` and `-Host` each have one value, which the node has determined. The application
//!   therefore trusts exactly one proxy, however many there are.
//! - Other `X-Forwarded-*` headers, `Forwarded` and `X-Real-IP` pass only from a trusted proxy.
//! - The last two never contradict that proxy's `X-Forwarded-For`. Many balancers pass them on as the client wrote them.
//! - As an exception, the forwarding headers of a presumed proxy pass unchanged, and the application decides about them.
//! - A header that a server trusts because the node calls from loopback passes only from a proxy on loopback.

use std::{net::IpAddr, sync::Once};

use http::{HeaderMap, HeaderName, HeaderValue, header::FORWARDED};

use super::remote_addr::{ClientInfo, FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO, parse_address};
use crate::{
    config::NodeConfig,
    logging::log_limit::warn_limited,
    net::{
        address::{is_localhost, is_public},
        http_syntax::is_forwarding,
    },
};

const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// States a page request's peer and scheme to a worker.
pub(super) const PEER: HeaderName = HeaderName::from_static("starling-peer");

/// Prepares the headers for an application that is given the request's peer.
pub(super) fn rewrite(headers: &mut HeaderMap, client: &ClientInfo, config: &NodeConfig) {
    headers.remove(PEER);
    headers.remove("starling_peer");
    if client.ends().is_none() {
        replace(headers, client, config);
    }
}

/// Replaces the forwarding headers of a request with those that describe `client`.
pub(super) fn replace(headers: &mut HeaderMap, client: &ClientInfo, config: &NodeConfig) {
    let is_presumed = config.is_presumed_proxy(client.address);
    let proxy = (is_presumed || client.is_proxied()).then(|| client.peer().to_canonical());
    if proxy.is_none() {
        warn_if_proxy(headers, client.address, config);
    }
    let forged: Vec<_> = headers.keys().filter(|name| is_forged(name.as_str(), proxy)).cloned().collect();
    for name in forged {
        headers.remove(name);
    }
    if is_presumed && headers.keys().any(|name| is_forwarding(name.as_str())) {
        return;
    }
    let (address, scheme) = (client.address.to_string(), if client.is_secure() { "https" } else { "http" });
    if headers.contains_key(FORWARDED_FOR) {
        if headers.contains_key(REAL_IP) {
            set(headers, REAL_IP, Some(&address));
        }
        if headers.get_all(FORWARDED).iter().any(|line| names_another(line, client.address)) {
            let node = if client.address.is_ipv6() { format!("\"[{address}]\"") } else { address.clone() };
            set(headers, FORWARDED, Some(&format!("for={node};proto={scheme}")));
        }
    }
    set(headers, FORWARDED_FOR, Some(&address));
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
    set(headers, FORWARDED_HOST, client.host());
}

/// A peer with a private address is most likely the operator's own proxy. One with a public address may be any client's.
fn warn_if_proxy(headers: &HeaderMap, peer: IpAddr, config: &NodeConfig) {
    static PUBLIC: Once = Once::new();
    if !is_public(peer) {
        if headers.contains_key(FORWARDED_FOR) {
            warn_limited!(%peer, "ignoring X-Forwarded-For; if this peer is your proxy, add it to server.trusted_proxies");
        }
    } else if config.has_application() && headers.keys().any(|name| is_forwarding(name.as_str())) {
        PUBLIC.call_once(|| {
            tracing::warn!(
                %peer,
                "replacing the forwarding headers of a public address, such as X-Forwarded-For and X-Forwarded-Proto; \
                 if this peer is your proxy or CDN, add it to server.trusted_proxies"
            );
        });
    }
}

fn set(headers: &mut HeaderMap, name: HeaderName, value: Option<&str>) {
    match value.and_then(|value| HeaderValue::from_str(value).ok()) {
        Some(value) => headers.insert(name, value),
        None => headers.remove(name),
    };
}

/// Whether a line of `Forwarded` (RFC 7239) has a `for` parameter that is not the client's address.
fn names_another(line: &HeaderValue, client: IpAddr) -> bool {
    let line = String::from_utf8_lossy(line.as_bytes());
    line.split([',', ';']).filter_map(|pair| pair.split_once('=')).any(|(name, value)| {
        name.trim().eq_ignore_ascii_case("for") && parse_address(value.trim().trim_matches('"')) != Some(client)
    })
}

/// Whether a client has sent a header that only a proxy may set. WSGI does not distinguish `_` from `-`.
fn is_forged(name: &str, proxy: Option<IpAddr>) -> bool {
    match name {
        // Gunicorn copies these into the WSGI environment.
        "script_name" | "path_info" | "remote_user" => !proxy.is_some_and(is_localhost),
        _ if name.contains('_') => is_forwarding(&name.replace('_', "-")),
        _ => proxy.is_none() && is_forwarding(name),
    }
}
