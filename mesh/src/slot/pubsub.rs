//! Publishing to rooms and subscribing to them.
//!
//! Every publish goes to the owner of the room's slot, which puts it in order. The owner sends each committed frame
//! once to every node that subscribes to the room, and that node delivers it to its shards. A subscriber checks that
//! each frame follows the previous one, and fetches what it missed from the owner.
//!
//! - `publish`: one publish, from the request to the reply.
//! - `open_slots`: the table of slots, each either owned or subscribed to.
//! - `subscriber`, `unacked`: a slot that another node owns, with its subscriptions and its forwarded publishes.
//! - `stored_ids`: deduplication across the restart of a standalone node.
//! - `volatile`: messages that need no order, and can bypass the owner.
//! - `digest`: repairs subscriptions on which owner and subscriber disagree.
//! - `occupancy`: reports rooms that become occupied or empty.

mod digest;
mod occupancy;
mod open_slots;
mod publish;
mod stored_ids;
mod subscriber;
mod unacked;
mod volatile;

pub(crate) use digest::handle_digest;
pub(crate) use occupancy::Occupancy;
pub use occupancy::OccupancyChange;
pub(crate) use open_slots::{OpenSlots, Slot};
pub(crate) use publish::first_oseq;
pub(crate) use stored_ids::StoredIds;
#[cfg(test)]
pub(crate) use subscriber::Subscription;
pub(crate) use subscriber::{Leftovers, Stream, Subscribed, Subscriber};
pub(crate) use unacked::PublishQueue;
pub(crate) use volatile::{renew_lease, send_lease_updates};
