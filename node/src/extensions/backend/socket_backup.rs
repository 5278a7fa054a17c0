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
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytestring::ByteString;
use mesh::{MemberState, Mesh, NodeId, View, wire::request::Request};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::Webhooks;
use crate::state::NodeState;

/// The `kind` that identifies backup updates in mesh requests.
pub(crate) const KIND: &str = "will";
/// How often the backup node is reselected and sent an update, even an empty one.
const ROUND: Duration = Duration::from_secs(1);
/// The pause before retrying an update that got no reply.
const RETRY: Duration = Duration::from_millis(100);
/// How long the backup node has to reply, and how long webhooks wait for it.
const PATIENCE: Duration = Duration::from_secs(1);
/// The most changes in one update, about 32 KiB.
const PART: usize = 256;

/// This node's socket list and the state of its replication to the backup node.
pub(crate) struct Will {
    kept: Mutex<Kept>,
    changed: Notify,
    /// The number of changes that the backup node has acknowledged.
    known: watch::Sender<u64>,
}

#[derive(Default)]
struct Kept {
    sockets: HashMap<ByteString, Entry>,
    /// The sockets whose changes have not been sent to the backup node yet.
    changes: BTreeSet<ByteString>,
    /// The total number of changes so far.
    noted: u64,
}

struct Entry {
    namespace: ByteString,
    user: Option<ByteString>,
    /// A reference count: a client can recover its socket id before the earlier disconnect has been delivered.
    lives: u32,
}

/// One update sent to the backup node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Part {
    /// The generation of the sending node.
    pub(super) generation: u64,
    /// Whether this update starts a full list, which replaces all earlier updates.
    pub(super) first: bool,
    pub(super) here: Vec<Left>,
    pub(super) gone: Vec<String>,
}

/// The details of a socket that its disconnect webhook needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Left {
    pub(super) id: String,
    pub(super) namespace: String,
    pub(super) user: Option<String>,
}

impl Will {
    pub(super) fn new() -> Will {
        Will { kept: Mutex::default(), changed: Notify::new(), known: watch::Sender::new(0) }
    }

    /// Adds a socket whose connect is about to be reported.
    pub(super) fn add(&self, id: &ByteString, namespace: &ByteString, user: Option<&str>) {
        if self.is_idle() {
            return;
        }
        let mut kept = self.kept();
        let entry = Entry { namespace: namespace.clone(), user: user.map(ByteString::from), lives: 0 };
        kept.sockets.entry(id.clone()).or_insert(entry).lives += 1;
        kept.changes.insert(id.clone());
        kept.noted += 1;
        drop(kept);
        self.changed.notify_one();
    }

