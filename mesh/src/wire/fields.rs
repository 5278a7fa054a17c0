//! Readers and writers of the variable-length fields in hand-encoded messages.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;

use super::error::DecodeError;

/// Checks that the bytes hold a header of `len` bytes, and reads its first two: the kind and the version.
#[inline]
pub(super) fn begin_header(bytes: &mut Bytes, len: usize, kind: u8, version: u8) -> Result<(), DecodeError> {
    if bytes.len() < len {
        return Err(DecodeError::Truncated);
    }
    match (bytes.get_u8(), bytes.get_u8()) {
        (other, _) if other != kind => Err(DecodeError::UnknownKind(other)),
        (_, other) if other != version => Err(DecodeError::UnknownVersion(other)),
        _ => Ok(()),
    }
}

/// Splits off the next `len` bytes.
pub(crate) fn take(bytes: &mut Bytes, len: usize) -> Result<Bytes, DecodeError> {
    if bytes.len() < len { Err(DecodeError::Truncated) } else { Ok(bytes.split_to(len)) }
}

/// Splits off the next `len` bytes, which must be UTF-8.
pub(crate) fn take_text(bytes: &mut Bytes, len: usize) -> Result<ByteString, DecodeError> {
    ByteString::try_from(take(bytes, len)?).map_err(|_| DecodeError::MalformedName)
}

/// Reads a name: `len u16 | UTF-8 bytes`.
pub(super) fn take_name(bytes: &mut Bytes) -> Result<ByteString, DecodeError> {
    let len = bytes.try_get_u16()?;
    take_text(bytes, usize::from(len))
}

/// Writes a name as `len u16 | bytes`, truncating it if its length does not fit.
pub(crate) fn put_name(out: &mut BytesMut, name: &[u8]) {
    let name = &name[..name.len().min(usize::from(u16::MAX))];
    out.put_u16(u16::try_from(name.len()).unwrap_or(u16::MAX));
    out.put_slice(name);
}
