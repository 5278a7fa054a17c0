//! Lists the rooms that have a damaged record on any node.
//!
//! A backup needs the list, because a room without an intact message has no frame that could report the loss. Earlier
//! versions refuse the request.

use std::{collections::BTreeSet, time::Duration};

use mesh::{Responder, room::RoomKey};
use persistence::Store;

use super::KIND;
use crate::state::NodeState;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The most rooms that one node lists.
const ROOMS_MAX: usize = 1_000;

/// A namespace and a room.
type Names = (String, String);

/// The damaged rooms of this node and of the peers that reply.
pub(crate) async fn damaged_rooms(node: &NodeState) -> BTreeSet<Names> {
    let mut rooms = list(&node.store);
    let replies = node.peer_call(KIND, &[], REQUEST_TIMEOUT).query_all::<Vec<Names>>(&node.live_peers()).await;
    rooms.extend(replies.into_iter().flatten());
    rooms
}

/// Replies from another thread, because the list waits for a lock of the store.
pub(super) fn serve(store: &Store, responder: Responder) {
    let store = store.clone();
    tokio::task::spawn_blocking(move || responder.answer(serde_json::to_vec(&list(&store)).unwrap_or_default().into()));
}

fn list(store: &Store) -> BTreeSet<Names> {
    let damaged = store.damaged_slots().into_keys().flat_map(|slot| store.damaged(slot));
    let mut rooms = BTreeSet::new();
    for room in damaged.filter_map(|damage| RoomKey::from_bytes(damage.room)) {
        rooms.insert((room.namespace().to_owned(), room.room().to_owned()));
        if rooms.len() == ROOMS_MAX {
            break;
        }
    }
    rooms
}
