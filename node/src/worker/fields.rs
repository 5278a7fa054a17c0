//! Reads the fields of a frame.
//!
//! Invariant: a length or count that the frame claims never decides how much is allocated.

use bytes::{Buf, Bytes};
use bytestring::ByteString;
use serde::de::DeserializeOwned;

use super::{ConnId, packet::Packet};

/// The most items of a list. An item takes up to eight times as much memory as it does in the frame.
const LIST_ITEMS_MAX: u32 = 1 << 20;

/// Why a field cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum FieldError {
    #[error("it is truncated")]
    Truncated,
    #[error("it has trailing bytes")]
    Trailing,
    #[error("a string is not UTF-8")]
    Utf8,
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{0}")]
    Invalid(&'static str),
}

type Result<T> = std::result::Result<T, FieldError>;

/// The unread part of a frame. Strings and bytes are returned as slices of it.
pub(super) struct Fields(Bytes);

impl Fields {
    pub(super) fn new(bytes: Bytes) -> Fields {
        Fields(bytes)
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        self.0.try_get_u8().map_err(|_| FieldError::Truncated)
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.0.try_get_u32().map_err(|_| FieldError::Truncated)
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        let value = self.0.try_get_u64().map_err(|_| FieldError::Truncated)?;
        if value < 1 << 53 { Ok(value) } else { Err(FieldError::Invalid("a number is not below 2^53")) }
    }

    /// Reads an eight-character sender id as one number. A sender is a worker, or all the emitters of one node.
    pub(super) fn source(&mut self) -> Result<u64> {
        self.0.try_get_u64().map_err(|_| FieldError::Truncated)
    }

    pub(super) fn conn(&mut self) -> Result<ConnId> {
        self.u64().map(ConnId)
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes> {
        let length = self.u32()? as usize;
        if length <= self.0.len() { Ok(self.0.split_to(length)) } else { Err(FieldError::Truncated) }
    }

    pub(super) fn str(&mut self) -> Result<ByteString> {
        ByteString::try_from(self.bytes()?).map_err(|_| FieldError::Utf8)
    }

    /// Reads a namespace. A room's key separates it from the room's name by a zero byte, so it must not contain one.
    pub(super) fn namespace(&mut self) -> Result<ByteString> {
        let name = self.str()?;
        if name.contains('\0') { Err(FieldError::Invalid("a namespace contains a zero byte")) } else { Ok(name) }
    }

    pub(super) fn list<T>(&mut self, item: impl Fn(&mut Fields) -> Result<T>) -> Result<Vec<T>> {
        let count = self.u32()?;
        if count > LIST_ITEMS_MAX {
            return Err(FieldError::Invalid("a list has more than 2^20 items"));
        }
        (0..count).map(|_| item(self)).collect()
    }

    pub(super) fn json<T: DeserializeOwned>(&mut self) -> Result<T> {
        Ok(serde_json::from_str(&self.str()?)?)
    }

    pub(super) fn packet(&mut self) -> Result<Packet> {
        Packet::new(self.str()?, self.list(Fields::bytes)?).map_err(FieldError::Invalid)
    }

    /// Fails unless the whole frame has been read.
    pub(super) fn finish(self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(FieldError::Trailing) }
    }
}
