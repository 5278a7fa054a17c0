//! Polls the cluster and sends the changes to the connected Admin UI pages.
//!
//! Invariants:
//! - One snapshot serves all pages. It is taken every `POLL_INTERVAL` and after each command.
//! - Nothing is polled while no page is connected.
//! - Taking a snapshot completes in bounded time, even if other nodes do not reply.

use std::{mem, sync::Arc, sync::PoisonError, time::Duration};

use tokio::{sync::oneshot, time::timeout};

use super::{
    PATIENCE, Visits, role,
    view::{Board, Seen, Sight, Telling},
};
use crate::{
    api::{ClusterInfo as _, Keys},
    cluster::Cluster,
    config::ADMIN_UI_NAMESPACE,
    shard::{
        context::Context,
        handler::{Args, Listing, Node},
    },
    util::clock,
};

/// How often the cluster is polled. The page shows a server as unhealthy after ten seconds without statistics.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The most pages that one node serves at once.
const GUESTS_MAX: usize = 32;
/// The most namespaces shown of those that exist through a pattern. Each costs one request to every node per poll.
const MATCHED_NAMESPACES_MAX: usize = 100;

/// Serves the Admin UI pages connected to this node. Never returns.
pub(crate) async fn attend(context: &Arc<Context>, visits: &Visits, keys: &Arc<Keys>) {
    let (node, cluster) = (Node::new(context.clone()), Cluster::new(context.clone()));
    let mut guests: Vec<(String, Board)> = Vec::new();
    loop {
        if guests.is_empty() {
            visits.look.notified().await;
        } else {
            // Poll after the interval, or earlier if a refresh was requested.
            let _ = timeout(LOOK_EVERY, visits.look.notified()).await;
        }
        let newcomers = mem::take(&mut *visits.newcomers.lock().unwrap_or_else(PoisonError::into_inner));
        guests.extend(newcomers.into_iter().map(|socket| (socket, Board::default())));
        if guests.is_empty() {
            continue;
        }
        for (socket, _) in guests.drain(GUESTS_MAX.min(guests.len())..) {
            tracing::warn!("Admin UI connection limit ({GUESTS_MAX}) reached; disconnecting the newest");
            // The call fails only if the socket has already disconnected.
            let _ = node.call(&socket, |socket| socket.disconnect());
        }
        let sight = look(context, &node, &cluster).await;
        for (socket, mut board) in mem::take(&mut guests) {
            let telling = board.turn(&sight);
            if tell(keys.clone(), &node, &socket, telling).await {
                guests.push((socket, board));
            }
        }
    }
}

async fn look(context: &Context, node: &Node, cluster: &Cluster) -> Sight {
    // Send all requests before awaiting the first reply.
    let settings = context.settings().clone();
    let written = || settings.config.namespaces.iter().filter(|entry| !entry.is_pattern()).map(|entry| &entry.name);
    let matched = settings.policy.matched_namespaces(MATCHED_NAMESPACES_MAX);
    // A reload can give an occupied namespace an entry of its own.
    let names = written().chain(matched.iter().filter(|name| !written().any(|written| written == *name)));
    let asked: Vec<_> = names.map(|name| (name, node.of(name).fetch_sockets(Listing::default(), PATIENCE))).collect();
    let members = cluster.cluster().await.members;
    let mut namespaces = Vec::with_capacity(asked.len());
    for (name, answer) in asked {
        let seen = match answer.await {
            Ok(listed) => Seen { name: name.clone(), whole: listed.unheard.is_empty(), sockets: listed.sockets },
            Err(why) => {
                tracing::debug!(%why, namespace = name, "could not list the sockets of a namespace for the Admin UI");
                Seen { name: name.clone(), whole: false, sockets: Vec::new() }
            }
        };
        namespaces.push(seen);
    }
    Sight { now_ms: clock::wall_ms(), members, namespaces }
}

/// Sends events to one page. Returns whether the page is still connected and authorized.
async fn tell(keys: Arc<Keys>, node: &Node, socket: &str, telling: Vec<Telling>) -> bool {
    let (told, heard) = oneshot::channel();
    let called = node.call(socket, move |socket| {
        if role(&keys, socket).is_none() {
            tracing::info!(
                namespace = ADMIN_UI_NAMESPACE,
                "an Admin UI session expired or its key was removed; the user must sign in again"
            );
            return socket.disconnect();
        }
        for Telling { event, args } in telling {
            if let Err(error) = socket.emit(event, &Args::text(args)) {
                tracing::error!(%error, event, "could not send an event to the Admin UI");
            }
        }
        // The receiver is dropped only when the node shuts down.
        let _ = told.send(());
    });
    called.is_ok() && heard.await.is_ok()
}
