//! The steps of a recovery for a worker's socket.
//!
//! 1. The previous socket is ended, at its worker and at its node. One of them has to report the final state.
//!    If both are lost, the worker's last report on the connected socket stands in for that.
//! 2. The missed operations come from this node's journal and, if that is not enough, from the others.
//! 3. The missed messages of the session's rooms come from their owners.
//!
//! Invariant: the worker receives the CONNECT exactly once, with the session or without.

use std::time::Duration;

use bytestring::ByteString;
use futures_util::{
    StreamExt as _,
    future::{join_all, try_join_all},
};
use mesh::{
    NodeId,
    room::RoomKey,
    slot::{History, Want},
};

use super::records::{Claim, RETRY, Result, Target};
use crate::{
    metrics::RecoveryResult,
    runtime::{
        clock,
        time::{sleep, timeout},
    },
    shard::{
        Shard,
        gateway::Gateway,
        key_task,
        recovery::{
            self, CANCELLED, Claimant, Fence, MISSED_MAX, Positions, Record,
            missed::{ClaimedSession, Entries, Replay},
        },
        workers::{
            clients::{key_role::Role, sessions::Taken},
            recovery::{
                journals,
                reporting::{self, Search},
                restorer::Restorer,
            },
        },
    },
    worker::{
        journal::{Excerpt, Park},
        link::Link,
        route::rules::Match,
    },
};

/// How long the socket's old worker, and then its old node, may take to report its final state.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it may take until every node counts a silent worker as lost, and how often they are queried for that.
const LOSS_TIMEOUT: Duration = Duration::from_secs(8);
const LOSS_RETRY: Duration = Duration::from_millis(500);

/// One attempt.
pub(super) struct Worker<'a> {
    shard: &'a Shard,
    claimant: &'a Claimant,
}

impl Target for Worker<'_> {
    fn check(&self) -> Result<()> {
        self.with(|restorer| restorer.check(&self.claimant.socket))
    }

    fn has_ended(&self, record: &Record) -> bool {
        self.session(record.clone()).and_then(|claimed| self.is_parked(&claimed)) == Ok(true)
    }

    async fn follow(&self, record: &Record) -> Result<()> {
        let connection = self.claimant.socket.key;
        if self.shard.context().settings().config.workers.has_late_keys()
            && let Some(key) = record.trail.as_ref().and_then(|trail| trail.key())
            && let Some(link) = self.with(|restorer| restorer.link_without_key(connection))
        {
            let found = Match { rule: 0, key, text: "".into() };
            key_task::follow(self.shard, connection, &link, &found, Role::Session).await;
        }
        self.check()
    }

    async fn find_user(&self) -> Option<ByteString> {
        self.with(|restorer| restorer.verify(&self.claimant.socket)).await.ok()?
    }

    async fn take_over(&self, claim: &Claim<'_>) -> Result<Record> {
        let socket = &self.claimant.socket;
        let mut claimed = self.session(claim.read(self).await?)?;
        self.evict(&claimed, claim.offset()).await?;
        let (entries, remote) = self.await_end(claim, &mut claimed).await?;
        if claimed.park(entries.values()).is_some_and(|(entry, _)| entry.time_us < self.expired_us()) {
            return Err(RecoveryResult::Expired);
        }
        self.watch_for_move(&claimed, &entries)?;
        let visited = Replay::of(&claimed, &entries, &[], &Positions::default())?.visited;
        let rooms: Vec<(RoomKey, u64)> =
            visited.iter().map(|(name, at)| (RoomKey::new(&socket.namespace, name), *at)).collect();
        let mut positions = claimed.positions_to_apply(&entries);
        positions.merge(&self.with(|restorer| restorer.watch(socket, rooms.iter().map(|(room, _)| room)))?);
        try_join_all(rooms.iter().map(|(room, joined_us)| self.read_room(room, claimed.position_in(room), *joined_us)))
            .await?;
        self.with(|restorer| restorer.catch_up(socket, positions)).await.map_err(|_| CANCELLED)?;
        let taken = Taken { id: claim.id().clone(), session: claimed, remote };
        let record = self.with(|restorer| restorer.take_over(socket, taken, &entries, claim.offset()))?;
        while self.with(|restorer| restorer.awaits_commit(socket)) {
            sleep(RETRY).await;
        }
        Ok(record)
    }

    fn conclude(&self, result: Result<()>) {
        self.with(|restorer| restorer.conclude(&self.claimant.socket, result));
    }
}

