//! Replicates this node's socket list to a backup node, which reports those sockets as disconnected if this node fails.
//!
//! The backup node is the next live node by ordinal. It holds a socket from before the backend learns of the connect
//! until the backend has accepted the disconnect. So every reported connect is followed by a disconnect, even if a node
//! dies with webhooks still queued.
//!
//! Invariants:
//! - Nothing is tracked if disconnect webhooks are off or the node has no mesh.
//! - An unresponsive backup node delays a batch of webhooks by at most `BACKUP_TIMEOUT`.
//! - A new backup node receives the full list.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use bytestring::ByteString;
use mesh::{MemberState, NodeId, View};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::Webhooks;
use crate::state::{NodeState, peer_call::json};

/// The `kind` that identifies backup updates in mesh requests.
pub(crate) const KIND: &str = "will";
/// How often this node chooses its backup node again and sends it an update, even if nothing changed.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before retrying an update that got no reply.
const RETRY: Duration = Duration::from_millis(100);
/// How long the backup node has to reply, and how long webhooks wait for it.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The most changes in one update, about 32 KiB.
const UPDATE_CHANGES_MAX: usize = 256;

/// This node's socket list and the state of its replication to the backup node.
#[derive(Default)]
pub(crate) struct SocketBackup {
    state: Mutex<BackupState>,
    changed: Notify,
    /// The number of changes that the backup node has acknowledged.
    acked: watch::Sender<u64>,
}

#[derive(Default)]
struct BackupState {
    sockets: HashMap<ByteString, Entry>,
    /// The sockets whose changes have not been sent to the backup node yet.
    changes: BTreeSet<ByteString>,
    /// The total number of changes so far.
    change_count: u64,
}

struct Entry {
    namespace: ByteString,
    user: Option<ByteString>,
    /// The number of connects whose disconnect webhook is still outstanding. It can exceed one, because a client can
    /// recover its socket id before the earlier disconnect has been delivered.
    references: u32,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct BackupUpdate {
    /// The generation of the sending node.
    pub(super) generation: u64,
    /// Whether this update starts a full list, which replaces all earlier updates.
    pub(super) first: bool,
    pub(super) here: Vec<SocketRecord>,
    pub(super) gone: Vec<String>,
}

/// The details of a socket that its disconnect webhook needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SocketRecord {
    pub(super) id: String,
    pub(super) namespace: String,
    pub(super) user: Option<String>,
}

impl SocketBackup {
    /// Adds a socket that has just connected, before any webhook about it is sent.
    pub(super) fn add(&self, id: &ByteString, namespace: &ByteString, user: Option<&str>) {
        if self.is_disabled() {
            return;
        }
        let mut state = self.state.lock();
        let entry = Entry { namespace: namespace.clone(), user: user.map(ByteString::from), references: 0 };
        state.sockets.entry(id.clone()).or_insert(entry).references += 1;
        state.changes.insert(id.clone());
        state.change_count += 1;
        drop(state);
        self.changed.notify_one();
    }

    /// Removes sockets whose disconnect events were delivered or dropped.
    pub(super) fn remove<'a>(&self, gone: impl Iterator<Item = &'a ByteString>) {
        let mut state = self.state.lock();
        let before = state.change_count;
        for id in gone {
            let Some(entry) = state.sockets.get_mut(id) else { continue };
            entry.references -= 1;
            if entry.references == 0 {
                state.sockets.remove(id);
                state.changes.insert(id.clone());
                state.change_count += 1;
            }
        }
        if state.change_count > before {
            self.changed.notify_one();
        }
    }

    /// Waits until the backup node has acknowledged all changes so far, for at most `BACKUP_TIMEOUT`.
    pub(super) async fn wait_replicated(&self) {
        let change_count = self.state.lock().change_count;
        let mut acked = self.acked.subscribe();
        let _ = timeout(BACKUP_TIMEOUT, acked.wait_for(|acked| *acked >= change_count)).await;
    }

    /// Whether backups are disabled because this node has no mesh.
    fn is_disabled(&self) -> bool {
        *self.acked.borrow() == u64::MAX
    }

    /// Marks all changes as acknowledged while there is no backup node. The next backup node receives the full list.
    fn skip_pending(&self) {
        let mut state = self.state.lock();
        state.changes.clear();
        self.acked.send_replace(state.change_count);
    }

    fn resend_all(&self) {
        let mut state = self.state.lock();
        state.changes = state.sockets.keys().cloned().collect();
    }

    /// Takes the next batch of changes. If no more remain, also returns the total number of changes.
    fn next_update(&self, generation: u64, first: bool) -> (BackupUpdate, Option<u64>) {
        let mut state = self.state.lock();
        let mut part = BackupUpdate { generation, first, ..BackupUpdate::default() };
        for _ in 0..UPDATE_CHANGES_MAX {
            let Some(id) = state.changes.pop_first() else { break };
            match state.sockets.get(&id) {
                Some(Entry { namespace, user, .. }) => part.here.push(SocketRecord {
                    id: id.to_string(),
                    namespace: namespace.to_string(),
                    user: user.as_ref().map(ToString::to_string),
                }),
                None => part.gone.push(id.to_string()),
            }
        }
        let last = state.changes.is_empty().then_some(state.change_count);
        (part, last)
    }

    /// Sends all pending changes to the backup node. Returns `false` if it did not reply.
    async fn send_changes(&self, node: &NodeState, backup_node: NodeId, mut first: bool) -> bool {
        loop {
            let (part, last) = self.next_update(node.generation, first);
            if node.peer_call(KIND, &json(&part), BACKUP_TIMEOUT).send(backup_node).await.is_err() {
                return false;
            }
            first = false;
            if let Some(change_count) = last {
                self.acked.send_replace(change_count);
                return true;
            }
        }
    }
}