    /// Removes sockets whose disconnect events were delivered or dropped.
    pub(super) fn strike<'a>(&self, gone: impl Iterator<Item = &'a ByteString>) {
        let mut kept = self.kept();
        let before = kept.noted;
        for id in gone {
            let Some(entry) = kept.sockets.get_mut(id) else { continue };
            entry.lives -= 1;
            if entry.lives == 0 {
                kept.sockets.remove(id);
                kept.changes.insert(id.clone());
                kept.noted += 1;
            }
        }
        if kept.noted > before {
            self.changed.notify_one();
        }
    }

    /// Waits until the backup node has acknowledged all changes so far, for at most `BACKUP_TIMEOUT`.
    pub(super) async fn settled(&self) {
        let noted = self.kept().noted;
        let mut known = self.known.subscribe();
        let _ = timeout(PATIENCE, known.wait_for(|known| *known >= noted)).await;
    }

    /// Whether backups are disabled because this node has no mesh.
    fn is_idle(&self) -> bool {
        *self.known.borrow() == u64::MAX
    }

    /// Marks all changes as acknowledged while there is no backup node. The next backup node receives the full list.
    fn know_nobody(&self) {
        let mut kept = self.kept();
        kept.changes.clear();
        self.known.send_replace(kept.noted);
    }

    fn begin_again(&self) {
        let mut kept = self.kept();
        kept.changes = kept.sockets.keys().cloned().collect();
    }

    /// Takes the next batch of changes. If no more remain, also returns the total number of changes.
    fn next_part(&self, generation: u64, first: bool) -> (Part, Option<u64>) {
        let mut kept = self.kept();
        let mut part = Part { generation, first, ..Part::default() };
        for _ in 0..PART {
            let Some(id) = kept.changes.pop_first() else { break };
            match kept.sockets.get(&id) {
                Some(Entry { namespace, user, .. }) => part.here.push(Left {
                    id: id.to_string(),
                    namespace: namespace.to_string(),
                    user: user.as_ref().map(ToString::to_string),
                }),
                None => part.gone.push(id.to_string()),
            }
        }
        let last = kept.changes.is_empty().then_some(kept.noted);
        (part, last)
    }

    /// Sends all pending changes to the backup node. Returns `false` if it did not reply.
    async fn tell(&self, mesh: &Mesh, heir: NodeId, generation: u64, mut first: bool) -> bool {
        loop {
            let (part, last) = self.next_part(generation, first);
            // Serializing cannot fail, because all map keys are strings.
            let said = serde_json::to_vec(&part).unwrap_or_default();
            let body = Request::Facts { kind: KIND, said: &said }.encode();
            if mesh.request(heir, body, PATIENCE).await.is_err() {
                return false;
            }
            first = false;
            if let Some(noted) = last {
                self.known.send_replace(noted);
                return true;
            }
        }
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the backup node up to date. Never returns.
pub(crate) async fn follow(context: &NodeState, webhooks: Option<&Webhooks>) {
    let Some(webhooks) = webhooks else { return std::future::pending().await };
    let will = webhooks.will();
    let Some(mesh) = &context.mesh else {
        will.known.send_replace(u64::MAX);
        return std::future::pending().await;
    };
    // The backup node that acknowledged the last update.
    let mut told = None;
    loop {
        let heir = heir(&mesh.view(), context.node);
        let knows = match heir {
            Some((node, _)) => {
                let first = heir != told;
                if first {
                    will.begin_again();
                }
                will.tell(mesh, node, context.generation, first).await
            }
            None => {
                will.know_nobody();
                true
            }
        };
        told = heir.filter(|_| knows);
        if knows {
            tokio::select! {
                () = will.changed.notified() => {}
                () = sleep(ROUND) => {}
            }
        } else {
            sleep(RETRY).await;
        }
    }
}

/// The id and generation of the next live member after this node, wrapping around.
fn heir(view: &View, me: NodeId) -> Option<(NodeId, u64)> {
    let alive = view.members.iter().filter(|member| member.node != me && member.state == MemberState::Alive);
    let next = alive.min_by_key(|member| (member.node < me, member.node));
    next.map(|member| (member.node, member.generation))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(will: &Will) -> (Vec<String>, Vec<String>, Option<u64>) {
        let (Part { here, gone, .. }, last) = will.next_part(1, false);
        (here.into_iter().map(|left| left.id).collect(), gone, last)
    }

    #[test]
    fn the_heir_hears_of_each_socket_until_the_application_knows_that_it_went() {
        let (will, [a, b]) = (Will::new(), ["a", "b"].map(ByteString::from_static));
        let root = ByteString::from_static("/");
        will.add(&a, &root, None);
        will.add(&b, &root, Some("ann"));
        assert_eq!(part(&will), (vec!["a".to_owned(), "b".to_owned()], vec![], Some(2)));
        // The client recovers the same socket id before the earlier disconnect is delivered.
        will.add(&a, &root, None);
        will.strike([&a].into_iter());
        assert_eq!(part(&will), (vec!["a".to_owned()], vec![], Some(3)));
        will.strike([&a, &b, &a].into_iter());
        assert_eq!(part(&will), (vec![], vec!["a".to_owned(), "b".to_owned()], Some(5)));
        assert!(will.kept().sockets.is_empty());
    }

    #[test]
    fn another_heir_is_told_everything_in_parts() {
        let (will, root) = (Will::new(), ByteString::from_static("/"));
        for n in 0..PART + 1 {
            will.add(&n.to_string().into(), &root, None);
        }
        while will.next_part(1, false).1.is_none() {}
        will.begin_again();
        let (first, last) = will.next_part(1, true);
        assert_eq!((first.here.len(), last), (PART, None));
        assert_eq!(will.next_part(1, false).0.here.len(), 1);
    }
}
