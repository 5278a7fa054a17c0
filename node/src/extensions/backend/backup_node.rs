//! The receiving side of socket backups. When a node fails, its backup node sends the `socket.disconnected` webhooks
//! for its sockets.
//!
//! Invariants:
//! - A node's sockets are reported once, after the node has been down for `cluster.presence_ghost`, so that a short
//!   partition is not reported.
//! - A socket that was recovered on another node in the meantime is not reported.
//! - A backup is discarded when its node has switched to another backup node.
//! - The total number of sockets in all backups is bounded.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use mesh::{MemberState, NodeId, View};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    Webhooks,
    socket_backup::{BackupUpdate, SocketRecord},
};
use crate::{
    config::Recovery,
    metrics::Webhook,
    runtime::clock,
    shard::{
        audience::Audience,
        cluster_commands,
        commands::{Command, CommandAction},
        context::Context,
        export::WebhookSink,
    },
};

/// How often the backups are checked against the cluster's membership.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A live node that sends no backup update for this long is assumed to have switched to another backup node.
const STALE_AFTER: Duration = Duration::from_secs(30);
/// The most sockets in all backups together, about 200 MB. Further sockets get no webhook if their node fails.
const SOCKETS_MAX: usize = 1_000_000;
/// The number of sockets per cluster-wide lookup. `LOOKUP_TIMEOUT` is how long nodes have to reply.
const LOOKUP_BATCH: usize = 64;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The socket backups of other nodes, by node and generation.
#[derive(Default)]
pub(super) struct PeerBackups(Mutex<BTreeMap<(NodeId, u64), PeerBackup>>);

/// The socket list that one run of another node's process has backed up on this node.
struct PeerBackup {
    sockets: HashMap<String, SocketRecord>,
    updated_at: Instant,
    /// When the node was first seen to be down. `None` while it is up.
    down_since: Option<Instant>,
}

impl PeerBackups {
    fn apply(&self, from: NodeId, BackupUpdate { generation, first, here, gone }: BackupUpdate, now: Instant) {
        let mut backups = self.0.lock();
        let others: usize = backups.values().map(|backup| backup.sockets.len()).sum();
        let new = || PeerBackup { sockets: HashMap::new(), updated_at: now, down_since: None };
        let backup = backups.entry((from, generation)).or_insert_with(new);
        backup.updated_at = now;
        if first {
            backup.sockets.clear();
        }
        for id in &gone {
            backup.sockets.remove(id);
        }
        let room = SOCKETS_MAX.saturating_sub(others);
        if here.len() > room {
            tracing::error!(node = %from, "socket backup is full; some `socket.disconnected` webhooks will be lost if that node fails");
        }
        backup.sockets.extend(here.into_iter().take(room).map(|left| (left.id.clone(), left)));
    }

    /// Removes the backups of nodes that have been down for `grace` and returns their sockets. Also discards stale
    /// backups of live nodes.
    fn take_lost(&self, view: &View, grace: Duration, now: Instant) -> Vec<SocketRecord> {
        let mut backups = self.0.lock();
        let mut lost = Vec::new();
        backups.retain(|(node, generation), backup| {
            if is_alive(view, *node, *generation) {
                backup.down_since = None;
                return now.saturating_duration_since(backup.updated_at) < STALE_AFTER;
            }
            let gone = *backup.down_since.get_or_insert(now);
            let over = now.saturating_duration_since(gone) >= grace;
            if over {
                lost.extend(std::mem::take(&mut backup.sockets).into_values());
            }
            !over
        });
        lost
    }
}

fn is_alive(view: &View, node: NodeId, generation: u64) -> bool {
    let mut all = view.members.iter().chain(&view.outside);
    all.any(|member| (member.node, member.generation) == (node, generation) && member.state != MemberState::Down)
}

impl Webhooks {
    /// Applies a backup update from another node and returns the reply. `None` if the update is malformed.
    pub(crate) fn receive_backup(&self, from: NodeId, body: &[u8]) -> Option<Vec<u8>> {
        self.peer_backups.apply(from, serde_json::from_slice(body).ok()?, clock::now());
        Some(Vec::new())
    }

    fn report_lost(&self, lost: &SocketRecord) {
        // The id is deterministic, so the backend can detect a duplicate from a second backup node.
        let name = format!("lost-{}", lost.id);
        let event = self.event(Webhook::Disconnected, &lost.namespace, Some(&name)).text("socket", &lost.id);
        self.enqueue(std::iter::once(
            event.optional_text("user", lost.user.as_deref()).json("inferred", "true").into(),
        ));
    }
}