impl<'a> Worker<'a> {
    pub(super) fn new(shard: &'a Shard, claimant: &'a Claimant) -> Worker<'a> {
        Worker { shard, claimant }
    }

    fn with<T>(&self, step: impl FnOnce(&mut Restorer<'_, Gateway>) -> T) -> T {
        self.shard.with(|gateway| step(&mut Restorer::new(gateway, clock::now())))
    }

    fn session(&self, record: Record) -> Result<ClaimedSession> {
        ClaimedSession::new(&self.claimant.socket.namespace, record, self.claimant.token.as_deref())
    }

    /// Whether the socket's worker has reported its disconnect to this node.
    fn is_parked(&self, claimed: &ClaimedSession) -> Result<bool> {
        Ok(claimed.park(&self.local(claimed)?.entries).is_some())
    }

    async fn evict(&self, claimed: &ClaimedSession, claim: u64) -> Result<()> {
        let (context, query) = (self.shard.context(), claimed.query());
        if let Some(node) = claimed.live_at() {
            let (context, socket) = (context.clone(), query.socket.clone());
            self.shard.spawn(async move { journals::evict(&context, NodeId(node), socket, claim).await });
        }
        let mut links = context.workers.links();
        if !self.is_parked(claimed)?
            && let Some(owner) =
                links.iter().find(|it| it.hello().source() == claimed.trail().owner() && !it.is_silent())
        {
            links = vec![owner.clone()];
        } else {
            // A worker also parks a socket when its link breaks, and the socket's node then moves it to any other.
            links.retain(|it| claimed.live_at().is_some() && self.takes_sockets(it) && !it.silence().has_missed_ping());
        }
        let evictions = links.iter().map(|link| link.evict(&query.namespace, &query.socket, claim));
        // A worker that does not reply is treated as one that has crashed.
        let _ = timeout(REPORT_TIMEOUT, join_all(evictions)).await;
        Ok(())
    }

    /// A node that has recorded no disconnect may still hold the connection, and give it to another worker later. If
    /// that changes the socket, its `PARK` ends the recovered session.
    fn watch_for_move(&self, claimed: &ClaimedSession, entries: &Entries) -> Result<()> {
        let workers = &self.shard.context().workers;
        let may_move = claimed.live_at().is_some() && workers.links().iter().any(|link| self.takes_sockets(link));
        let Some((entry, park)) = claimed.park(entries.values()).filter(|_| may_move) else { return Ok(()) };
        workers.reports().note_used(entry.source, &claimed.query().socket, park, clock::wall_us());
        claimed.check_owner(&self.local(claimed)?)
    }

    /// Whether a node can move a connected socket to this worker.
    fn takes_sockets(&self, link: &Link) -> bool {
        link.hello().resume || self.shard.context().settings().config.workers.has_late_keys()
    }

    /// A session that disconnected before this time is not recovered.
    fn expired_us(&self) -> u64 {
        clock::wall_us().saturating_sub(clock::micros(self.claimant.window))
    }

    /// Waits until the final state of the previous socket is known, and returns the result of [`Worker::collect`].
    async fn await_end(&self, claim: &Claim<'_>, claimed: &mut ClaimedSession) -> Result<(Entries, Vec<Excerpt>)> {
        let (context, began) = (self.shard.context(), clock::now());
        loop {
            let (why, node) = match (self.collect(claimed).await, claimed.live_at()) {
                (Err(why), Some(node)) if why != RecoveryResult::Ended => (why, NodeId(node)),
                (result, _) => return result,
            };
            let is_overdue = clock::now() >= began + REPORT_TIMEOUT;
            let may_be_lost =
                why == RecoveryResult::Unreachable && (is_overdue || context.absences.down_since(node).is_some());
            let search = if may_be_lost { reporting::find(context, claimed, node).await } else { Search::Failed };
            match search {
                Search::Found(park) => return self.collect_after_loss(claimed, park, node).await,
                Search::Undecided if clock::now() < began + LOSS_TIMEOUT => sleep(LOSS_RETRY).await,
                Search::Missing(why) if is_overdue => return Err(why),
                Search::Undecided | Search::Failed if is_overdue => return Err(why),
                // The socket's node may be about to write a newer record.
                Search::Undecided | Search::Missing(_) | Search::Failed => {
                    sleep(if may_be_lost { LOSS_RETRY } else { RETRY }).await;
                }
            }
            *claimed = self.session(claim.read(self).await?)?;
        }
    }

    /// As [`Worker::collect`], for a session whose worker was lost with its node. Any other may have its last frames.
    async fn collect_after_loss(
        &self,
        claimed: &mut ClaimedSession,
        park: Park,
        lost: NodeId,
    ) -> Result<(Entries, Vec<Excerpt>)> {
        let context = self.shard.context();
        context.workers.reports().note_used(claimed.trail().owner(), &claimed.query().socket, &park, clock::wall_us());
        let replies: Vec<_> = journals::excerpts(context, claimed.query(), Some(lost)).collect().await;
        let mut excerpts: Vec<_> = replies.into_iter().flatten().chain([self.local(claimed)?]).collect();
        claimed.end_with(park, &excerpts, self.expired_us())?;
        let entries = claimed.prove(excerpts.iter())?;
        // The replay reads this node's journal again.
        excerpts.pop();
        Ok((entries, excerpts))
    }

    fn local(&self, claimed: &ClaimedSession) -> Result<Excerpt> {
        self.shard.context().workers.journal().excerpt(claimed.query()).ok_or(RecoveryResult::TooMuch)
    }

    /// Returns the missed operations, and the excerpts of other nodes that were needed for them.
    async fn collect(&self, claimed: &ClaimedSession) -> Result<(Entries, Vec<Excerpt>)> {
        let (local, mut remote) = (self.local(claimed)?, Vec::new());
        let mut proof = claimed.prove([&local].into_iter());
        if proof.is_err() || claimed.lacks_link(&local) {
            let mut replies = journals::excerpts(self.shard.context(), claimed.query(), None);
            while let Some(reply) = replies.next().await {
                remote.extend(reply);
                proof = claimed.prove([&local].into_iter().chain(&remote));
                // Without the worker's report, any node may have the last events that it sent to the socket.
                if !remote.is_empty() && proof.as_ref().is_ok_and(|entries| claimed.park(entries.values()).is_some()) {
                    break;
                }
            }
        }
        Ok((proof?, remote))
    }

    /// Subscribes to a room, and reads its messages after a position or, without one, since the socket joined.
    async fn read_room(&self, room: &RoomKey, after: Option<Fence>, joined_us: u64) -> Result<()> {
        let want = after.map_or(Want::Last(MISSED_MAX), |Fence { lineage, n }| Want::Missed { after: n, lineage });
        let Some(history) = self.subscribe(room, want).await? else { return Ok(()) };
        if let Some(after) = after {
            return recovery::check_complete(after.lineage, &history);
        }
        let reaches_join = |it: &History| it.frames.first().is_some_and(|oldest| oldest.time_ms < joined_us / 1_000);
        let limits = self.shard.context().settings().policy.history(room.namespace(), room.room());
        let has_all = history.complete && history.frames.len() < limits.size.min(MISSED_MAX as usize);
        if reaches_join(&history) || (has_all && clock::wall_us() < joined_us.saturating_add(clock::micros(limits.ttl)))
        {
            return Ok(());
        }
        // A room retains more for recoveries than it shows as its history.
        match self.subscribe(room, Want::Missed { after: 0, lineage: history.lineage }).await? {
            Some(retained) if !reaches_join(&retained) => recovery::check_complete(history.lineage, &retained),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns `None` for a room that can have no history.
    async fn subscribe(&self, room: &RoomKey, want: Want) -> Result<Option<History>> {
        while let Some(reply) = self.with(|restorer| restorer.subscribe(&self.claimant.socket, room, want))? {
            match reply.await {
                Ok(history) => return Ok(Some(history)),
                Err(_) => sleep(RETRY).await,
            }
        }
        Ok(None)
    }
}
