//! Causal order: delays an operation of a *sender* (a worker, or one node's emitters) until this node has its *causes*.
//! Those are the operations that the sender's own node had already delivered.
//!
//! A node puts a [`Stamp`], which lists the causes, before the operations of its workers and emitters. A node that
//! lacks one of the causes pauses the link that brought the stamp. The shards thus receive causes before their effects,
//! and need not know about stamps.
//!
//! | Module | Job |
//! |---|---|
//! | `table` | The positions of all senders, and which of them a link must wait for |
//! | `allowance` | How long one instance's late operations may delay the others, before no link waits for them |
//! | `backlog` | Lets the other instances' operations go first after a stall |
//! | `removals` | Bulk joins, leaves and disconnects, which no timeout may skip. `links::removals` waits for those |
//!
//! Invariants:
//! - An operation is stamped before any node counts it as seen, so the stamps form no cycle.
//! - A wait for a stamp only delays, and for a bounded time. It never drops an operation or ends a link.

mod allowance;
mod backlog;
mod removals;
mod table;
#[cfg(test)]
mod tests;

use std::{pin::pin, sync::Arc, time::Duration};

use bytestring::ByteString;
use mesh::NodeId;
use parking_lot::Mutex;

pub(crate) use self::removals::{Check, Outcome};
use self::{backlog::QUIET, table::Table};
use super::command::Bulk;
use crate::{
    logging::log_limit::warn_limited,
    metrics::Metrics,
    runtime::{
        clock,
        time::{next_tick, sleep},
    },
};

/// How often a link that waits for causally earlier operations checks whether to give up. Each instance may delay other
/// links only for a limited time, its *time budget*, and each check deducts the time waited from that budget.
const TICK: Duration = Duration::from_millis(10);
/// The most time that counts as waiting between two checks of a paused link, which are normally `TICK` apart. A longer
/// gap means that this node itself has stalled, which must not count against the instance that the link waits for.
const CHARGE_MAX: Duration = Duration::from_millis(30);
/// How long a link may wait for causally earlier operations without counting the instance that should send them as
/// late. Even healthy instances delay some frames.
const FREE_LAG: Duration = Duration::from_millis(10);
/// How long a link waits for one list of causal dependencies before it starts to skip those that are missing. A wait
/// for a late instance ends sooner. This limit is for operations that are queued on another busy link of this node.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A link stops waiting for another worker's or emitter's bulk join, leave or disconnect once it has waited
/// `REMOVAL_LAG_MAX` in total, and the link that should bring the operation has had no input for `REMOVAL_QUIET`.
const REMOVAL_LAG_MAX: Duration = Duration::from_millis(250);
const REMOVAL_QUIET: Duration = Duration::from_millis(20);
/// The longest wait for a bulk join, leave or disconnect, even if the link that should bring it is still busy.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a paused link checks whether the shards have applied a bulk join, leave or disconnect. It polls because
/// the shards send no notification.
const APPLIED_POLL: Duration = Duration::from_millis(1);

/// A causal dependency: the id of a worker or emitter feed, and the position (sequence number) of one of its
/// operations.
pub(crate) type Cause = (u64, u64);
/// A list of causal dependencies: operations that must take effect before the next frames of a link. It may omit those
/// that the link has already listed.
pub(crate) type Stamp = Vec<Cause>;

/// A change counter of the table in `Causes`. A link remembers it, so that its next list of causal dependencies has
/// only the positions that have changed since.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Version(u64);

/// This node's progress through the numbered operations of one worker or emitter feed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SenderProgress {
    pub(crate) has_linked: bool,
    /// The position (sequence number) of the last operation that this node has sent to its shards.
    pub(crate) passed: u64,
    /// The sequence number up to which every bulk join, leave and disconnect has been applied, or has timed out.
    pub(crate) reached: u64,
    /// How long the link of this worker or emitter feed has had no input.
    quiet: Duration,
}

/// Node-wide state for causal order: how far this node has got in the operations of each worker and emitter feed.
#[derive(Debug, Default)]
pub(crate) struct Causes(Mutex<Table>);

