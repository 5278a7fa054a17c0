//! Deletes a room's history: appends a deletion to the room's log, then gives the room a new epoch on every node.

use mesh::room::RoomKey;

use super::{
    handler::{Node, Refused},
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
        StoredHistory::of(context).delete(room).await?;
        let marks = context.tombstones.marks();
        Ok(anti_entropy::broadcast(context, marks, marks.next(room, clock::wall_ms())).await.unwrap_or_default())
    }

    /// Deletes a room's retained events of these names.
    pub(crate) async fn delete_values(&self, room: &RoomKey, names: &[String]) -> Result<(), Refused> {
        for name in names {
            StoredHistory::of(self.context()).delete(&value_log::of(room, name)).await?;
        }
        Ok(())
    }
}
