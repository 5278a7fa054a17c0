//! The receiving side of socket backups. When a node fails, its backup node sends the `socket.disconnected` webhooks
//! for its sockets.
//!
//! Invariants:
//! - A node's sockets are reported once, after the node has been down for `cluster.presence_grace`, so that a short
//!   partition is not reported.
//! - A socket that was recovered on another node in the meantime is not reported.
//! - A backup is discarded when its node has switched to another backup node.
//! - The total number of sockets in all backups is bounded.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use mesh::{MemberState, NodeId, View};
use tokio::time::sleep;

use super::{
    Webhooks,
    socket_backup::{Left, Part},
};
use crate::{
    config::Recovery,
    metrics::Webhook,
    shard::{
        commands::{self, Deed, Order},
        context::Context,
        export::WebhookSink,
        handler::Audience,
    },
    util::clock,
};

/// How often the backups are checked against the cluster's membership.
const ROUND: Duration = Duration::from_millis(500);
/// A live node that sends no update for this long has switched to another backup node.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The most sockets in all backups together, about 200 MB. Further sockets get no webhook if their node fails.
const SOCKETS_MAX: usize = 1_000_000;
/// The number of sockets per cluster-wide lookup. `LOOKUP_TIMEOUT` is how long nodes have to reply.
const SOUGHT: usize = 64;
const PATIENCE: Duration = Duration::from_secs(2);

/// The socket backups of other nodes, by node and generation.
#[derive(Default)]
pub(super) struct Wills(Mutex<BTreeMap<(NodeId, u64), Testament>>);

/// The socket backup of one incarnation of a node.
struct Testament {
    sockets: HashMap<String, Left>,
    heard: Instant,
    /// When the node was first seen to be down. `None` while it is up.
    gone: Option<Instant>,
}

impl Wills {
    fn take(&self, from: NodeId, Part { generation, first, here, gone }: Part, now: Instant) {
        let mut wills = self.wills();
        let others: usize = wills.values().map(|will| will.sockets.len()).sum();
        let new = || Testament { sockets: HashMap::new(), heard: now, gone: None };
        let will = wills.entry((from, generation)).or_insert_with(new);
        will.heard = now;
        if first {
            will.sockets.clear();
        }
        for id in &gone {
            will.sockets.remove(id);
        }
        let room = SOCKETS_MAX.saturating_sub(others);
        if here.len() > room {
            tracing::error!(node = %from, "socket backup is full; some `socket.disconnected` webhooks will be lost if that node fails");
        }
        will.sockets.extend(here.into_iter().take(room).map(|left| (left.id.clone(), left)));
    }

    /// Removes the backups of nodes that have been down for `grace` and returns their sockets. Also discards stale
    /// backups of live nodes.
    fn open(&self, view: &View, ghost: Duration, now: Instant) -> Vec<Left> {
        let mut wills = self.wills();
        let mut lost = Vec::new();
        wills.retain(|(node, generation), will| {
            if is_alive(view, *node, *generation) {
                will.gone = None;
                return now.saturating_duration_since(will.heard) < SILENCE_MAX;
            }
            let gone = *will.gone.get_or_insert(now);
            let over = now.saturating_duration_since(gone) >= ghost;
            if over {
                lost.extend(std::mem::take(&mut will.sockets).into_values());
            }
            !over
        });
        lost
    }

    fn wills(&self) -> MutexGuard<'_, BTreeMap<(NodeId, u64), Testament>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_alive(view: &View, node: NodeId, generation: u64) -> bool {
    let mut all = view.members.iter().chain(&view.outside);
    all.any(|member| (member.node, member.generation) == (node, generation) && member.state != MemberState::Down)
}

impl Webhooks {
    /// Applies a backup update from another node and returns the reply. `None` if the update is malformed.
    pub(crate) fn inherit(&self, from: NodeId, said: &[u8]) -> Option<Vec<u8>> {
        self.wills.take(from, serde_json::from_slice(said).ok()?, clock::now());
        Some(Vec::new())
    }

    fn mourn(&self, lost: &Left) {
        // The id is deterministic, so the backend can detect a duplicate from a second backup node.
        let name = format!("lost-{}", lost.id);
        let event = self.event(Webhook::Disconnected, &lost.namespace, Some(&name)).text("socket", &lost.id);
        self.enqueue(std::iter::once(event.maybe("user", lost.user.as_deref()).json("inferred", "true").into()));
    }
}

