//! Building blocks that hold no node state.
//!
//! - Time and pacing: `clock`, `rate`, `pace`.
//! - Threads and memory: `runtime`, `mailbox`, `pressure`.
//! - Names and encodings: `names`, `conn_key`, `sid_keys`, `envelope`.
//! - Network and HTTP: `dual_stack`, `http_client`, `http_syntax`, `proxy_protocol`, `query`, `url`.
//! - Key and certificate files: `key_file`, `certificate`, `tls_pair`, `file_watch`.
//! - Logging and safe output of client text: `log_limit`, `log_queue`, `terminal`.

pub(crate) mod base64_bytes;
pub(crate) mod certificate;
pub(crate) mod clock;
pub(crate) mod conn_key;
pub(crate) mod dual_stack;
pub(crate) mod envelope;
pub(crate) mod file_watch;
pub(crate) mod http_client;
pub(crate) mod http_syntax;
pub(crate) mod key_file;
pub(crate) mod log_limit;
pub(crate) mod log_queue;
pub(crate) mod mailbox;
pub(crate) mod names;
pub(crate) mod pace;
pub(crate) mod positions;
pub(crate) mod pressure;
pub(crate) mod proxy_protocol;
pub(crate) mod query;
pub(crate) mod rate;
pub(crate) mod runtime;
pub(crate) mod sid_keys;
pub(crate) mod terminal;
pub(crate) mod tls_pair;
pub(crate) mod url;
