//! What another node has to know to tell the application who was lost with this one: the will, and its heir.
//!
//! The heir is the next node of the cluster. It knows of a socket before the application is told that it is there, and until the
//! application has been told that it is gone: so the application hears the end of every socket of which it heard the beginning,
//! although a node that dies takes along what it had still to say.
//!
//! Invariants: where nobody wants to hear of ends, or nobody could inherit, nothing is kept; an heir that does not answer holds up
//! what the application is told for `PATIENCE` at most; another heir is told everything anew.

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

/// What the heir is asked to take, among the things that nodes tell each other (`Request::Facts`).
pub(crate) const KIND: &str = "will";
/// How often it is looked who the heir is, and how often it hears that this node lives.
const ROUND: Duration = Duration::from_secs(1);
/// How soon it is told again if it did not answer.
const RETRY: Duration = Duration::from_millis(100);
/// How long the heir may take, and how long the application waits for it.
const PATIENCE: Duration = Duration::from_secs(1);
/// Changes that are told at once: some 32 KiB.
const PART: usize = 256;

/// See the module.
pub(crate) struct Will {
    kept: Mutex<Kept>,
    changed: Notify,
    /// How many changes there had been when the heir last knew all of them.
    known: watch::Sender<u64>,
}

#[derive(Default)]
struct Kept {
    sockets: HashMap<ByteString, Entry>,
    /// Those that the heir may have to be told of.
    changes: BTreeSet<ByteString>,
    /// Changes so far.
    noted: u64,
}

struct Entry {
    namespace: ByteString,
    user: Option<ByteString>,
    /// A client may be back with its old id before the application has heard that it went.
    lives: u32,
}

/// One message to the heir.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Part {
    /// The process that speaks.
    pub(super) generation: u64,
    /// What it said before counts no more.
    pub(super) first: bool,
    pub(super) here: Vec<Left>,
    pub(super) gone: Vec<String>,
}

/// A socket as the application knows it.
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

    /// The application will be told of a socket.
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

    /// The application knows that these are gone, or will never be told.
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

    /// Waits until the heir knows everything so far, or has had its time.
    pub(super) async fn settled(&self) {
        let noted = self.kept().noted;
        let mut known = self.known.subscribe();
        let _ = timeout(PATIENCE, known.wait_for(|known| *known >= noted)).await;
    }

    /// Nobody could inherit: this node is alone for good.
    fn is_idle(&self) -> bool {
        *self.known.borrow() == u64::MAX
    }

    /// There is no heir now: the next one is told everything.
    fn know_nobody(&self) {
        let mut kept = self.kept();
        kept.changes.clear();
        self.known.send_replace(kept.noted);
    }

    fn begin_again(&self) {
        let mut kept = self.kept();
        kept.changes = kept.sockets.keys().cloned().collect();
    }

    /// Some of the changes; and if these are the last, how many there were.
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

    /// Tells the heir all changes; `false` if it did not answer.
    async fn tell(&self, mesh: &Mesh, heir: NodeId, generation: u64, mut first: bool) -> bool {
        loop {
            let (part, last) = self.next_part(generation, first);
            // What is said has names as keys, which always serialise.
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

/// Has the heir know what it must, for as long as this node lives.
pub(crate) async fn follow(context: &NodeState, webhooks: Option<&Webhooks>) {
    let Some(webhooks) = webhooks else { return std::future::pending().await };
    let will = webhooks.will();
    let Some(mesh) = &context.mesh else {
        will.known.send_replace(u64::MAX);
        return std::future::pending().await;
    };
    // Who knows everything that was to be said.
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

/// The next member behind this one, and which process it is.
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
        // Its client is back under the old name before the application heard that it went.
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