/// Sends `socket.disconnected` webhooks for the sockets of failed nodes. Never returns.
pub(crate) async fn attend(context: &Context, webhooks: Option<&Webhooks>) {
    let (Some(webhooks), Some(mesh)) = (webhooks, &context.mesh) else {
        return std::future::pending().await;
    };
    loop {
        sleep(ROUND).await;
        let ghost = context.settings().config.cluster.presence_ghost;
        let lost = webhooks.wills.open(&mesh.view(), ghost, clock::now());
        if !lost.is_empty() {
            tracing::warn!(sockets = lost.len(), "a node failed; sending webhooks for its lost sockets");
        }
        for some in lost.chunks(SOUGHT) {
            let back = those_back(context, some).await;
            some.iter().filter(|left| !back.contains(&left.id)).for_each(|left| webhooks.mourn(left));
        }
    }
}

/// Returns the ids of those `lost` sockets whose clients have recovered them on some node.
async fn those_back(context: &Context, lost: &[Left]) -> Vec<String> {
    let mut sought: BTreeMap<&str, Audience> = BTreeMap::new();
    for left in lost.iter().filter(|left| context.settings().policy.recovery(&left.namespace) != Recovery::Off) {
        let audience = sought.entry(&left.namespace).or_insert_with(|| Audience::new((&*left.namespace).into()));
        audience.rooms.push((&*left.id).into());
    }
    let mut back = Vec::new();
    for audience in sought.into_values() {
        let deed = Deed::List { after: "".into(), limit: u32::try_from(SOUGHT).unwrap_or(u32::MAX) };
        let order = Order { giver: context.node, audience, deed };
        let carried = commands::carry_out(context, order, PATIENCE).await;
        back.extend(carried.done.sockets.into_iter().map(|told| told.id.to_string()));
    }
    back
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesh::{Member, Table};

    use super::*;

    const GHOST: Duration = Duration::from_secs(5);

    fn view(generation: u64, state: MemberState) -> View {
        let addr = "127.0.0.1:1".parse().unwrap();
        let member = Member { node: NodeId(1), name: "gw-1".to_owned(), generation, addr, state, left: false };
        View { version: 1, members: vec![], outside: vec![member], table: Arc::new(Table::build(&[NodeId(0)])) }
    }

    fn left(id: &str) -> Left {
        Left { id: id.to_owned(), namespace: "/".to_owned(), user: None }
    }

    fn part(first: bool, here: &[&str], gone: &[&str]) -> Part {
        let here = here.iter().map(|id| left(id)).collect();
        Part { generation: 7, first, here, gone: gone.iter().map(|id| (*id).to_owned()).collect() }
    }

    #[test]
    fn a_node_that_stays_away_is_mourned_once_with_those_it_had_last() {
        let (wills, start) = (Wills::default(), clock::now());
        wills.take(NodeId(1), part(true, &["a", "b"], &[]), start);
        wills.take(NodeId(1), part(false, &["c"], &["a"]), start);
        let (alive, down) = (view(7, MemberState::Suspect), view(7, MemberState::Down));
        assert_eq!(wills.open(&down, GHOST, start), []);
        assert_eq!(wills.open(&alive, GHOST, start + GHOST), [], "the partition healed in time");
        assert_eq!(wills.open(&down, GHOST, start + GHOST), []);
        // A restarted node is a different incarnation, so the old one still counts as down.
        let mut lost = wills.open(&view(8, MemberState::Alive), GHOST, start + 2 * GHOST);
        lost.sort_by(|a, b| a.id.cmp(&b.id));
        assert_eq!(lost, [left("b"), left("c")]);
        assert_eq!(wills.open(&down, GHOST, start + 4 * GHOST), []);
    }

    #[test]
    fn the_will_of_a_living_node_that_has_another_heir_is_forgotten() {
        let (wills, start) = (Wills::default(), clock::now());
        wills.take(NodeId(1), part(true, &["a"], &[]), start);
        assert_eq!(wills.open(&view(7, MemberState::Alive), GHOST, start + SILENCE_MAX), []);
        assert!(wills.wills().is_empty());
    }
}
