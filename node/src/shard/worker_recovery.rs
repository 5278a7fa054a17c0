//! The task that prepares the recovery of a worker's session, from the client's CONNECT until the worker receives it.
//!
//! 1. It claims the session and reads its record, as for built-in rooms.
//! 2. It ends the previous socket, at its worker and at its node. One of them has to report the final state.
//! 3. It collects the missed operations from this node's journal and, if that is not enough, from the others.
//! 4. It reads the missed messages of the session's rooms, and records this node as the session's holder.
//!
//! Invariant: the worker receives the CONNECT exactly once, with the session or without.

use std::{rc::Rc, time::Duration};

use futures_util::{StreamExt as _, future::try_join_all};
use mesh::{
    NodeId,
    room::RoomKey,
    slot::{Answer, Position, Want},
};
use tokio::time::{sleep, timeout};

use super::{
    Shard,
    gateway::Gateway,
    recovery::{
        self, Fence, Kind, MISSED_MAX, Positions, Record, StoredRecord,
        missed::{Absence, Entries, Replay},
    },
    workers::{journals, recovery::Claimant, restorer::Restorer},
};
use crate::{
    metrics::RecoveryResult::{self, Unreachable},
    runtime::clock,
    worker::journal::Excerpt,
};

/// The time for the whole task. It outlasts a failover, and ends well within the default `socketio.connect_timeout`.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long the socket's old worker, and then its old node, may take to report its final state.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(100);
const CATCH_UP_POLL: Duration = Duration::from_millis(5);

type Result<T> = std::result::Result<T, RecoveryResult>;

/// Runs one attempt.
pub(crate) async fn run(shard: Rc<Shard>, claimant: Claimant) {
    let task = Task { shard: &shard, claimant: &claimant };
    let result = timeout(TIMEOUT, task.prepare()).await.unwrap_or(Err(Unreachable));
    task.with(|restorer| restorer.conclude(&claimant.socket, result));
}

struct Task<'a> {
    shard: &'a Shard,
    claimant: &'a Claimant,
}

