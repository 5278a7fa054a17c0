//! Tests that compressed frames inflate to the original messages, and that compression is shared and bounded.

use flate2::{Decompress, FlushDecompress};
use proptest::prelude::*;

use super::*;

fn frames(messages: &[&[u8]]) -> Vec<u8> {
    let mut frames = Vec::new();
    messages.iter().for_each(|message| frame::put_binary(&mut frames, &[message]));
    frames
}

/// Each message as a client decodes it, with whether it was compressed.
fn decode(mut frames: &[u8]) -> Vec<(bool, Vec<u8>)> {
    let mut messages = Vec::new();
    while let Some((_, payload, length)) = frame::next_frame_or_compressed(frames).unwrap() {
        let (compressed, mut message) = (frame::is_compressed(frames), frames[payload].to_vec());
        if compressed {
            let input = [&message[..], &FLUSH_MARKER].concat();
            message = Vec::with_capacity(1 << 20);
            Decompress::new(false).decompress_vec(&input, &mut message, FlushDecompress::Sync).unwrap();
        }
        messages.push((compressed, message));
        frames = &frames[length..];
    }
    assert!(frames.is_empty());
    messages
}

fn noise(length: usize) -> Vec<u8> {
    (0..length as u64).map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()).to_le_bytes()[0]).collect()
}

#[test]
fn only_messages_that_reach_the_threshold_and_shrink_are_compressed() {
    let deflater = Deflater::default();
    deflater.set_threshold(100);
    let (small, large, random) = (vec![1; 99], vec![2; 100], noise(200_000));
    assert_eq!(deflater.compress_frames(&frames(&[&small, &random]), Window::Full, 0), None);
    let out = deflater.compress_frames(&frames(&[&small, &large, &random, &large, &small]), Window::Full, 0).unwrap();
    let expected = [(false, small.clone()), (true, large.clone()), (false, random), (true, large), (false, small)];
    assert!(decode(&out) == expected);
}

#[test]
fn a_small_window_refers_to_nothing_beyond_it() {
    let (deflater, message) = (Deflater::default(), frames(&[&noise(513).repeat(20)]));
    assert!(deflater.compress_frames(&message, Window::Full, 0).is_some_and(|out| out.len() < 1_000));
    assert_eq!(deflater.compress_frames(&message, Window::Small, 0), None);
}

#[test]
fn copies_that_differ_only_at_the_end_are_compressed_once() {
    let (deflater, metrics) = (Deflater::default(), Metrics::new(&[]));
    for recipient in 0..100 {
        let message = [&[b'x'; 2_000][..], &[recipient; 20]].concat();
        let out = deflater.compress_frames(&frames(&[&message]), Window::Full, 20).unwrap();
        assert_eq!(decode(&out), [(true, message)]);
    }
    deflater.end_turn(&metrics);
    assert_eq!(metrics.uncompressed_bytes.of(Direction::Out).get(), 2_000);
}

#[test]
fn a_turn_compresses_a_bounded_amount_and_counts_the_rest() {
    let (deflater, metrics) = (Deflater::default(), Metrics::new(&[]));
    let size = TURN_BYTES / 2;
    let compresses = |byte| deflater.compress_frames(&frames(&[&vec![byte; size]]), Window::Full, 0).is_some();
    assert_eq!([1, 2, 3, 1].map(compresses), [true, true, false, true]);
    deflater.end_turn(&metrics);
    assert_eq!(metrics.compression_skipped_bytes.get(), size as u64);
    assert!(compresses(3));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_messages_inflate_to_themselves(
        messages in prop::collection::vec(prop::collection::vec(0..4_u8, 0..2_000), 1..4),
        window in prop::sample::select(vec![Window::Full, Window::Small]),
        unique_bytes in prop::sample::select(vec![0, 1, 40, 100_000]),
    ) {
        let plain = frames(&messages.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let out = Deflater::default().compress_frames(&plain, window, unique_bytes).unwrap_or(plain);
        prop_assert_eq!(decode(&out).into_iter().map(|(_, message)| message).collect::<Vec<_>>(), messages);
    }
}
