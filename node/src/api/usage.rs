//! What the application is doing, over all nodes: `GET /api/events` and `GET /api/activity`, and the task that keeps
//! their data.
//!
//! Invariants: no shard takes part in a request; a node that does not reply is named.

pub(crate) mod activity;
pub(crate) mod events;
mod sharing;

use std::time::Duration;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::all_peers;
use crate::{
    metrics::recent::{Run, Steps},
    runtime::{clock, time::next_tick},
    state::NodeState,
};

/// The kind of the mesh request.
pub(crate) const KIND: &str = "usage";
const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);
/// Longer, because a name is listed without the reply of a peer that is late.
const NAMES_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PeerRequest {
    Events {
        total: bool,
    },
    Activity(Steps),
    /// Requests the traffic statistics that the peer has stored for other node processes, apart from those in `except`.
    Copies {
        steps: Steps,
        except: Vec<Run>,
    },
    /// Which of these event names the peer's clients have chosen.
    FromClients(Vec<String>),
    /// The sending node's client count and traffic, which the receiver keeps so that it can report them after the
    /// sender has left.
    Clients(sharing::Update),
}

/// The reply to a peer's request, if that is valid.
pub(crate) fn reply(node: &NodeState, request: &[u8]) -> Option<Vec<u8>> {
    match serde_json::from_slice(request).ok()? {
        PeerRequest::Events { total } => serde_json::to_vec(&events::own(node, total)).ok(),
        PeerRequest::Activity(steps) => serde_json::to_vec(&activity::own(node, steps)).ok(),
        PeerRequest::Copies { steps, except } => {
            serde_json::to_vec(&node.metrics.recent.peers.read(steps, &except)).ok()
        }
        PeerRequest::Clients(update) => {
            sharing::receive(node, &update);
            serde_json::to_vec(&()).ok()
        }
        PeerRequest::FromClients(mut names) => {
            names.retain(|name| node.metrics.events.is_from_client(name));
            serde_json::to_vec(&names).ok()
        }
    }
}

/// Returns the replies of the other nodes, and the names of those without one.
async fn request_all<T: DeserializeOwned>(node: &NodeState, request: &PeerRequest) -> (Vec<T>, Vec<String>) {
    let (mut replies, mut missing) = (Vec::new(), Vec::new());
    let timeout = if matches!(request, PeerRequest::FromClients(_)) { NAMES_TIMEOUT } else { REQUEST_TIMEOUT };
    let json = serde_json::to_vec(request).unwrap_or_default();
    for (name, reply) in all_peers::request(node, KIND, &json, timeout).await {
        match reply {
            Some(reply) => replies.push(reply),
            None => missing.push(name),
        }
    }
    (replies, missing)
}

/// Samples the metrics and reviews the event names every second. Never returns.
pub(crate) async fn watch(node: &NodeState) {
    tokio::join!(take_samples(node), review_names(node), sharing::share(node));
}

async fn take_samples(node: &NodeState) {
    let (metrics, recent) = (&node.metrics, &node.metrics.recent);
    loop {
        let now = clock::wall_ms() / 1_000;
        recent.samples.record(activity::sample(metrics, now));
        recent.minute.record(now, events::by_name(metrics));
        activity::sample_workers(node);
        sharing::review_peers(node, now);
        next_tick(Duration::from_secs(1)).await;
    }
}

async fn review_names(node: &NodeState) {
    let metrics = &node.metrics;
    loop {
        let replay = node.settings().config.replay.clone();
        replay.events.iter().chain(&replay.retain).for_each(|name| drop(metrics.events.declare(name)));
        let names = metrics.events.review();
        if !names.is_empty() {
            // The application may have broadcast a name that it has received from a client of another node.
            let (chosen, _) = request_all::<Vec<String>>(node, &PeerRequest::FromClients(names.clone())).await;
            let chosen = chosen.concat();
            names.iter().for_each(|name| metrics.events.decide(name, chosen.contains(name)));
        }
        next_tick(Duration::from_secs(1)).await;
    }
}
