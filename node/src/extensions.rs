//! Features that are built on the handler API.

pub(crate) mod admin_ui;
pub(crate) mod backend;
pub(crate) mod builtin;
pub(crate) mod hooks;
pub(crate) mod redis;
