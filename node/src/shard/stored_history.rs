//! Operations on the cluster's stored history, for tasks on any thread: scans, restores, deletions and edits.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use mesh::{
    room::RoomKey,
    slot::{History, Position, Scan},
    wire::message::{Frame, Refusal},
};
use tokio::{sync::mpsc, time::sleep};

use super::{
    context::Context,
    message::{AdminMessage, Message, StoredReply, StoredRequest},
};
use crate::{
    formats::envelope,
    policy::{
        refusal::{Code, Refused},
        value_log,
    },
    runtime::{clock, pressure::Level},
    state::{anti_entropy, health::Condition},
};

/// How long an edit waits for a failover, a sort or other edits of its message.
const EDIT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(20);

/// A view of a node for these operations.
#[derive(Clone, Copy)]
pub(crate) struct StoredHistory<'a>(&'a Context);

impl<'a> StoredHistory<'a> {
    pub(crate) fn of(context: &'a Context) -> StoredHistory<'a> {
        StoredHistory(context)
    }

    /// The slots that may have history.
    pub(crate) async fn slots(self) -> Result<BTreeSet<u16>, Refused> {
        let mut all = BTreeSet::new();
        // The first slots belong to one shard each.
        for slot in (0..mesh::SLOTS).take(self.0.shards.len()) {
            if let (StoredReply::Slots(slots), _) = self.call(slot, StoredRequest::ListSlots).await? {
                all.extend(slots);
            }
        }
        Ok(all)
    }

    pub(crate) async fn scan(self, slot: u16, scan: Scan) -> Result<History, Refused> {
        let (reply, _) = self.call(slot, StoredRequest::Scan(slot, scan)).await?;
        if let StoredReply::Page(page) = reply { Ok(page) } else { Err(Refusal::Internal.into()) }
    }

    /// Appends frames from a backup to their slot. Returns how many of the first ones are committed: at least one.
    pub(crate) async fn restore(self, slot: u16, frames: Vec<Frame>) -> Result<usize, Refused> {
        Ok(self.call(slot, StoredRequest::Restore(frames)).await?.1)
    }

    /// Deletes a room's history, and gives the room a new epoch. Returns the names of the nodes that have not confirmed
    /// that epoch.
    pub(crate) async fn delete(self, room: &RoomKey) -> Result<Vec<String>, Refused> {
        self.delete_values(room, &self.0.workers.retained_names().known()).await?;
        self.send(room.slot(), StoredRequest::Delete(room.clone())).await?;
        let marks = self.0.tombstones.marks();
        Ok(anti_entropy::broadcast(self.0, marks, marks.next(room, clock::wall_ms())).await.unwrap_or_default())
    }

    /// Deletes a room's retained events (`replay.retain`) that have these event names.
    pub(crate) async fn delete_values(self, room: &RoomKey, names: &[String]) -> Result<(), Refused> {
        self.check_erasable()?;
        for log in names.iter().map(|name| value_log::of(room, name)) {
            self.send(log.slot(), StoredRequest::Delete(log)).await?;
        }
        Ok(())
    }

    /// Gives the message at a position the payload `content`, or removes it. Returns `false` if there is no such
    /// message. Removing it again succeeds, so that a caller can repeat a request that timed out.
    pub(crate) async fn edit(self, room: &RoomKey, at: (&str, u64), content: Option<Bytes>) -> Result<bool, Refused> {
        self.0.names.room(room.room()).map_err(Refused::bad_request)?;
        self.check_erasable()?;
        let deadline = clock::now() + EDIT_TIMEOUT;
        loop {
            match self.try_edit(room, at, content.clone()).await {
                Err(why) if why.code == Code::Overloaded && clock::now() < deadline => sleep(RETRY).await,
                result => return result,
            }
        }
    }

    /// Fails while all instances of a cluster are stopping. One that has already stopped would miss the erasure, and
    /// would show the events after its restart (`state::withheld`).
    fn check_erasable(self) -> Result<(), Refused> {
        let Some(mesh) = self.0.mesh.as_ref().filter(|_| self.0.health.is(Condition::Draining)) else { return Ok(()) };
        if self.0.withheld.had_peers() && mesh.view().members.iter().all(|member| member.node == self.0.node) {
            return Err(Refused::new(
                Code::Draining,
                "all instances are shutting down; repeat this after their restart",
            ));
        }
        Ok(())
    }

    async fn try_edit(
        self,
        room: &RoomKey,
        (epoch, offset): (&str, u64),
        content: Option<Bytes>,
    ) -> Result<bool, Refused> {
        let History { lineage, head, mut frames, gap, .. } = self.scan(room.slot(), Scan::message(offset)).await?;
        if gap {
            return Err(Refusal::BUSY.into());
        }
        let epoch = envelope::lineage(epoch).map(|epoch| epoch ^ self.0.tombstones.epoch_mask(room));
        // A message from an earlier epoch also has its offset in the present one.
        frames.retain(|frame| {
            frame.room == *room && frame.n == offset && [Some(lineage), Some(frame.lineage)].contains(&epoch)
        });
        let Some(message) = frames.pop().filter(|frame| !frame.is_deletion()) else { return Ok(false) };
        if message.is_removed() {
            return Ok(content.is_none());
        }
        self.call(room.slot(), StoredRequest::Edit { message, read_at: Position { lineage, n: head }, content })
            .await?;
        Ok(true)
    }

    /// Like [`StoredHistory::send`], but refuses while the node is overloaded.
    async fn call(self, slot: u16, request: StoredRequest) -> Result<(StoredReply, usize), Refused> {
        if self.0.mailbox_of_slot(slot).is_full() || self.0.pressure.level() >= Level::Publishes {
            return Err(Refusal::BUSY.into());
        }
        Ok(self.send(slot, request).await?)
    }

    /// Sends a request to the shard that runs `slot`. Returns the last successful reply and the number of successful
    /// ones.
    async fn send(self, slot: u16, request: StoredRequest) -> Result<(StoredReply, usize), Refusal> {
        let expected = if let StoredRequest::Restore(frames) = &request { frames.len().max(1) } else { 1 };
        let (replies, mut receiver) = mpsc::channel(expected);
        self.0.mailbox_of_slot(slot).send(Message::Admin(AdminMessage::Stored { request, replies }));
        let (mut last, mut count, mut refusal) = (None, 0, None);
        while let Some(reply) = receiver.recv().await {
            match reply {
                StoredReply::Refused(why) => refusal = refusal.or(Some(why)),
                StoredReply::Slots(_) | StoredReply::Page(_) | StoredReply::Committed => {
                    (last, count) = (Some(reply), count + 1);
                }
            }
        }
        last.map(|last| (last, count)).ok_or(refusal.unwrap_or(Refusal::Timeout))
    }
}
