//! Describes a client's handshake for a worker.

use http::{HeaderValue, Request};
use serde_json::{Value, json};

use super::{
    delegation::Delegation,
    remote_addr::{ClientInfo, Ends},
    websocket::is_upgrade,
};
use crate::{config::NodeConfig, net::http_syntax};

/// The JSON of an `OPEN` frame.
pub(super) fn describe<B>(
    config: &NodeConfig,
    client: &ClientInfo,
    delegation: Delegation,
    request: &Request<B>,
    is_old: bool,
) -> Value {
    // Node.js and WSGI both read the bytes of a header as Latin-1.
    let text = |value: &HeaderValue| value.as_bytes().iter().copied().map(char::from).collect::<String>();
    let headers: Vec<Value> =
        request.headers().iter().map(|(name, value)| json!([name.as_str(), text(value)])).collect();
    let mut handshake = json!({
        "method": request.method().as_str(),
        "url": request.uri().path_and_query().map_or("/", |url| url.as_str()),
        "headers": headers,
        "address": client.address,
        "secure": client.is_secure(),
        "transport": if is_upgrade(request.headers()) { "websocket" } else { "polling" },
        "protocol": if is_old { 3 } else { 4 },
    });
    if client.peer() != client.address {
        handshake["peer"] = json!(client.peer());
    }
    if let Some(Ends { remote, local }) = client.ends() {
        handshake["url"] = request.uri().to_string().into();
        handshake["ends"] = json!({"port": remote.port(), "local_address": local.ip(), "local_port": local.port()});
    }
    if config.has_application() {
        handshake["own_options"] = true.into();
    }
    if http_syntax::lacks_host(request) {
        handshake["lacks_host"] = true.into();
    }
    if delegation.cors {
        handshake["cors"] = true.into();
    }
    if delegation.other_path {
        handshake["other_path"] = true.into();
    }
    handshake
}
