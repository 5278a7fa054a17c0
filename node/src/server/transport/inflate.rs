//! Decompresses one `permessage-deflate` message from a client (RFC 7692, 7.2.2), in steps.
//!
//! Invariants:
//! - The output is checked against the size limit while it grows, and never exceeds it by more than one byte.
//! - The work of a step is bounded, whatever the input. Both input and output count, because empty blocks cost time
//!   without producing anything.
//! - A message can refer to nothing from an earlier one, so the decompressor can serve any client next.

use bytes::Bytes;
use flate2::{Decompress, DecompressError, FlushDecompress, Status};

/// Follows every message: the flush marker that the sender removed, and an empty final block. A message that ends
/// inside a block therefore does not reach the end of the stream.
const TRAILER: [u8; 9] = [0, 0, 0xff, 0xff, 1, 0, 0, 0xff, 0xff];
/// The most bytes that one call of the decompressor reads, and writes.
const INPUT_BYTES: usize = 2 * 1024;
const OUTPUT_BYTES: usize = 32 * 1024;
/// In the worst case, a byte of input costs at least as much time as this many bytes of output.
const INPUT_COST: usize = 128;
/// How far back a block can refer.
const WINDOW_BYTES: u16 = 32 * 1024;
/// Continuing after a final block copies a window. A message may cause that this often, and once more per KiB of output.
const RESTARTS_MAX: usize = 64;

/// The most bytes that a message of `size` bytes takes when it is compressed: a fixed Huffman code has up to nine bits
/// for a byte, and each block has a header.
pub(super) fn compressed_size_max(size: usize) -> usize {
    size.saturating_add(size / 8 + size / 64 + 64)
}

/// The work that a reader may do before it yields to other clients, in bytes of output.
#[derive(Debug)]
pub(super) struct Budget(usize);

impl Default for Budget {
    fn default() -> Budget {
        Budget(1 << 20)
    }
}

impl Budget {
    fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InflateError {
    TooLarge,
    /// The input is not a complete DEFLATE stream.
    Corrupt,
}

/// A message that is being decompressed.
pub(super) struct Inflation {
    decompressor: Decompress,
    input: Bytes,
    /// The bytes consumed of the input and the trailer.
    read: usize,
    output: Vec<u8>,
    restarts: usize,
}

impl Inflation {
    /// Prepares to decompress `input`, reusing a `spare` decompressor if there is one.
    pub(super) fn new(input: Bytes, spare: Option<Decompress>) -> Inflation {
        let mut decompressor = spare.unwrap_or_else(|| Decompress::new(false));
        decompressor.reset(false);
        Inflation { decompressor, input, read: 0, output: Vec::new(), restarts: 0 }
    }

    /// The size of the compressed message, and of the output so far.
    pub(super) fn sizes(&self) -> (usize, usize) {
        (self.input.len(), self.output.len())
    }

    /// Decompresses until the message is complete or `budget` is spent. Returns whether it is complete.
    ///
    /// # Errors
    /// The message is larger than `max` bytes, or corrupt.
    pub(super) fn step(&mut self, max: usize, budget: &mut Budget) -> Result<bool, InflateError> {
        // Some clients send an empty message without any block.
        if self.input.is_empty() {
            return Ok(true);
        }
        while !budget.is_spent() {
            let (read, start) = (self.read, self.output.len());
            let rest = self.input.get(read..).filter(|rest| !rest.is_empty());
            let rest = rest.unwrap_or_else(|| &TRAILER[read - self.input.len()..]);
            let space = (8 * self.input.len()).max(start).min(OUTPUT_BYTES).min(max.saturating_sub(start)) + 1;
            self.output.resize(start + space, 0);
            let input = &rest[..rest.len().min(INPUT_BYTES)];
            let (status, consumed, written) = decompress(&mut self.decompressor, input, &mut self.output[start..]);
            self.read += consumed;
            self.output.truncate(start + written);
            let work = consumed * INPUT_COST + written;
            budget.0 = budget.0.saturating_sub(work);
            match status {
                _ if self.output.len() > max => return Err(InflateError::TooLarge),
                Ok(Status::StreamEnd) if self.is_at_end() => return Ok(true),
                Ok(Status::StreamEnd) if self.read < self.input.len() => self.restart(budget)?,
                Ok(Status::Ok | Status::BufError) if work > 0 => {}
                Ok(_) | Err(_) => return Err(InflateError::Corrupt),
            }
        }
        Ok(false)
    }

    /// Returns the complete message, and the decompressor for reuse.
    pub(super) fn finish(mut self) -> (Bytes, Decompress) {
        // Queues count the length of a message, so it must not hold more memory than that.
        self.output.shrink_to_fit();
        (self.output.into(), self.decompressor)
    }

    /// Prepares for the blocks after a final one (RFC 7692, 7.2.1). They may refer to earlier output, which a reset
    /// discards, so the decompressor reads that output again as a stored block.
    fn restart(&mut self, budget: &mut Budget) -> Result<(), InflateError> {
        self.restarts += 1;
        if self.restarts > RESTARTS_MAX + self.output.len() / 1024 {
            return Err(InflateError::Corrupt);
        }
        budget.0 = budget.0.saturating_sub(WINDOW_BYTES.into());
        let length = u16::try_from(self.output.len()).unwrap_or(u16::MAX).min(WINDOW_BYTES);
        let window = &self.output[self.output.len() - usize::from(length)..];
        let block = [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), window].concat();
        self.decompressor.reset(false);
        let (_, read, written) = decompress(&mut self.decompressor, &block, &mut vec![0; block.len()]);
        if (read, written) == (block.len(), window.len()) { Ok(()) } else { Err(InflateError::Corrupt) }
    }

