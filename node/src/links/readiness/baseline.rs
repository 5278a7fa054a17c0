//! Lets a starting node admit clients without the link of a worker that is stuck or cut off.
//!
//! No client of the node needs what the other nodes have already received from that worker. The node records those
//! positions as its own, so the worker's first link is handled like the repair of a broken one.
//!
//! Invariant: a position that is missing or too low can close connections, but cannot hide a gap.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{links::stand_in, runtime::clock, shard::context::Context, worker::continuity::Reached};

/// The kind of the mesh request. The reply maps the ids of workers to their [`Baseline`].
pub(crate) const KIND: &str = "worker_positions";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The most workers without a link in a reply.
const ABSENT_MAX: usize = 256;

/// What the other nodes have received from one worker.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    last: u64,
    shared: u64,
    is_linked: bool,
}

/// This node's reply to a request of [`KIND`].
pub(crate) fn reply(context: &Context) -> Option<Vec<u8>> {
    let absent = context.workers.continuity().latest_absent(ABSENT_MAX);
    let mut workers = BTreeMap::new();
    for (id, Reached { last, shared }) in absent {
        workers.insert(id, Baseline { last, shared, is_linked: false });
    }
    for link in context.workers.links() {
        let Reached { last, shared } = link.reached();
        workers.insert(link.hello().id.clone(), Baseline { last, shared, is_linked: true });
    }
    serde_json::to_vec(&workers).ok()
}

/// Requests the highest positions of each worker from the other nodes.
pub(super) async fn request(context: &Context) -> BTreeMap<String, Baseline> {
    let mut highest = BTreeMap::<String, Baseline>::new();
    let call = context.peer_call(KIND, &[], REQUEST_TIMEOUT);
    for reply in call.query_all::<BTreeMap<String, Baseline>>(&context.live_peers()).await {
        for (id, reported) in reply {
            let known = highest.entry(id).or_default();
            known.last = known.last.max(reported.last);
            known.shared = known.shared.max(reported.shared);
            known.is_linked |= reported.is_linked;
        }
    }
    highest
}

/// Records the positions of the workers that have no link here. This must precede the node's first client.
pub(super) fn adopt(context: &Context, mut workers: BTreeMap<String, Baseline>) {
    workers.retain(|id, _| !context.workers.continuity().is_linked(id));
    for (id, Baseline { last, shared, is_linked }) in workers {
        context.workers.continuity().unlink(&id, Reached { last, shared }, clock::now());
        if is_linked {
            // Without this link, a new session would recover the worker's earlier events on another node.
            stand_in::link(context, stand_in::hello(&id, shared), |_| {});
        }
    }
}
