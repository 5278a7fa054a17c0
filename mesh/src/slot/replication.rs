//! Replication of a slot from its owner to its replica.
//!
//! At the start of a term, the owner sends the replica its committed offset. A replica whose log agrees keeps it, and
//! any other starts an empty log at that offset. From then on the owner sends every new frame, and commits it when the
//! replica has acknowledged it. Older frames are fetched in the background. A replica can take over only when it has
//! all of them.
//!
//! - `owner`: announces the term and resends lost frames. The path of a new frame is in `pubsub::publish`.
//! - `replica`: stores, acknowledges and commits the owner's frames.
//! - `backfill`: fetches older frames, and reconciles frames that a disk holds from earlier terms.

mod backfill;
mod owner;
mod replica;

#[cfg(fuzzing)]
pub(crate) use backfill::assert_one_page;
pub(crate) use backfill::{Backfill, RoomsPage, accept_store_loss, serve_page, serve_scanned, take_frame};
pub(crate) use owner::Owner;