/// Keeps the backup node up to date. Never returns.
pub(crate) async fn replicate(context: &NodeState, webhooks: Option<&Webhooks>) {
    let Some(webhooks) = webhooks else { return std::future::pending().await };
    let backup = &webhooks.backup;
    let Some(mesh) = &context.mesh else {
        backup.acked.send_replace(u64::MAX);
        return std::future::pending().await;
    };
    // The backup node that acknowledged the last update.
    let mut synced = None;
    loop {
        let heir = backup_node(&mesh.view(), context.node);
        let in_sync = match heir {
            Some((node, _)) => {
                let first = heir != synced;
                if first {
                    backup.resend_all();
                }
                backup.send_changes(context, node, first).await
            }
            None => {
                backup.skip_pending();
                true
            }
        };
        synced = heir.filter(|_| in_sync);
        if in_sync {
            let _ = timeout(SYNC_INTERVAL, backup.changed.notified()).await;
        } else {
            sleep(RETRY).await;
        }
    }
}

/// The id and generation of the next live member after this node, wrapping around.
fn backup_node(view: &View, me: NodeId) -> Option<(NodeId, u64)> {
    let alive = view.members.iter().filter(|member| member.node != me && member.state == MemberState::Alive);
    let next = alive.min_by_key(|member| (member.node < me, member.node));
    next.map(|member| (member.node, member.generation))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(backup: &SocketBackup) -> (Vec<String>, Vec<String>, Option<u64>) {
        let (BackupUpdate { here, gone, .. }, last) = backup.next_update(1, false);
        (here.into_iter().map(|record| record.id).collect(), gone, last)
    }

    #[test]
    fn a_socket_is_backed_up_until_its_disconnect_is_delivered() {
        let (backup, [a, b]) = (SocketBackup::default(), ["a", "b"].map(ByteString::from_static));
        let root = ByteString::from_static("/");
        backup.add(&a, &root, None);
        backup.add(&b, &root, Some("ann"));
        assert_eq!(part(&backup), (vec!["a".to_owned(), "b".to_owned()], vec![], Some(2)));
        // The client recovers the same socket id before the earlier disconnect is delivered.
        backup.add(&a, &root, None);
        backup.remove([&a].into_iter());
        assert_eq!(part(&backup), (vec!["a".to_owned()], vec![], Some(3)));
        backup.remove([&a, &b, &a].into_iter());
        assert_eq!(part(&backup), (vec![], vec!["a".to_owned(), "b".to_owned()], Some(5)));
        assert!(backup.state.lock().sockets.is_empty());
    }

    #[test]
    fn a_new_backup_node_gets_the_full_list_in_batches() {
        let (backup, root) = (SocketBackup::default(), ByteString::from_static("/"));
        for n in 0..UPDATE_CHANGES_MAX + 1 {
            backup.add(&n.to_string().into(), &root, None);
        }
        while backup.next_update(1, false).1.is_none() {}
        backup.resend_all();
        let (first, last) = backup.next_update(1, true);
        assert_eq!((first.here.len(), last), (UPDATE_CHANGES_MAX, None));
        assert_eq!(backup.next_update(1, false).0.here.len(), 1);
    }
}
