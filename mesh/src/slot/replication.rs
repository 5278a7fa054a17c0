//! Replication of a slot from its owner to its replica.

mod backfill;
mod owner;
mod replica;

#[cfg(fuzzing)]
pub(crate) use backfill::assert_one_page;
pub(crate) use backfill::{Backfill, RoomsPage, accept_store_loss, put_frame, serve_page, serve_scanned, take_frame};
pub(crate) use owner::Owner;
