//! Fuzzes the `X-Forwarded-*` headers: only a trusted proxy's headers count, and only the entries that it added itself.

#![no_main]

use std::net::{IpAddr, Ipv4Addr};

use harness::fuzz_target;
use http::{HeaderMap, HeaderName, HeaderValue};
use starling::config::{self, Networks};

#[path = "../../node/src/server/remote_addr.rs"]
mod remote_addr;

use remote_addr::{ClientInfo, RemoteAddr};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const PROXY: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const UNTRUSTED: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 9));

// The first line describes the connection. Each further line is a header, selected by its first byte.
fuzz_target!(|data: &[u8]| {
    let mut lines = data.split(|byte| *byte == b'\n');
    let connection = lines.next().unwrap_or_default();
    let (mut headers, mut origins) = (HeaderMap::new(), Vec::new());
    for (kind, value) in lines.filter_map(|line| line.split_first()) {
        let name = match kind {
            b'f' => FORWARDED_FOR,
            b'p' => HeaderName::from_static("x-forwarded-proto"),
            b'h' => HeaderName::from_static("x-forwarded-host"),
            b'H' => http::header::HOST,
            _ => {
                origins.extend(std::str::from_utf8(value));
                continue;
            }
        };
        if let Ok(value) = HeaderValue::from_bytes(value) {
            headers.append(name, value);
        }
    }
    let trusted =
        Networks(["10.0.0.0/8", "fd00::/8", "::ffff:0:0/120"].map(|it| it.parse().expect("a network")).into());
    let remote = |address| RemoteAddr { address, secure: connection.contains(&b's'), ends: None };
    check_untrusted_peer(remote(UNTRUSTED), &headers, &trusted);
    check_trusted_proxy(remote(PROXY), &headers, &trusted);
    for client in [believed(remote(UNTRUSTED), &headers, &trusted), believed(remote(PROXY), &headers, &trusted)] {
        check_origins(&client, &origins);
    }
});

/// Leaves out what only the trace uses, because a client can forge that.
fn believed(remote: RemoteAddr, headers: &HeaderMap, trusted: &Networks) -> ClientInfo {
    let mut client = ClientInfo::of(remote, headers, trusted);
    assert_ne!(client.other_visitor(), Some(client.address));
    client.forwarded_for = None;
    client
}

fn check_untrusted_peer(remote: RemoteAddr, headers: &HeaderMap, trusted: &Networks) {
    let mut own = headers.clone();
    ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-host"].iter().for_each(|name| drop(own.remove(*name)));
    let client = believed(remote, headers, trusted);
    assert_eq!((client.address, client.is_secure()), (remote.address, remote.secure));
    assert_eq!(client.peer(), remote.address, "a header has chosen the peer");
    assert_eq!(client, believed(remote, &own, trusted), "the headers of an untrusted peer were used");
    assert!(client.host().is_none() || headers.contains_key(http::header::HOST), "the host is not from `Host`");
}

fn check_trusted_proxy(remote: RemoteAddr, headers: &HeaderMap, trusted: &Networks) {
    let client = believed(remote, headers, trusted);
    assert!(client.is_proxied() && client.ends().is_none());
    let behind = |address: &'static str| {
        let mut headers = headers.clone();
        headers.append(FORWARDED_FOR, HeaderValue::from_static(address));
        believed(remote, &headers, trusted)
    };
    assert_eq!(behind("1.1.1.1").address.to_string(), "1.1.1.1", "the entry of the nearest proxy counts");
    if client.address != remote.address {
        assert_eq!(behind("10.2.3.4"), client, "a trusted proxy in the chain is skipped");
    }
    let mut forged = HeaderMap::new();
    forged.append(FORWARDED_FOR, HeaderValue::from_static("6.6.6.6"));
    headers.iter().for_each(|(name, value)| {
        forged.append(name.clone(), value.clone());
    });
    if !trusted.contains(client.address) {
        assert_eq!(believed(remote, &forged, trusted), client, "an entry forged by the client is ignored");
    }
}

fn check_origins(client: &ClientInfo, origins: &[&str]) {
    for origin in origins.iter().filter(|origin| client.is_same_origin(origin)) {
        let (scheme, authority) = origin.split_once("://").expect("an origin has both");
        assert!(["http", "https"].contains(&scheme) && !authority.is_empty());
        assert!(client.is_same_origin(&format!("{scheme}://{}", authority.to_ascii_uppercase())));
        assert!(!client.is_same_origin(&format!("{scheme}://evil.{authority}")), "{origin}");
        assert!(!client.is_same_origin(&format!("{scheme}://{authority}.evil")), "{origin}");
    }
}
