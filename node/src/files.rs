//! Key and certificate files: `key_file`, `certificate` and `tls_pair` read them, and `file_watch` detects changes.
//! `bundle` finds the worker packages, `private_store` is the folder of an application's history, and `state_root`
//! is where such folders lie.

pub(crate) mod bundle;
pub(crate) mod certificate;
pub(crate) mod durable;
pub(crate) mod file_watch;
pub(crate) mod git_ignore;
pub(crate) mod key_file;
pub(crate) mod private_store;
pub(crate) mod state_root;
pub(crate) mod text;
pub(crate) mod tls_pair;
