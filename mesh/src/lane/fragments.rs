//! Splits a frame that exceeds [`MAX_FRAME`](super::MAX_FRAME) into fragments, and joins them again.
//!
//! The fragments of a frame are consecutive in their lane. Each states how many bytes of the frame follow it.

use bytes::{Buf, Bytes};

use super::MAX_MESSAGE;
use crate::wire::header::FrameError;

/// Bytes of a frame in one fragment.
const FRAGMENT_BYTES: usize = 256 << 10;

/// The fragments of `frame`, each with the number of bytes that follow it. They share its memory.
pub(super) fn split(mut frame: Bytes) -> impl Iterator<Item = (Bytes, u32)> {
    std::iter::from_fn(move || {
        let fragment = frame.split_to(frame.len().min(FRAGMENT_BYTES));
        // The length is at most `MAX_MESSAGE`, which fits in a `u32`.
        (!fragment.is_empty()).then(|| (fragment, u32::try_from(frame.len()).unwrap_or(u32::MAX)))
    })
}

/// The frame that a lane is receiving in fragments.
#[derive(Debug, Default)]
pub(super) struct Assembly {
    frame: Vec<u8>,
    missing: usize,
}

impl Assembly {
    /// Adds the body of a fragment, and returns the frame if it is complete.
    pub(super) fn add(&mut self, mut body: Bytes) -> Result<Option<Bytes>, FrameError> {
        let follows = body.try_get_u32().map_err(|_| FrameError::Malformed("fragment"))? as usize;
        let len = body.len().saturating_add(follows);
        if self.missing == 0 {
            if len > MAX_MESSAGE || self.frame.try_reserve_exact(len).is_err() {
                return Err(FrameError::TooLarge { len, limit: MAX_MESSAGE });
            }
        } else if len != self.missing {
            return Err(FrameError::Malformed("fragment"));
        }
        self.frame.extend_from_slice(&body);
        self.missing = follows;
        Ok((follows == 0).then(|| std::mem::take(&mut self.frame).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(follows: u32, bytes: &[u8]) -> Bytes {
        [&follows.to_be_bytes(), bytes].concat().into()
    }

    #[test]
    fn fragments_join_to_the_frame_they_were_split_from() {
        let mut assembly = Assembly::default();
        for len in [1, FRAGMENT_BYTES, FRAGMENT_BYTES + 1, 3 * FRAGMENT_BYTES] {
            let frame: Bytes = (0..=250).cycle().take(len).collect();
            let joined =
                split(frame.clone()).filter_map(|(bytes, follows)| assembly.add(body(follows, &bytes)).unwrap());
            assert!(joined.eq([frame]), "{len} bytes");
        }
    }

    #[test]
    fn lengths_that_are_missing_too_large_or_inconsistent_are_errors() {
        assert!(Assembly::default().add(Bytes::from_static(b"abc")).is_err());
        assert!(Assembly::default().add(body(u32::MAX, b"a")).is_err());
        let mut assembly = Assembly::default();
        assert_eq!(assembly.add(body(2, b"a")), Ok(None));
        assert!(assembly.add(body(2, b"b")).is_err());
    }
}
