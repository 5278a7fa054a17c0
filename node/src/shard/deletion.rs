//! Deletes a room's history: appends a deletion to the room's log, then gives the room a new epoch on every node.
//!
//! Invariant: while a node of an earlier version is linked, the deletion is a tombstone, which that version applies.

use mesh::room::RoomKey;

use super::{
    handler::{Code, Node, Page, Refused},
    stored_history::StoredHistory,
};
use crate::{policy::value_log, runtime::clock, state::anti_entropy};

impl Node {
    /// Deletes a room's history. Returns the names of the nodes that have not confirmed the room's new epoch.
    ///
    /// # Errors
    /// As for a publish.
    pub(crate) async fn delete_history(&self, room: &RoomKey) -> Result<Vec<String>, Refused> {
        let context = self.context();
        self.delete_values(room, &context.workers.retained_names().known()).await?;
        if !StoredHistory::of(context).try_delete(room).await? {
            return self.add_tombstone(room).await;
        }
        let marks = context.tombstones.marks();
        Ok(anti_entropy::broadcast(context, marks, marks.next(room, clock::wall_ms())).await.unwrap_or_default())
    }

    /// Deletes a room's retained events of these names. A cluster with a node that cannot do so has never stored any.
    pub(crate) async fn delete_values(&self, room: &RoomKey, names: &[String]) -> Result<(), Refused> {
        for name in names {
            StoredHistory::of(self.context()).try_delete(&value_log::of(room, name)).await?;
        }
        Ok(())
    }

    async fn add_tombstone(&self, room: &RoomKey) -> Result<Vec<String>, Refused> {
        let (context, emitter) = (self.context(), self.of(room.namespace()).to(room.room()));
        // Take the time from the room's messages, so that later ones survive even if this node's clock is ahead. It
        // must exceed that of the previous tombstone, so that the epoch changes.
        let newest = emitter.history(Page { limit: 1_000, since: None, reverse: true }).await?;
        let times = newest.items.iter().map(|item| item.time_ms);
        let until_ms = times.fold(context.tombstones.deleted_before(room), u64::max) + 1;
        let tombstone = (room.namespace().to_owned(), room.room().to_owned(), until_ms);
        let unconfirmed = anti_entropy::broadcast(context, &*context.tombstones, tombstone).await;
        unconfirmed.ok_or_else(|| Refused::new(Code::LimitReached, "too many rooms have deleted history"))
    }
}
