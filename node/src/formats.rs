//! The formats of names, ids and payloads.
//!
//! - Names and ids: `names`, `conn_key`, `sid_keys`, `marked_pid`.
//! - Payloads: `envelope`, `head`, `positions`, `base64_bytes`.
//! - Tables with those as keys: `maps`.

pub(crate) mod base64_bytes;
pub(crate) mod conn_key;
pub(crate) mod envelope;
pub(crate) mod head;
pub(crate) mod maps;
pub(crate) mod marked_pid;
pub(crate) mod names;
pub(crate) mod positions;
pub(crate) mod sid_keys;