    /// Whether the stream may end here. A sender that ends it with a final block of its own adds one byte of padding
    /// (RFC 7692, 7.2.3.4), or none. That block may also be the empty one that the flush marker completes.
    fn is_at_end(&self) -> bool {
        let length = self.input.len();
        [length - 1, length, length + 4, length + TRAILER.len()].contains(&self.read)
    }
}

/// Returns the decompressor's status, and the numbers of bytes that it has read and written.
fn decompress(
    decompressor: &mut Decompress,
    input: &[u8],
    output: &mut [u8],
) -> (Result<Status, DecompressError>, usize, usize) {
    let (read, written) = (decompressor.total_in(), decompressor.total_out());
    let status = decompressor.decompress(input, output, FlushDecompress::None);
    let size = |bytes| usize::try_from(bytes).unwrap_or_default();
    (status, size(decompressor.total_in() - read), size(decompressor.total_out() - written))
}

#[cfg(test)]
mod tests {
    use flate2::{Compress, Compression, FlushCompress};
    use proptest::prelude::*;

    use super::*;

    fn deflate(message: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(2 * message.len() + 256);
        Compress::new(Compression::fast(), false).compress_vec(message, &mut out, FlushCompress::Sync).unwrap();
        out.strip_suffix(&TRAILER[..4]).unwrap().to_vec()
    }

    /// Returns the message and the number of steps that it took.
    fn inflate(input: &[u8], max: usize) -> Result<(Bytes, usize), InflateError> {
        let (mut inflation, mut steps) = (Inflation::new(Bytes::copy_from_slice(input), None), 1);
        loop {
            let step = inflation.step(max, &mut Budget::default());
            assert!(inflation.sizes().1 <= max + 1);
            if step? {
                return Ok((inflation.finish().0, steps));
            }
            steps += 1;
        }
    }

    #[test]
    fn the_examples_of_the_rfc_are_decoded() {
        for input in [
            &b"\xf2\x48\xcd\xc9\xc9\x07\x00"[..],
            b"\x00\x05\x00\xfa\xffHello\x00",
            b"\xf3\x48\xcd\xc9\xc9\x07\x00\x00",
            b"\xf2\x48\x05\x00\x00\x00\xff\xff\xca\xc9\xc9\x07\x00",
        ] {
            assert_eq!(inflate(input, 5), Ok(("Hello".into(), 1)), "{input:?}");
            assert_eq!(inflate(input, 4), Err(InflateError::TooLarge), "{input:?}");
        }
        assert_eq!([inflate(b"\x00", 0), inflate(b"", 0)], [Ok((Bytes::new(), 1)), Ok((Bytes::new(), 1))]);
    }

    #[test]
    fn blocks_after_a_final_one_can_refer_to_its_output() {
        // The RFC's "Hello" in a final block, and its "Hello" that refers to the five bytes before it.
        let input = b"\xf3\x48\xcd\xc9\xc9\x07\x00\xf2\x00\x11\x00\x00";
        assert_eq!(inflate(input, 10), Ok(("HelloHello".into(), 1)));
        assert_eq!(inflate(input, 9), Err(InflateError::TooLarge));
    }

    #[test]
    fn empty_final_blocks_are_limited() {
        let input = |count| [&b"\x03\x00".repeat(count)[..], &deflate(b"a")].concat();
        assert!(inflate(&input(RESTARTS_MAX), 1).is_ok_and(|(message, steps)| message == "a" && steps > 1));
        assert_eq!(inflate(&input(RESTARTS_MAX + 1), 1), Err(InflateError::Corrupt));
    }

    #[test]
    fn a_truncated_or_overlong_stream_is_corrupt() {
        for input in [&b"\x00\x05\x00\xfa\xffHel"[..], b"\xf3\x48\xcd\xc9\xc9\x07\x00\x00more", b"\x07"] {
            assert_eq!(inflate(input, 100), Err(InflateError::Corrupt), "{input:?}");
        }
    }

    #[test]
    fn long_output_and_long_input_both_take_several_steps() {
        let zeros = deflate(&vec![0; 3 << 20]);
        assert!(inflate(&zeros, 3 << 20).is_ok_and(|(message, steps)| message.len() == 3 << 20 && steps >= 3));
        assert_eq!(inflate(&zeros, 1_000), Err(InflateError::TooLarge));
        let empty_blocks = [&b"\x00\x00\x00\xff\xff".repeat(8_000)[..], b"\x00"].concat();
        assert!(inflate(&empty_blocks, 100).is_ok_and(|(message, steps)| message.is_empty() && steps >= 4));
    }

    proptest! {
        #[test]
        fn a_message_is_decoded_exactly_if_it_fits(message in prop::collection::vec(0..3_u8, 1..5_000)) {
            let input = deflate(&message);
            prop_assert_eq!(inflate(&input, message.len() - 1), Err(InflateError::TooLarge));
            prop_assert_eq!(inflate(&input, message.len()).unwrap().0, message);
        }

        #[test]
        fn any_input_ends_within_the_limit(input in prop::collection::vec(any::<u8>(), 0..200), max in 0..2_000_usize) {
            prop_assert!(inflate(&input, max).ok().is_none_or(|(message, _)| message.len() <= max));
        }
    }
}
