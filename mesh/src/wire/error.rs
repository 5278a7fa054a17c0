//! The error of decoding a mesh message.
//!
//! It distinguishes messages from a newer version from malformed ones.

/// A message could not be decoded. The frame is dropped and counted, and no state changes.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DecodeError {
    /// Fewer bytes than the layout needs.
    #[error("message ends early")]
    Truncated,
    /// The first byte is not a known message kind.
    #[error("unknown message kind {0:#04x}")]
    UnknownKind(u8),
    /// The layout version is newer than this build supports.
    #[error("unknown frame version {0}")]
    UnknownVersion(u8),
    /// A control message, or an enum variant inside one, that only a newer version knows.
    #[error("unknown control message")]
    UnknownControl,
    /// A name is not UTF-8 or a room key has no separator.
    #[error("malformed name")]
    MalformedName,
    /// The control body does not decode within its limit.
    #[error("malformed control message")]
    MalformedControl,
}

impl From<bytes::TryGetError> for DecodeError {
    fn from(_: bytes::TryGetError) -> DecodeError {
        DecodeError::Truncated
    }
}

impl DecodeError {
    /// Whether the message may be valid in a newer version. Such a message is skipped and does not indicate a bug.
    pub fn is_newer(&self) -> bool {
        match self {
            DecodeError::UnknownKind(_) | DecodeError::UnknownVersion(_) | DecodeError::UnknownControl => true,
            DecodeError::Truncated | DecodeError::MalformedName | DecodeError::MalformedControl => false,
        }
    }
}
