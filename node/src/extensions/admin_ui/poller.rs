//! Polls the cluster and sends the changes to the connected Admin UI pages.
//!
//! Invariants:
//! - One snapshot serves all pages. It is taken every `POLL_INTERVAL` and after each command.
//! - Nothing is polled while no page is connected.
//! - Taking a snapshot completes in bounded time, even if other nodes do not reply.

use std::{mem, sync::Arc, time::Duration};

use tokio::{sync::oneshot, time::timeout};

use super::{
    AdminUiClients, NODE_TIMEOUT, role,
    view::{NamespaceSnapshot, PageEvent, PageState, Snapshot},
};
use crate::{
    api::{ClusterInfo as _, Keys},
    cluster::Cluster,
    config::ADMIN_UI_NAMESPACE,
    runtime::clock,
    shard::{
        context::Context,
        handler::{Args, Listing, Node},
    },
};

/// How often the cluster is polled. The page shows a server as unhealthy after ten seconds without statistics.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The most pages that one node serves at once.
const PAGES_MAX: usize = 32;
/// The maximum number of namespaces shown among those that match a `[[namespace]]` pattern. Each costs one request to
/// every node per poll.
const MATCHED_NAMESPACES_MAX: usize = 100;

/// Serves the Admin UI pages connected to this node. Never returns.
pub(crate) async fn serve_pages(context: &Arc<Context>, visits: &AdminUiClients, keys: &Arc<Keys>) {
    let (node, cluster) = (Node::new(context.clone()), Cluster::new(context.clone()));
    let mut pages: Vec<(String, PageState)> = Vec::new();
    loop {
        if pages.is_empty() {
            visits.refresh.notified().await;
        } else {
            // Poll after the interval, or earlier if a refresh was requested.
            let _ = timeout(POLL_INTERVAL, visits.refresh.notified()).await;
        }
        let new_sockets = mem::take(&mut *visits.new_sockets.lock());
        pages.extend(new_sockets.into_iter().map(|socket| (socket, PageState::default())));
        if pages.is_empty() {
            continue;
        }
        for (socket, _) in pages.drain(PAGES_MAX.min(pages.len())..) {
            tracing::warn!("Admin UI connection limit ({PAGES_MAX}) reached; disconnecting the newest");
            // The call fails only if the socket has already disconnected.
            let _ = node.call(&socket, |socket| socket.disconnect());
        }
        let snapshot = take_snapshot(context, &node, &cluster).await;
        for (socket, mut page) in mem::take(&mut pages) {
            let events = page.update(&snapshot);
            if send_events(keys.clone(), &node, &socket, events).await {
                pages.push((socket, page));
            }
        }
    }
}

async fn take_snapshot(context: &Context, node: &Node, cluster: &Cluster) -> Snapshot {
    // Send all requests before awaiting the first reply.
    let settings = context.settings().clone();
    let written = || settings.config.namespaces.iter().filter(|entry| !entry.is_pattern()).map(|entry| &entry.name);
    let matched = settings.policy.matched_namespaces(MATCHED_NAMESPACES_MAX);
    // Skip duplicates: after a reload, a namespace that matched a pattern can also have its own `[[namespace]]` entry.
    let names = written().chain(matched.iter().filter(|name| !written().any(|written| written == *name)));
    let requests: Vec<_> =
        names.map(|name| (name, node.of(name).fetch_sockets(Listing::default(), NODE_TIMEOUT))).collect();
    let members = cluster.cluster().await.members;
    let mut namespaces = Vec::with_capacity(requests.len());
    for (name, reply) in requests {
        let seen = match reply.await {
            Ok(listed) => {
                NamespaceSnapshot { name: name.clone(), complete: listed.unheard.is_empty(), sockets: listed.sockets }
            }
            Err(why) => {
                tracing::debug!(%why, namespace = name, "could not list the sockets of a namespace for the Admin UI");
                NamespaceSnapshot { name: name.clone(), complete: false, sockets: Vec::new() }
            }
        };
        namespaces.push(seen);
    }
    Snapshot { now_ms: clock::wall_ms(), members, namespaces }
}

/// Sends events to one page. Returns whether the page is still connected and authorized.
async fn send_events(keys: Arc<Keys>, node: &Node, socket: &str, events: Vec<PageEvent>) -> bool {
    let (sent, confirmed) = oneshot::channel();
    let called = node.call(socket, move |socket| {
        if role(&keys, socket).is_none() {
            tracing::info!(
                namespace = ADMIN_UI_NAMESPACE,
                "an Admin UI session expired or its key was removed; the user must sign in again"
            );
            return socket.disconnect();
        }
        for PageEvent { event, args } in events {
            if let Err(error) = socket.emit(event, &Args::text(args)) {
                tracing::error!(%error, event, "could not send an event to the Admin UI");
            }
        }
        // The receiver is dropped only when the node shuts down.
        let _ = sent.send(());
    });
    called.is_ok() && confirmed.await.is_ok()
}
