//! Requests that have no reply yet, and the bounded queues in which they wait.
//!
//! - `publishes`: local publishes that wait for an owner.
//! - `requester`: joins and history requests.
//! - `backlog`: the requests that an owner cannot serve yet.

mod backlog;
pub(super) mod publishes;
mod requester;

pub(crate) use backlog::{Backlog, DeferredRequest};
pub(crate) use publishes::{PublishQueue, is_overdue};
pub(crate) use requester::{PendingJoin, PendingPage, Requester};
