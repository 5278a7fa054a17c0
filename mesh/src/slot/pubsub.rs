//! Publishing to a room and subscribing to it.

mod digest;
mod occupancy;
mod open_slots;
mod publish;
mod subscriber;
mod unacked;
mod volatile;

pub(crate) use digest::handle_digest;
pub use occupancy::News;
pub(crate) use occupancy::Occupancy;
pub(crate) use open_slots::{OpenSlots, Slot};
pub(crate) use publish::count_from;
#[cfg(test)]
pub(crate) use subscriber::Followed;
pub(crate) use subscriber::{Follower, Leftovers, Stream, Subscribed};
pub(crate) use unacked::Queue;
pub(crate) use volatile::{renew_lease, say_leases};
