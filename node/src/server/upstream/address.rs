//! The address at which a worker serves HTTP.

use std::net::SocketAddr;

use crate::{config::Server, logging::log_limit::warn_limited, worker::link::Link};

/// Where a worker serves HTTP. Forwarding to this node's admin port would open it to every visitor.
pub(super) fn address_of(link: &Link, server: &Server) -> Option<SocketAddr> {
    let (address, (_, local)) = (link.http_address()?, link.hello().addresses?);
    let is_local = address.ip().is_loopback() || address.ip() == local;
    if is_local && [server.listen.port(), server.admin_listen.port()].contains(&address.port()) {
        warn_limited!(%address, "a worker gets no HTTP requests, because its http_port is a port of this node");
        return None;
    }
    Some(address)
}
