//! Publishing to a room and subscribing to it.

mod digest;
mod gaps;
mod occupancy;
mod open_slots;
mod publish;
mod subscriber;
mod subscription;
mod unacked;
mod volatile;

pub(crate) use occupancy::Desk;
pub use occupancy::News;
pub(crate) use open_slots::{OpenSlots, Slot};
pub(crate) use publish::count_from;
pub(crate) use subscriber::{Followed, Follower, Stream};
pub(crate) use unacked::Queue;
pub(crate) use volatile::expire_leases;
