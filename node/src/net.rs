//! Network code that the client port, the admin port and outgoing calls share.
//!
//! - Listeners: `dual_stack`, `proxy_protocol`, `reserved_port`, `tls_tickets`.
//! - HTTP: `http_client`, `http_syntax`, `query`, `url`.

pub(crate) mod address;
pub(crate) mod cookies;
pub(crate) mod dual_stack;
pub(crate) mod http_client;
pub(crate) mod http_syntax;
pub(crate) mod proxy_protocol;
pub(crate) mod query;
pub(crate) mod reserved_port;
pub(crate) mod tls_tickets;
pub(crate) mod url;