impl Causes {
    /// Registers a link of the worker or emitter feed `source`, whose next operation follows `position`. `is_stamped`
    /// means that a node forwards the operations and lists their causal dependencies.
    pub(crate) fn link(&self, source: u64, position: u64, is_stamped: bool) -> Sender<'_> {
        self.0.lock().link(source, position, clock::now());
        let (collected, passed, lag) = (position, position, Duration::ZERO);
        Sender { causes: self, source, is_stamped, collected, passed, is_busy: false, lag }
    }

    /// Records that a client of this node may have received the operations of `source` up to `position`. They become
    /// causal dependencies of what this node's workers and emitters send next.
    pub(crate) fn note_seen(&self, source: u64, position: u64) {
        self.0.lock().note_seen(source, position, clock::now());
    }

    /// The causal dependencies of the next operations of the worker or emitter feed `own`, limited to those that are
    /// new after the version `since`. Also returns the version to pass to the next call.
    pub(crate) fn stamp(&self, own: u64, since: Version) -> (Stamp, Version) {
        self.0.lock().stamp(own, since, clock::now())
    }

    /// Records that this node has just resumed after a stall, so the links of other instances may have a backlog.
    pub(crate) fn note_stall(&self) {
        self.0.lock().backlog_mut().note_stall(clock::now());
    }

    /// Completes when a worker of this instance may send its next operation. After a stall of this node, the worker
    /// first waits briefly for the links of other instances to process their backlog.
    pub(crate) async fn backlog_passed(&self) {
        let Some(until) = self.0.lock().backlog_mut().precedes_until(clock::now()) else { return };
        while clock::now() < until && self.0.lock().backlog_mut().precedes_until(clock::now()).is_some() {
            sleep(QUIET).await;
        }
    }
}

/// Tracks bulk joins, leaves and disconnects, which the names here call *removals*.
impl Causes {
    /// The sequence number of the last bulk join, leave or disconnect of each worker and emitter feed except `own`.
    /// Operations that arrived long ago are omitted.
    pub(crate) fn removals(&self, own: u64) -> Stamp {
        self.0.lock().removals_mut().stamp(own, clock::now())
    }

    /// This node's progress through the operations of the worker or emitter feed `source`. `None` if `source` is
    /// unknown and the table has no room for it.
    pub(crate) fn progress_of(&self, source: u64) -> Option<SenderProgress> {
        self.0.lock().progress_of(source, clock::now())
    }

    /// The bulk joins, leaves and disconnects that have arrived from `source`, and that some shard has not applied yet.
    pub(crate) fn unapplied(&self, source: u64) -> Vec<Arc<Bulk>> {
        self.0.lock().unapplied(source)
    }

    /// Stops all links from waiting for the bulk operations of one worker or emitter feed, up to the position in
    /// `upto`.
    pub(crate) fn settle(&self, upto: Cause) {
        self.0.lock().settle(upto, clock::now());
    }

    /// Records bulk joins, leaves and disconnects of the worker or emitter feed `source` for which the wait has timed
    /// out, so that later operations now go first. Returns false if those of all senders would exceed `bytes_max`.
    pub(crate) fn overtake(&self, source: u64, bulks: &[Arc<Bulk>], bytes_max: usize) -> bool {
        self.0.lock().overtake(source, bulks, bytes_max)
    }

    /// Whether this node has stopped waiting for this bulk join, leave or disconnect, so that later operations may have
    /// been applied before it.
    pub(crate) fn is_overtaken(&self, bulk: Cause) -> bool {
        self.0.lock().is_overtaken(bulk)
    }

    /// The bulk joins, leaves and disconnects that this node has stopped waiting for, and that name one of the rooms in
    /// `later`. A later operation has changed the members of those rooms, so they may now affect other sockets.
    ///
    /// The result is grouped by the worker or emitter feed that issued them, and omits `own`.
    pub(crate) fn affected_by(&self, own: u64, later: ChangedRooms<'_>) -> Vec<(u64, Vec<Arc<Bulk>>)> {
        self.0.lock().affected_by(own, later)
    }

