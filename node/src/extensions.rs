//! Features that are built on the handler API.
//!
//! Three are handlers that wrap the embedding program's handler. From the outside in:
//! - `admin_ui` serves the Socket.IO Admin UI in a namespace of its own.
//! - `builtin` handles the `room:*` events.
//! - `hooks` passes to the application backend the decisions that the embedding program does not make.
//!
//! Two run on their own threads: `backend` makes the hook calls and sends webhooks, and `redis` is the Redis bridge.

pub(crate) mod admin_ui;
pub(crate) mod backend;
pub(crate) mod builtin;
pub(crate) mod hooks;
pub(crate) mod redis;
