//! Opens and closes the addresses that the application has requested.
//!
//! Invariant: an address closes only if no running execution has requested it.

use std::{io, net::SocketAddr};

use super::{facts, site::Site};
use crate::{net::dual_stack::Binding, state::NodeState};

/// The node's ports, and the addresses that the running executions have requested.
pub(super) struct Ports<'a> {
    node: &'a NodeState,
    requested: Vec<Binding>,
}

impl<'a> Ports<'a> {
    pub(super) fn new(node: &'a NodeState, requested: Vec<Binding>) -> Ports<'a> {
        Ports { node, requested }
    }

    /// Listens at all `bindings` for the execution of `site`, or else at none of them.
    pub(super) async fn listen(&self, site: &Site, bindings: &[Binding]) -> io::Result<()> {
        let (own, client_port) = (self.node.application.ports(), self.node.settings().config.server.listen);
        // An earlier version may have had the same port on other interfaces.
        let is_in_the_way = |held: &Binding| {
            !bindings.contains(held) && bindings.iter().any(|new| new.address.port() == held.address.port())
        };
        own.close(|held| is_in_the_way(held) && !self.is_requested(held)).await;
        apply_certificate(self.node, site, bindings);
        let mut further = bindings.iter().filter(|new| !overlap(new.address, client_port));
        // Under `starling check`, bind the ports exclusively, because a shared port would take clients from a real
        // instance that listens there.
        let may_share = self.node.settings().config.check_run().is_none();
        if let Err(error) = further.try_for_each(|binding| own.add(*binding, may_share)) {
            own.close(|held| bindings.contains(held) && !self.is_requested(held)).await;
            return Err(error);
        }
        bindings.iter().for_each(|binding| site.add_binding(*binding));
        Ok(())
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Closes the addresses of earlier versions.
    pub(super) async fn close_unused(&self) {
        self.node.application.ports().close(|held| !self.is_requested(held)).await;
    }

    /// Closes a port, unless a running execution has requested it.
    pub(super) async fn release(&self, port: u16) {
        self.node.application.ports().close(|held| held.address.port() == port && !self.is_requested(held)).await;
    }

    /// The reply to `holds` for the execution of `site`.
    pub(super) async fn describe(&self, site: &Site, port: u16) -> &'static str {
        let client_port = self.node.settings().config.server.listen;
        if site.bindings().iter().any(|binding| binding.address.port() == port) {
            "requested"
        } else if port == client_port.port() || self.node.application.ports().holds(port).await {
            "held"
        } else {
            "free"
        }
    }

    fn is_requested(&self, binding: &Binding) -> bool {
        self.requested.contains(binding)
    }
}

/// Reserves the port of `--port` for a worker, so that no other server can reply to a readiness probe there.
pub(super) fn reserve_named(node: &NodeState) {
    if let Some(port) = facts::command(node).port_for_worker() {
        node.application.ports().reserve(port);
    }
}

/// Warns if the application serves its Socket.IO clients on a port other than the one given with `--port`.
pub(super) fn warn_if_not_named(node: &NodeState, site: &Site) {
    let ports: Vec<u16> = site.bindings().iter().map(|binding| binding.address.port()).collect();
    if let (Some(named), Some(port)) = (facts::command(node).port.filter(|it| !ports.contains(it)), ports.first()) {
        tracing::warn!(
            "--port names {named}, but the application listens on port {port}. The flag does not move it: correct the \
             flag, or the application's own setting, such as PORT"
        );
    }
}

/// Makes the node serve `bindings` with the certificate of `site`, or without TLS if that has none.
pub(super) fn apply_certificate(node: &NodeState, site: &Site, bindings: &[Binding]) {
    let (certificate, config) = (site.certificate(), &node.settings().config);
    bindings.iter().for_each(|it| node.application.certificates().set(it.address.port(), certificate.as_ref()));
    if config.server.tls.cert.is_none() && config.server.admin_tls.cert.is_none() {
        node.metrics.tls_certificate_expiry_seconds.set(certificate.map_or(0, |it| it.expires()));
    }
}

/// Fails if the application's proxy may be sending visitors to an admin port without a key.
pub(super) fn check_admin_port(node: &NodeState, requested: SocketAddr) -> Result<(), String> {
    let config = &node.settings().config;
    if !overlap(requested, config.server.admin_listen) {
        return Ok(());
    }
    let is_new = node.application.note_wants_admin_port();
    let text = format!(
        "the application requests port {}, which is Starling's admin port: move that with STARLING_SERVER__ADMIN_LISTEN",
        requested.port()
    );
    if config.admin.keys.is_empty() && config.held_keys().is_empty() {
        return Err(text);
    }
    if is_new {
        tracing::warn!("{text}");
    }
    Ok(())
}

/// The addresses at which visitors reach the application, as URLs.
pub(super) fn urls(node: &NodeState, site: &Site) -> String {
    let config = &node.settings().config;
    let client_port = config.has_public_client_port().then_some(config.server.listen);
    let url = |address: SocketAddr, is_main: bool| {
        let is_own = site.bindings().iter().any(|it| it.address.port() == address.port());
        let has_tls = (is_main && config.server.tls.cert.is_some()) || (is_own && site.certificate().is_some());
        format!("http{}://{address}", if has_tls { "s" } else { "" })
    };
    let own = site.bindings().into_iter().map(|it| it.address).filter(|it| !overlap(*it, config.server.listen));
    let own = own.map(|address| url(address, client_port.is_none()));
    client_port.map(|address| url(address, true)).into_iter().chain(own).collect::<Vec<_>>().join(",")
}

fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}
