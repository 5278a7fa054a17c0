//! Variable-length integers and checksums, the building blocks of every format in this crate.
//!
//! Invariant: decoding accepts any bytes and never panics.

/// Appends `value` as a LEB128 integer.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// The number of bytes that [`put_varint`] appends.
pub(crate) fn varint_len(value: u64) -> u64 {
    u64::from((value | 1).ilog2() / 7 + 1)
}

/// Appends `value` as a zigzag-encoded difference from `base`, so that small differences of either sign are short.
pub(crate) fn put_delta(out: &mut Vec<u8>, base: u64, value: u64) {
    let delta = value.wrapping_sub(base).cast_signed();
    put_varint(out, ((delta << 1) ^ (delta >> 63)).cast_unsigned());
}

/// Appends `bytes` with a length prefix.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The CRC-32 of `parts`, continued from `seed`.
pub(crate) fn checksum(seed: u32, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

/// A length or an offset as an index into memory. It saturates, so that a lookup fails instead of wrapping.
pub(crate) fn to_usize(value: impl Into<u64>) -> usize {
    usize::try_from(value.into()).unwrap_or(usize::MAX)
}

/// Bytes that are being decoded. Every method returns `None` if they end too early or the value does not fit.
#[derive(Clone, Debug)]
pub(crate) struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Input<'a> {
        Input(bytes)
    }

    /// The bytes that have not been decoded.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.0
    }

    pub(crate) fn varint<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let (mut value, mut shift) = (0, 0);
        while shift < 64 {
            let [byte, rest @ ..] = self.0 else { return None };
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return T::try_from(value).ok();
            }
            shift += 7;
        }
        None
    }

    /// Reverses [`put_delta`].
    pub(crate) fn delta<T: TryFrom<u64>>(&mut self, base: impl Into<u64>) -> Option<T> {
        let coded: u64 = self.varint()?;
        T::try_from(base.into().wrapping_add((coded >> 1) ^ (coded & 1).wrapping_neg())).ok()
    }

    pub(crate) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    /// Reverses [`put_bytes`].
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.varint()?;
        self.take(len)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn integers_and_distances_round_trip(value: u64, base: u64, shift in 0..64_u32) {
            let value = value >> shift;
            let mut out = Vec::new();
            put_varint(&mut out, value);
            prop_assert_eq!(out.len() as u64, varint_len(value));
            put_delta(&mut out, base, value);
            let mut input = Input::new(&out);
            prop_assert_eq!((input.varint(), input.delta(base)), (Some(value), Some(value)));
            prop_assert!(input.rest().is_empty());
        }
    }
}
