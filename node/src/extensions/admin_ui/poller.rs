//! Looks at the cluster for those who are in the namespace, and shows it to them.
//!
//! Invariants: one look serves them all, every `LOOK_EVERY` and when something was ordered; nobody there, no look; a look ends in
//! time whatever other nodes do.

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

/// The page takes a server that it did not hear of for ten seconds for a sick one.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Pages that are served at once.
const GUESTS_MAX: usize = 32;
/// Namespaces shown of those that exist through a pattern. Each costs one request to every node at every look.
const MATCHED_NAMESPACES_MAX: usize = 100;

/// Attends to whoever comes, for as long as the node lives.
pub(crate) async fn attend(context: &Arc<Context>, visits: &Visits, keys: &Arc<Keys>) {
    let (node, cluster) = (Node::new(context.clone()), Cluster::new(context.clone()));
    let mut guests: Vec<(String, Board)> = Vec::new();
    loop {
        if guests.is_empty() {
            visits.look.notified().await;
        } else {
            // Whether it was the time or somebody's wish, it is time to look.
            let _ = timeout(LOOK_EVERY, visits.look.notified()).await;
        }
        let newcomers = mem::take(&mut *visits.newcomers.lock().unwrap_or_else(PoisonError::into_inner));
        guests.extend(newcomers.into_iter().map(|socket| (socket, Board::default())));
        if guests.is_empty() {
            continue;
        }
        for (socket, _) in guests.drain(GUESTS_MAX.min(guests.len())..) {
            tracing::warn!("more than {GUESTS_MAX} Admin UIs look by this node; the last one is sent away");
            // If it cannot be called it is gone.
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
    // All are asked before the first answer is awaited.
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
                tracing::debug!(%why, namespace = name, "the Admin UI sees nothing new");
                Seen { name: name.clone(), whole: false, sockets: Vec::new() }
            }
        };
        namespaces.push(seen);
    }
    Sight { now_ms: clock::wall_ms(), members, namespaces }
}

/// Tells one page; whether it is there, and still may be.
async fn tell(keys: Arc<Keys>, node: &Node, socket: &str, telling: Vec<Telling>) -> bool {
    let (told, heard) = oneshot::channel();
    let called = node.call(socket, move |socket| {
        if role(&keys, socket).is_none() {
            tracing::info!(
                namespace = ADMIN_UI_NAMESPACE,
                "a key or its time has ended; whoever had it has to sign in again"
            );
            return socket.disconnect();
        }
        for Telling { event, args } in telling {
            if let Err(error) = socket.emit(event, &Args::text(args)) {
                tracing::error!(%error, event, "the Admin UI cannot be told");
            }
        }
        // Who waits is the loop above, or the node ends.
        let _ = told.send(());
    });
    called.is_ok() && heard.await.is_ok()
}