    /// Completes when all shards have applied the given bulk operation, or [`Causes::settle`] has ended the wait for
    /// it.
    pub(crate) async fn reached(&self, (source, position): Cause) {
        loop {
            let (progress, advanced) = {
                let mut table = self.0.lock();
                (table.progress_of(source, clock::now()), table.advanced(source))
            };
            match progress.zip(advanced).filter(|(progress, _)| progress.reached < position) {
                Some((progress, advanced)) if progress.passed < position => advanced.await,
                Some(_) => sleep(APPLIED_POLL).await,
                None => return,
            }
        }
    }

    /// Completes when a link has waited too long for a bulk join, leave or disconnect of the worker or emitter feed
    /// `source`. Adds the time waited to `lag`, which is the waiting link's total delay.
    pub(crate) async fn overdue(&self, source: u64, lag: &mut Duration) {
        let mut length = Duration::ZERO;
        while let Some(SenderProgress { passed, reached, quiet, .. }) = self.progress_of(source) {
            // `reached > passed` means that an earlier bulk operation of `source` has timed out and is still missing.
            // The link then does not wait for `REMOVAL_LAG_MAX` again.
            if length >= REMOVAL_WAIT_MAX || (quiet >= REMOVAL_QUIET && (*lag >= REMOVAL_LAG_MAX || reached > passed)) {
                return;
            }
            let since = clock::now();
            next_tick(TICK).await;
            let waited = CHARGE_MAX.min(clock::now() - since);
            length += waited;
            *lag += waited;
        }
    }
}

/// The rooms of one namespace whose members an operation changes.
#[derive(Clone, Copy)]
pub(crate) struct ChangedRooms<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) rooms: &'a [ByteString],
}

impl<'a> From<&'a Bulk> for ChangedRooms<'a> {
    fn from(bulk: &'a Bulk) -> ChangedRooms<'a> {
        ChangedRooms { namespace: &bulk.target.namespace, rooms: bulk.changed_rooms() }
    }
}

/// The handle with which a link reports its progress to [`Causes`], and waits for operations of other links. Dropping
/// it records that the link has ended.
pub(crate) struct Sender<'a> {
    causes: &'a Causes,
    source: u64,
    /// Whether a node forwards this link's operations together with their causal dependencies. Only such operations can
    /// become dependencies of others. Those on a direct TCP link cannot, because they may arrive here before the
    /// worker's own node has them.
    is_stamped: bool,
    /// Two positions (sequence numbers) in the operations that the worker or emitter feed sends to all nodes: the last
    /// one that this link has read (`collected`), and the last one that it has sent to the shards (`passed`).
    collected: u64,
    passed: u64,
    is_busy: bool,
    /// How long the link has waited for causally earlier operations since it last had no unread input.
    lag: Duration,
}