/// Sends `socket.disconnected` webhooks for the sockets of failed nodes. Never returns.
pub(crate) async fn report_lost_sockets(context: &Context, webhooks: Option<&Webhooks>) {
    let (Some(webhooks), Some(mesh)) = (webhooks, &context.mesh) else {
        return std::future::pending().await;
    };
    loop {
        sleep(CHECK_INTERVAL).await;
        let grace = context.settings().config.cluster.presence_ghost;
        let lost = webhooks.peer_backups.take_lost(&mesh.view(), grace, clock::now());
        if !lost.is_empty() {
            tracing::warn!(sockets = lost.len(), "a node failed; sending webhooks for its lost sockets");
        }
        for some in lost.chunks(LOOKUP_BATCH) {
            let recovered = recovered_ids(context, some).await;
            some.iter().filter(|left| !recovered.contains(&left.id)).for_each(|left| webhooks.report_lost(left));
        }
    }
}

/// Returns the ids of those `lost` sockets whose clients have recovered them on some node.
async fn recovered_ids(context: &Context, lost: &[SocketRecord]) -> Vec<String> {
    let mut audiences: BTreeMap<&str, Audience> = BTreeMap::new();
    for left in lost.iter().filter(|left| context.settings().policy.recovery(&left.namespace) != Recovery::Off) {
        let audience = audiences.entry(&left.namespace).or_insert_with(|| Audience::new((&*left.namespace).into()));
        audience.rooms.push((&*left.id).into());
    }
    let mut recovered = Vec::new();
    for audience in audiences.into_values() {
        let action = CommandAction::List { after: "".into(), limit: u32::try_from(LOOKUP_BATCH).unwrap_or(u32::MAX) };
        let order = Command { issuer: context.node, audience, action };
        let outcome = cluster_commands::execute(context, order, LOOKUP_TIMEOUT).await;
        recovered.extend(outcome.done.sockets.into_iter().map(|socket| socket.id.to_string()));
    }
    recovered
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesh::{Member, Table};

    use super::*;

    const GRACE: Duration = Duration::from_secs(5);

    fn view(generation: u64, state: MemberState) -> View {
        let addr = "127.0.0.1:1".parse().unwrap();
        let member = Member { node: NodeId(1), name: "gw-1".to_owned(), generation, addr, state, left: false };
        View { version: 1, members: vec![], outside: vec![member], table: Arc::new(Table::build(&[NodeId(0)])) }
    }

    fn left(id: &str) -> SocketRecord {
        SocketRecord { id: id.to_owned(), namespace: "/".to_owned(), user: None }
    }

    fn part(first: bool, here: &[&str], gone: &[&str]) -> BackupUpdate {
        let here = here.iter().map(|id| left(id)).collect();
        BackupUpdate { generation: 7, first, here, gone: gone.iter().map(|id| (*id).to_owned()).collect() }
    }

    #[test]
    fn the_last_sockets_of_a_failed_node_are_reported_once() {
        let (backups, start) = (PeerBackups::default(), clock::now());
        backups.apply(NodeId(1), part(true, &["a", "b"], &[]), start);
        backups.apply(NodeId(1), part(false, &["c"], &["a"]), start);
        let (alive, down) = (view(7, MemberState::Suspect), view(7, MemberState::Down));
        assert_eq!(backups.take_lost(&down, GRACE, start), []);
        assert_eq!(backups.take_lost(&alive, GRACE, start + GRACE), [], "the partition healed in time");
        assert_eq!(backups.take_lost(&down, GRACE, start + GRACE), []);
        // The node has restarted with a new generation, so the generation that made the backup still counts as down.
        let mut lost = backups.take_lost(&view(8, MemberState::Alive), GRACE, start + 2 * GRACE);
        lost.sort_by(|a, b| a.id.cmp(&b.id));
        assert_eq!(lost, [left("b"), left("c")]);
        assert_eq!(backups.take_lost(&down, GRACE, start + 4 * GRACE), []);
    }

    #[test]
    fn a_stale_backup_of_a_live_node_is_discarded() {
        let (backups, start) = (PeerBackups::default(), clock::now());
        backups.apply(NodeId(1), part(true, &["a"], &[]), start);
        assert_eq!(backups.take_lost(&view(7, MemberState::Alive), GRACE, start + STALE_AFTER), []);
        assert!(backups.0.lock().is_empty());
    }
}
