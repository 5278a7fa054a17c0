//! Optional features that connect a node to other systems. They are built on the handler API.
//!
//! Two are handlers that wrap the embedding program's handler:
//! - `admin_ui` serves the Socket.IO Admin UI in a namespace of its own.
//! - `hooks` passes to the application backend the decisions that the embedding program does not make.
//!
//! Two run on their own threads: `backend` makes the hook calls and sends webhooks, and `redis` is the Redis bridge.

pub(crate) mod admin_ui;
pub(crate) mod backend;
pub(crate) mod hooks;
pub(crate) mod redis;