impl Sender<'_> {
    pub(crate) fn is_stamped(&self) -> bool {
        self.is_stamped
    }

    pub(crate) fn position(&self) -> u64 {
        self.collected
    }

    /// Records which node this link's worker or emitters belong to. All links from one node share one time budget for
    /// delaying other links.
    pub(crate) fn set_node(&self, node: NodeId) {
        self.causes.0.lock().set_node(self.source, node);
    }

    /// Sets whether the link has input to process. While it has, this node is the reason why the link's operations are
    /// late, so other links' waits for them do not count against the sending instance's time budget.
    pub(crate) fn set_busy(&mut self, is_busy: bool) {
        if std::mem::replace(&mut self.is_busy, is_busy) != is_busy {
            self.causes.0.lock().set_busy(self.source, is_busy, self.is_stamped, clock::now());
        }
    }

    /// Resets the total time for which the link has waited for causally earlier operations. Call it when the link has
    /// read all its input. Until then even short waits add up.
    pub(crate) fn note_drained(&mut self) {
        self.lag = Duration::ZERO;
    }

    pub(crate) fn lag_mut(&mut self) -> &mut Duration {
        &mut self.lag
    }

    /// Records a bulk join, leave or disconnect that the link will send to the shards with its next batches.
    pub(crate) fn note_removal(&self, bulk: &Arc<Bulk>) {
        self.causes.0.lock().note_removal(self.source, bulk, clock::now());
    }

    /// Records that the link's next batches for the shards include the operations up to `position`.
    pub(crate) fn collect(&mut self, position: u64) {
        self.collected = self.collected.max(position);
    }

    /// Records the operations that the link has read as causal dependencies of what this node sends next. Call it
    /// before sending them to the shards, because a client can react to them at once.
    pub(crate) fn begin_flush(&self) {
        if self.is_stamped && self.collected > self.passed {
            self.causes.note_seen(self.source, self.collected);
        }
    }

    /// Wakes the links that wait for this link's operations. Call it after sending those operations to the shards.
    pub(crate) fn end_flush(&mut self) {
        if self.collected > self.passed {
            self.passed = self.collected;
            self.causes.0.lock().note_passed(self.source, self.passed);
        }
    }

    /// Keeps in `stamp` only the causal dependencies that this link must still wait for.
    pub(crate) fn retain_missing(&self, stamp: &mut Stamp, metrics: &Metrics) {
        if !stamp.is_empty() {
            let skipped = self.causes.0.lock().retain_missing(stamp, clock::now());
            metrics.worker_causes_skipped.inc_by(skipped);
        }
    }

    /// Completes when the shards have been sent the causal dependencies in `stamp`. If an instance's operations are too
    /// late, this stops waiting for them, and all links ignore dependencies on that instance for a while.
    pub(crate) async fn wait_for(&mut self, mut stamp: Stamp, metrics: &Metrics) {
        metrics.worker_cause_waits.inc();
        let (mut length, mut tick) = (Duration::ZERO, pin!(next_tick(TICK)));
        loop {
            let since = clock::now();
            let (advanced, late) = {
                let mut table = self.causes.0.lock();
                metrics.worker_causes_skipped.inc_by(table.retain_missing(&mut stamp, since));
                // The wake-up future is created under the lock, so that it misses no change of the table.
                let Some(advanced) = stamp.first().and_then(|(source, _)| table.advanced(*source)) else { return };
                (advanced, table.late_senders(&stamp))
            };
            tokio::select! {
                biased;
                () = &mut tick => tick.set(next_tick(TICK)),
                () = advanced => {}
            }
            let waited = CHARGE_MAX.min(clock::now() - since);
            length += waited;
            let mut overdue = self.charge(late, waited);
            if length >= WAIT_MAX {
                overdue.extend(stamp.first().map(|(source, _)| *source));
            }
            overdue.into_iter().for_each(|source| self.exempt(source, metrics));
        }
    }

    /// Adds `waited` to the time for which the instances of the `late` workers and emitter feeds have delayed this
    /// node's links. Returns the members of `late` whose instance has reached the limit for such delays.
    fn charge(&mut self, mut late: Vec<u64>, waited: Duration) -> Vec<u64> {
        let free = FREE_LAG.checked_sub(self.lag);
        self.lag += waited;
        if self.lag <= FREE_LAG {
            return Vec::new();
        }
        let (mut table, now) = (self.causes.0.lock(), clock::now());
        if free.is_some() {
            table.backlog_mut().begin(now);
        }
        let since = now.checked_sub(waited.saturating_sub(free.unwrap_or_default())).unwrap_or(now);
        late.retain(|source| table.charge(*source, since, now));
        late
    }

    fn exempt(&self, source: u64, metrics: &Metrics) {
        if self.causes.0.lock().exempt(source, clock::now()) {
            metrics.worker_cause_timeouts.inc();
            warn_limited!(
                sender = %source.to_be_bytes().escape_ascii(),
                "an instance's broadcasts are late, so the events that they have caused can overtake them for a while"
            );
        }
    }
}

impl Drop for Sender<'_> {
    fn drop(&mut self) {
        self.set_busy(false);
        self.causes.0.lock().unlink(self.source, clock::now());
    }
}
