//! Tracks whether a client's WebSocket stream (RFC 6455, 5.2) is between messages or inside a message.
//!
//! Invariants:
//! - Only frame types and lengths are read here. Validation, copying and unmasking are left to the parser.
//! - The result does not depend on how the stream is split into reads.

/// The size of the masking key between a client frame's header and its payload.
const MASK: u64 = 4;

/// The bit RSV1, which marks the first frame of a compressed message (RFC 7692, 6).
const COMPRESSED: u8 = 0x40;
const OPCODE: u8 = 0x0f;
const TEXT: u8 = 1;
const BINARY: u8 = 2;

/// How a client has encoded a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Uncompressed,
    CompressedText,
    CompressedBinary,
}

/// The position within a stream of WebSocket frames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FrameTracker {
    /// The bytes of the next frame header received so far.
    header: [u8; 10],
    header_len: usize,
    /// The number of bytes still missing from the current frame.
    missing: u64,
    /// The number of frames of the incomplete message.
    fragments: usize,
    /// The highest number of frames in any one message.
    max_fragments: usize,
    /// Whether the current frame is a data frame. `last` is its FIN bit.
    data: bool,
    last: bool,
}

impl FrameTracker {
    /// Advances over the next bytes of the stream.
    pub(super) fn advance(&mut self, mut bytes: &[u8]) {
        while let Some((first, rest)) = bytes.split_first() {
            if self.missing > 0 {
                let skipped = self.missing.min(bytes.len() as u64);
                self.missing -= skipped;
                // `skipped` is at most the slice's length, so the conversion cannot fail.
                bytes = &bytes[usize::try_from(skipped).unwrap_or(bytes.len())..];
                self.settle();
                continue;
            }
            self.header[self.header_len] = *first;
            self.header_len += 1;
            bytes = rest;
            if let Some(length) = self.length() {
                self.data = self.header[0] & 0x08 == 0;
                self.last = self.header[0] & 0x80 != 0;
                self.fragments += usize::from(self.data);
                self.max_fragments = self.max_fragments.max(self.fragments);
                let masked = self.header[1] & 0x80 != 0;
                self.missing = length.saturating_add(if masked { MASK } else { 0 });
                self.header_len = 0;
                self.settle();
            }
        }
    }

    /// As `advance`, for a client that may compress. Calls `begin` for each text or binary message that starts.
    ///
    /// The parser rejects RSV1 and validates text as UTF-8, so the first frame of a compressed message is changed into
    /// that of a plain binary one. On any other frame RSV1 is a violation, and stays for the parser to reject.
    pub(super) fn advance_compressed(&mut self, mut bytes: &mut [u8], mut begin: impl FnMut(Content)) {
        while let Some(first) = bytes.first_mut() {
            if self.header_len == 0 && self.missing == 0 && matches!(*first & OPCODE, TEXT | BINARY) {
                if *first & COMPRESSED == 0 {
                    begin(Content::Uncompressed);
                } else {
                    begin(if *first & OPCODE == TEXT { Content::CompressedText } else { Content::CompressedBinary });
                    *first = *first & !(COMPRESSED | OPCODE) | BINARY;
                }
            }
            // One byte of a header, or the rest of a payload.
            let step = usize::try_from(self.missing).unwrap_or(usize::MAX).clamp(1, bytes.len());
            let (passed, rest) = bytes.split_at_mut(step);
            self.advance(passed);
            bytes = rest;
        }
    }

    /// The highest number of frames in any one message, complete or not.
    pub(super) fn most_fragments(&self) -> usize {
        self.max_fragments
    }

    /// Whether the stream is between messages, with no partial frame or message.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.header_len == 0 && self.missing == 0 && self.fragments == 0
    }

    /// The payload length, or `None` while the header is incomplete.
    fn length(&self) -> Option<u64> {
        let [_, short, long @ ..] = self.header;
        match (short & 0x7f, self.header_len) {
            (126, 4..) => Some(u64::from(u16::from_be_bytes([long[0], long[1]]))),
            (127, 10) => Some(u64::from_be_bytes(long)),
            (126 | 127, _) | (_, 0..2) => None,
            (length, _) => Some(u64::from(length)),
        }
    }

    fn settle(&mut self) {
        if self.missing == 0 && self.data && self.last {
            self.fragments = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::engine::frame::put_masked_text;

    use super::*;

    fn frame(first: u8, length: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_masked_text(&mut bytes, &[&vec![0; length]], [0xff; 4]);
        bytes[0] = first;
        bytes
    }

    fn after(bytes: &[u8]) -> FrameTracker {
        let mut frames = FrameTracker::default();
        frames.advance(bytes);
        frames
    }

    #[test]
    fn a_message_of_any_length_ends_exactly_at_its_last_byte() {
        for length in [0, 1, 125, 126, 65_535, 65_536, 100_000] {
            let whole = frame(0x81, length);
            assert!(after(&whole).is_at_boundary(), "{length}");
            assert!(!after(&whole[..whole.len() - 1]).is_at_boundary(), "{length}");
        }
    }

    #[test]
    fn fragments_are_counted_but_interleaved_pings_are_not() {
        let stream = [frame(0x01, 3), frame(0x89, 5), frame(0x00, 0), frame(0x00, 200)].concat();
        assert_eq!(after(&stream).most_fragments(), 3);
        let ended = after(&[stream, frame(0x80, 1), frame(0x81, 1)].concat());
        assert_eq!((ended.most_fragments(), ended.is_at_boundary()), (4, true));
    }

    proptest! {
        #[test]
        fn only_the_first_frames_of_compressed_messages_are_changed(step in 1..400_usize, length in 0..300_usize) {
            let stream = |firsts: [u8; 8]| firsts.map(|first| frame(first, length)).concat();
            let mut bytes = stream([0xc1, 0x81, 0x42, 0x89, 0xc9, 0xc0, 0x61, 0x80]);
            let (mut frames, mut begun) = (FrameTracker::default(), Vec::new());
            bytes.chunks_mut(step).for_each(|piece| frames.advance_compressed(piece, |content| begun.push(content)));
            prop_assert_eq!(bytes, stream([0x82, 0x81, 0x02, 0x89, 0xc9, 0xc0, 0x22, 0x80]));
            let (text, binary) = (Content::CompressedText, Content::CompressedBinary);
            prop_assert_eq!(begun, [text, Content::Uncompressed, binary, text]);
        }

        #[test]
        fn the_result_does_not_depend_on_how_the_stream_is_split(
            lengths in prop::collection::vec((prop::sample::select(vec![0x81, 0x01, 0x00, 0x80, 0x89]), 0..300_usize), 1..8),
            cuts in prop::collection::vec(1..400_usize, 1..30),
        ) {
            let stream: Vec<u8> = lengths.into_iter().flat_map(|(first, length)| frame(first, length)).collect();
            let (mut frames, mut rest) = (FrameTracker::default(), stream.as_slice());
            for cut in cuts.into_iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                let (piece, left) = rest.split_at(cut.min(rest.len()));
                frames.advance(piece);
                rest = left;
            }
            // Compare results instead of the structs, because the buffer holds stale bytes of earlier headers.
            let whole = after(&stream);
            prop_assert_eq!((frames.most_fragments(), frames.is_at_boundary()), (whole.most_fragments(), whole.is_at_boundary()));
        }
    }
}
