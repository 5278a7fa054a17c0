//! Publishing to rooms and subscribing to them.
//!
//! Every publish goes to the owner of the room's slot, which puts it in order. The owner sends each committed frame
//! once to every node that subscribes to the room, and that node delivers it to its shards. A subscriber checks that
//! each frame follows the previous one, and fetches what it missed from the owner.
//!
//! - `publish`: one publish, from the request to the reply.
//! - `stored_ids`: deduplication across the restart of a standalone node.
//! - `volatile`: messages that need no order, and can bypass the owner.
//! - `digest`: repairs subscriptions on which owner and subscriber disagree.
//! - `occupancy`: reports rooms that become occupied or empty.

mod digest;
mod occupancy;
mod publish;
mod stored_ids;
mod volatile;

pub(crate) use digest::{handle_digest, send_digests};
pub(crate) use occupancy::Occupancy;
pub use occupancy::OccupancyChange;
pub(crate) use publish::first_oseq;
pub(crate) use stored_ids::StoredIds;
pub(crate) use volatile::{renew_lease, send_lease_updates};
