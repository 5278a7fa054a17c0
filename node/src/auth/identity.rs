//! The identity of a socket's client.
//!
//! Invariant: an anonymous socket stores no `Identity`, so it needs no memory for one.

use std::sync::Arc;

use bytestring::ByteString;
use serde_json::value::RawValue;

use crate::{
    formats::names,
    policy::{Capability, USER_ROOM},
};

/// Maximum size of the `info` that other clients see, since every presence notice carries it. A larger one is stored
/// but not shown.
pub const INFO_BYTES_MAX: usize = names::INFO_BYTES_MAX;

/// The user and metadata of a socket's client. The default is anonymous.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    pub(crate) user: Option<ByteString>,
    pub(crate) info: Option<Box<RawValue>>,
    /// Application data, which is never shown to clients.
    pub(crate) data: Option<Box<RawValue>>,
    /// The token's claims other than the user name, or `None` if the client sent no token.
    pub(crate) grant: Option<Arc<Grant>>,
    /// When the client's login session with the application expires, in Unix seconds. It applies instead of, or in
    /// addition to, a token's expiry.
    pub(crate) until: Option<u64>,
    /// When a worker set the user and `info`, in Unix microseconds, or 0.
    pub(crate) named_us: u64,
}

/// The claims of a token other than the user name.
#[derive(Debug)]
pub(crate) struct Grant {
    /// The token's expiry in Unix seconds.
    pub(crate) expires_at: u64,
    /// When the token was issued, in Unix seconds, if it has that claim.
    pub(crate) issued_at: Option<u64>,
    /// The token's unique id.
    pub(crate) token: Option<String>,
    /// The rooms that the client joins automatically.
    pub(crate) rooms: Box<[String]>,
    pub(crate) capabilities: Box<[Capability]>,
}

impl Identity {
    /// Creates the identity of a named user. All sockets with the same name belong to the same user.
    pub fn user(name: impl Into<ByteString>) -> Identity {
        Identity { user: Some(name.into()), ..Identity::default() }
    }

    /// Adds public metadata, which other clients see next to the user name.
    #[must_use]
    pub fn with_info(self, info: Box<RawValue>) -> Identity {
        Identity { info: Some(info), ..self }
    }

    /// Attaches private data for the handler; see [`Socket::data`](crate::handler::Socket::data).
    #[must_use]
    pub fn with_data(self, data: Box<RawValue>) -> Identity {
        Identity { data: Some(data), ..self }
    }

    /// The user's room, which holds all sockets of that user.
    pub(crate) fn room(&self) -> Option<String> {
        self.user.as_deref().filter(|user| !user.is_empty()).map(|user| format!("{USER_ROOM}{user}"))
    }

    /// The public metadata, if it is within `INFO_BYTES_MAX`.
    pub(crate) fn public_info(&self) -> Option<&RawValue> {
        self.info.as_deref().filter(|info| info.get().len() <= INFO_BYTES_MAX)
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.user.as_deref().filter(|user| !user.is_empty())
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.user.is_none() && self.info.is_none() && self.data.is_none() && self.expires_at().is_none()
    }

    /// When the token or session expires, in Unix seconds, or `None` if neither does.
    pub(crate) fn expires_at(&self) -> Option<u64> {
        self.grant.as_deref().map(|grant| grant.expires_at).into_iter().chain(self.until).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_is_public_only_up_to_a_kilobyte() {
        let with = |bytes: usize| {
            let text = format!("\"{}\"", "x".repeat(bytes - 2));
            Identity::user("ada").with_info(RawValue::from_string(text).unwrap())
        };
        assert_eq!(with(1_024).public_info().map(|info| info.get().len()), Some(1_024));
        let long = with(1_025);
        assert!(long.public_info().is_none() && long.info.is_some(), "oversized info is stored but not shown");
    }
}
