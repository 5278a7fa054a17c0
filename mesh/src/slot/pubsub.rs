//! Publishing to a room and subscribing to it.

mod digest;
mod occupancy;
mod open_slots;
mod publish;
mod subscriber;
mod subscription;
mod unacked;
mod volatile;

pub use occupancy::News;
pub(crate) use occupancy::Occupancy;
pub(crate) use open_slots::{OpenSlots, Slot};
pub(crate) use publish::count_from;
#[cfg(test)]
pub(crate) use subscriber::Followed;
pub(crate) use subscriber::{Follower, Leftovers, Stream, Subscribed};
pub(crate) use unacked::Queue;
pub(crate) use volatile::say_leases;
