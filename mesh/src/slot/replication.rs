//! Replication of a slot from its owner to its replica.

mod backfill;
mod owner;
mod replica;

#[cfg(fuzzing)]
pub(crate) use backfill::assert_one_page;
pub(crate) use backfill::{Offer, Requests, RoomsPage, put_frame, take_frame};
pub(crate) use owner::Owner;
