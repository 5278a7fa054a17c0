//! Decides whether a request is for Engine.IO, and which of the node's decisions about it are left to the application.
//!
//! Invariant: a decision is left to the application only under `starling start`, and only while every worker that serves
//! clients passes handshakes through its HTTP server.

use std::sync::Arc;

use http::{Method, Request};
use protocol::sid::Sid;

use super::site;
use crate::{
    net::query::Query,
    runtime::clock,
    state::{NodeState, application::early_pages::EarlyPages},
    worker::profile::Profile,
};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delegation {
    /// The application checks the origin and sets the CORS headers.
    pub(super) cors: bool,
    /// This handshake is outside `socketio.path`. It is a page unless it reaches the worker's Socket.IO server.
    pub(super) other_path: bool,
    /// This handshake is a page if its transport is not enabled, so that the application refuses it.
    pub(super) transport: bool,
}

impl Delegation {
    /// `None` if the request is not for Engine.IO. `has_pages` is set if the node forwards the others.
    pub(super) fn of<B>(node: &NodeState, request: &Request<B>, has_pages: bool) -> Option<Delegation> {
        let (settings, uri) = (node.settings(), request.uri());
        let config = &settings.config;
        if !has_pages {
            return site::is_engine_io_path(uri, &config.socketio.path).then(Delegation::default);
        }
        // Some servers find their path in an absolute target, and others do not.
        let is_absolute = config.has_application() && uri.authority().is_some();
        let is_outside = is_absolute || site::is_for_application(uri, &config.socketio.path);
        let query = Query::parse(uri.query().unwrap_or_default());
        if is_outside && (query.transport.is_none() || query.eio.is_none()) {
            return None;
        }
        if !config.has_application() || !config.workers.serve_http || !all_workers_replay(node) {
            return (!is_outside).then(Delegation::default);
        }
        let cors = !config.is_set_by_operator("server.allowed_origins");
        if request.method() == Method::OPTIONS && (cors || is_outside) {
            return None;
        }
        let is_own = |sid| node.sid_keys.find(|key| Sid::parse(sid, key).ok()).is_some();
        let has_only_pages = pages_without_worker(node).is_some_and(|pages| pages.takes_handshakes(clock::now()));
        match query.session() {
            Some(sid) if (is_outside || has_only_pages) && !is_own(sid) => None,
            Some(_) => Some(Delegation { cors, ..Delegation::default() }),
            None if has_only_pages => None,
            // Each kind of server has its own refusal of such a method.
            None if !matches!(request.method().as_str(), "GET" | "POST" | "OPTIONS") => None,
            None => {
                let transport = !config.is_set_by_operator("socketio.transports");
                Some(Delegation { cors, other_path: is_outside, transport })
            }
        }
    }

    /// Whether the workers can still run the CORS and path checks that the node has skipped for this handshake. While
    /// the handshake waited, a worker without an HTTP server may have connected, which cannot run them.
    pub(super) fn still_holds(self, node: &NodeState) -> bool {
        !(self.cors || self.other_path) || all_workers_replay(node)
    }
}

fn all_workers_replay(node: &NodeState) -> bool {
    let links = node.workers.subscribe();
    let links = links.borrow();
    let mut serving = links.iter().filter(|link| link.is_open() && link.is_serving() && !link.is_starting());
    serving.all(|link| link.read_profile(Profile::replays) == Some(true))
}

/// The application's server without Socket.IO, unless a worker can take this node's clients or is about to link.
pub(super) fn pages_without_worker(node: &NodeState) -> Option<Arc<EarlyPages>> {
    let is_linked = || node.workers.links().iter().any(|link| link.is_serving() && !link.is_foreign());
    node.application.early_pages().filter(|_| !node.application.has_worker() && !is_linked())
}