impl Task<'_> {
    async fn prepare(&self) -> Result<()> {
        let socket = &self.claimant.socket;
        let claim = self.write(&Record::claim(self.shard.context().node.0)).await?;
        let mut absence = self.read_absence(claim).await?;
        self.evict(&absence, claim.n).await?;
        let deadline = clock::now() + REPORT_TIMEOUT;
        let (entries, remote) = loop {
            match self.collect(&absence).await {
                // The socket's node may be about to write a newer record.
                Err(why) if why != RecoveryResult::Ended && absence.live_at().is_some() && clock::now() < deadline => {
                    sleep(RETRY).await;
                }
                result => break result?,
            }
            absence = self.read_absence(claim).await?;
        };
        let expired_us = clock::wall_us().saturating_sub(clock::micros(self.claimant.window));
        if absence.park(entries.values()).is_some_and(|(entry, _)| entry.time_us < expired_us) {
            return Err(RecoveryResult::Expired);
        }
        let visited = Replay::of(&absence, &entries, &[], &Positions::default())?.visited;
        let rooms: Vec<(RoomKey, u64)> =
            visited.iter().map(|(name, at)| (RoomKey::new(&socket.namespace, name), *at)).collect();
        let mut frontier = absence.frontier(&entries);
        frontier.merge(&self.with(|restorer| restorer.watch(socket, rooms.iter().map(|(room, _)| room)))?);
        try_join_all(rooms.iter().map(|(room, joined_us)| self.read_room(room, absence.position_in(room), *joined_us)))
            .await?;
        while !self.with(|restorer| restorer.has_applied(socket, &frontier))? {
            sleep(CATCH_UP_POLL).await;
        }
        let record = self.with(|restorer| restorer.take_over(socket, absence, &entries, remote, claim.n))?;
        self.write(&record).await?;
        // A later claimant either finds that record and evicts this attempt, or its claim shows here.
        self.read(claim).await.map(drop)
    }

    fn with<T>(&self, step: impl FnOnce(&mut Restorer<'_, Gateway>) -> T) -> T {
        self.shard.with(|gateway| step(&mut Restorer::new(gateway, clock::now())))
    }

    async fn write(&self, record: &Record) -> Result<Position> {
        let Claimant { socket, pid, .. } = self.claimant;
        loop {
            self.with(|restorer| restorer.check(socket))?;
            match self.shard.with(|gateway| gateway.records().write_for_task(socket, pid, record, clock::now())).await {
                Ok(Answer::Published(Ok(position))) => return Ok(position),
                _ => sleep(RETRY).await,
            }
        }
    }

    async fn read(&self, claim: Position) -> Result<Record> {
        let Claimant { socket, pid, window, .. } = self.claimant;
        let history = loop {
            match self.shard.with(|gateway| gateway.records().read_for_task(socket, pid)).await {
                Ok(Answer::History(Ok(history))) => break history,
                _ => sleep(RETRY).await,
            }
        };
        let mut stored = StoredRecord::all(&history, claim)?;
        // The record that the evicted socket's node writes after the claim counts as one before it.
        stored.iter_mut().filter(|it| it.record.kind != Kind::Claim).for_each(|it| it.n = it.n.min(claim.n - 1));
        recovery::choose(&stored, claim.n, *window)
    }

    async fn read_absence(&self, claim: Position) -> Result<Absence> {
        Absence::new(&self.claimant.socket.namespace, self.read(claim).await?, self.claimant.token.as_deref())
    }

    async fn evict(&self, absence: &Absence, claim: u64) -> Result<()> {
        let (context, query) = (self.shard.context(), absence.query());
        if let Some(node) = absence.live_at() {
            let (context, socket) = (context.clone(), query.socket.clone());
            self.shard.spawn(async move { journals::evict(&context, NodeId(node), socket, claim).await });
        }
        let mut links = context.workers.links().into_iter();
        if absence.park(&self.local(absence)?.entries).is_none()
            && let Some(link) = links.find(|link| link.hello().source() == absence.trail().owner() && !link.is_silent())
        {
            // A worker that does not reply is treated as one that has crashed.
            let _ = timeout(REPORT_TIMEOUT, link.evict(&query.namespace, &query.socket, claim)).await;
        }
        Ok(())
    }

    fn local(&self, absence: &Absence) -> Result<Excerpt> {
        self.shard.context().workers.journal().excerpt(absence.query()).ok_or(RecoveryResult::TooMuch)
    }

    /// Returns the missed operations, and the excerpts of other nodes that were needed for them.
    async fn collect(&self, absence: &Absence) -> Result<(Entries, Vec<Excerpt>)> {
        let (local, mut remote) = (self.local(absence)?, Vec::new());
        let mut proof = absence.prove([&local].into_iter());
        if proof.is_err() || absence.lacks_link(&local) {
            let mut replies = journals::excerpts(self.shard.context(), absence.query());
            while let Some(reply) = replies.next().await {
                remote.extend(reply);
                proof = absence.prove([&local].into_iter().chain(&remote));
                // Without the worker's report, any node may have the last events that it sent to the socket.
                if !remote.is_empty() && proof.as_ref().is_ok_and(|entries| absence.park(entries.values()).is_some()) {
                    break;
                }
            }
        }
        Ok((proof?, remote))
    }

    /// Subscribes to a room, and reads its messages after a position or, without one, since the socket joined.
    async fn read_room(&self, room: &RoomKey, after: Option<Fence>, joined_us: u64) -> Result<()> {
        let want = after.map_or(Want::Last(MISSED_MAX), |Fence { lineage, n }| Want::Missed { after: n, lineage });
        let history = loop {
            let Some(reply) = self.with(|restorer| restorer.subscribe(&self.claimant.socket, room, want))? else {
                return Ok(());
            };
            match reply.await {
                Ok(history) => break history,
                Err(_) => sleep(RETRY).await,
            }
        };
        if after.is_some_and(|after| after.lineage != history.lineage) {
            return Err(RecoveryResult::Lineage);
        }
        let is_complete = history.recovered.unwrap_or_else(|| {
            let limits = self.shard.context().settings().policy.history(room.namespace(), room.room());
            let has_all = history.complete && history.frames.len() < limits.size.min(MISSED_MAX as usize);
            history.frames.first().is_some_and(|oldest| oldest.time_ms < joined_us / 1_000)
                || (has_all && clock::wall_us() < joined_us.saturating_add(clock::micros(limits.ttl)))
        });
        if is_complete { Ok(()) } else { Err(RecoveryResult::NotRetained) }
    }
}
