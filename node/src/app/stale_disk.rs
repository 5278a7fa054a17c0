//! Finds out from the peers whether stored events were erased while this instance was down, and records which peers
//! run. Until that is known, the instance *withholds* its old events: clients cannot read them.
//!
//! Invariants:
//! - An instance with history queries its peers before it serves, so a restart in a running cluster withholds nothing.
//! - Each change of what a node knows about missed erasures is sent to all its peers.

use std::{
    collections::{BTreeSet, HashMap},
    future::pending,
    time::Duration,
};

use futures_util::future::join_all;
use mesh::{Member, MemberState, NodeId, View};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    links::outdated_values::OutdatedValues,
    runtime::{
        clock,
        time::{IDLE_TICK, next_tick},
    },
    state::{
        NodeState, anti_entropy,
        health::Condition,
        peer_call::json,
        replicated_set::ReplicatedSet as _,
        view::running_peers,
        withheld::{self, Knowledge},
    },
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a starting instance waits for the links to its known peers, if history may have been erased while it was
/// down.
const LINK_WAIT: Duration = Duration::from_secs(2);
const LINK_POLL: Duration = Duration::from_millis(20);
/// An instance hides its old events from clients if some may have been erased while it was down. This is how long it
/// keeps hiding them after it has met up-to-date peers, so that its slots can merge with theirs.
const MERGE_WAIT: Duration = Duration::from_secs(5);

/// The last report that this node has sent to each peer about history erasures that it may have missed while it was
/// down. The key is the peer's number and generation.
type Informed = HashMap<(NodeId, u64), Knowledge>;

/// Before the instance serves, queries its peers and decides whether to hide its old events from clients, because they
/// may have been erased while it was down. Also fetches the list of outdated retained events.
pub(super) async fn check(node: &NodeState) {
    if !node.settings().config.has_application() || !node.settings().config.has_history() {
        return;
    }
    let (mut informed, deadline) = (Informed::new(), clock::now() + LINK_WAIT);
    let has_doubt = || node.withheld.knowledge().doubts_before_ms().is_some();
    while !exchange(node, &mut informed).await && has_doubt() && clock::now() < deadline {
        sleep(LINK_POLL).await;
    }
    if OutdatedValues(node).is_enabled() {
        anti_entropy::sync_with_all(node, &OutdatedValues(node)).await;
    }
    dismiss_if_expired(node);
    node.withheld.lift();
    save_running(node).await;
    if let Some(why) = node.withheld.describe() {
        tracing::warn!("{why}");
    }
}

/// Keeps exchanging reports with the peers about history erasures that a node may have missed while it was down, and
/// keeps the saved list of running peers current. Lets clients read the old events again once no erasure can be
/// missing. Never returns.
pub(super) async fn watch(node: &NodeState) {
    if !node.settings().config.has_application() {
        return pending().await;
    }
    let mut informed = Informed::new();
    let mut cutoff = node.withheld.knowledge().doubts_before_ms();
    let mut cutoff_since = clock::now();
    while node.mesh.is_some() || node.withheld.before_ms() > 0 {
        tokio::select! {
            () = next_tick(IDLE_TICK), if node.withheld.is_needed() => {}
            () = node.withheld.requested() => {}
        }
        // Do not save the list of running peers during a drain, because a node that has left sees none. The shutdown
        // code saves the final list.
        if !node.health.is(Condition::Draining) {
            save_running(node).await;
        }
        exchange(node, &mut informed).await;
        dismiss_if_expired(node);
        let current = node.withheld.knowledge().doubts_before_ms();
        if std::mem::replace(&mut cutoff, current) != current {
            cutoff_since = clock::now();
        } else if clock::now() >= cutoff_since + MERGE_WAIT && node.withheld.lift() {
            tracing::info!("the old events are shown again");
        }
    }
    save_running(node).await;
    pending::<()>().await;
}

/// Saves the list of running peers, on another thread, because a stalled disk must not block the probes.
async fn save_running(node: &NodeState) {
    node.withheld.note_peers(node.mesh.as_ref().map_or_default(|mesh| running(&mesh.view(), node.node, |_| true)));
    if node.withheld.is_unsaved() {
        let withheld = node.withheld.clone();
        _ = spawn_blocking(move || withheld.save()).await;
    }
}

/// At the end of a drain, saves the list of peers that may erase history after this process has ended. A draining peer
/// is not among them, because it refuses erasures unless another node serves. This blocks on the disk.
pub(super) fn record(node: &NodeState) {
    let is_serving = |member: &&Member| member.state != MemberState::Draining;
    node.withheld.note_drained(node.mesh.as_ref().map_or_default(|mesh| running(&mesh.view(), node.node, is_serving)));
    node.withheld.save();
}

/// The running peers that `selects` accepts, and the unreachable ones if those may be running.
fn running(view: &View, me: NodeId, selects: fn(&&Member) -> bool) -> BTreeSet<u16> {
    let is_silent = |member: &&Member| member.state == MemberState::Down && !member.left;
    let silent = view.outside.iter().filter(is_silent);
    // If most nodes are unreachable, this node is probably the one that is cut off, so count them as running.
    let is_cut_off = silent.clone().count() > running_peers(view, me).count() + 1;
    let peers = running_peers(view, me).filter(selects).chain(silent.filter(|_| is_cut_off));
    peers.map(|member| member.node.0).collect()
}

/// Exchanges reports about history erasures that a node may have missed while it was down, with each running peer that
/// lacks this node's current report. Returns whether all these peers have replied.
async fn exchange(node: &NodeState, informed: &mut Informed) -> bool {
    let Some(view) = node.mesh.as_ref().map(|mesh| mesh.view()) else { return true };
    let peers = Vec::from_iter(running_peers(&view, node.node).map(|member| (member.node, member.generation)));
    let own = node.withheld.knowledge();
    informed.retain(|peer, known| peers.contains(peer) && *known == own);
    let call = node.peer_call(withheld::KIND, &json(&own), REQUEST_TIMEOUT);
    let due = Vec::from_iter(peers.iter().filter(|peer| !informed.contains_key(peer)));
    let replies = join_all(due.iter().map(|(peer, _)| call.query(*peer))).await;
    for (peer, reply) in due.into_iter().zip(replies) {
        if let Ok(knowledge) = reply {
            node.withheld.merge(knowledge);
            informed.insert(*peer, own.clone());
        }
    }
    informed.len() == peers.len()
}

fn dismiss_if_expired(node: &NodeState) {
    let age = |before_ms| Duration::from_millis(clock::wall_ms().saturating_sub(before_ms));
    let has_expired = |before_ms| age(before_ms) > node.settings().store_policy().longest_ttl();
    if node.withheld.knowledge().doubts_before_ms().is_some_and(has_expired) {
        node.withheld.dismiss_doubt();
    }
}
