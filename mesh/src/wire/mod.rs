//! The wire format between nodes: link frames (`header`, `control`) and application messages (the other modules).
//!
//! Decoders are pure, never panic, and allocate no more than a stated limit whatever a length field claims. An encoding
//! never changes; only new types and versions are added.
//!
//! The first byte of a lane message is its kind:
//!
//! | Byte | Message | Module |
//! |---|---|---|
//! | 0x20 | room frame | `message` |
//! | 0x21 | control message | `message` |
//! | 0x22 | event for one socket | `direct` |
//! | 0x23, 0x24 | broadcast with acks, and its reports | `survey` |
//! | 0x25 | frame for the replica | `message` |
//! | 0x26 | store notice | `notice` |

pub mod address;
pub(crate) mod control;
pub mod direct;
pub(crate) mod edit;
mod error;
pub(crate) mod fields;
pub mod forward;
pub(crate) mod header;
pub mod message;
pub(crate) mod notice;
pub mod presence;
pub mod request;
pub(crate) mod rewrite;
pub mod sockets;
pub mod survey;
mod tags;
pub mod term;
