//! Codec benchmarks: `cargo xtask instructions` counts their instructions, and `cargo xtask micro` times them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::hint::black_box;

use bytes::Bytes;
use protocol::engine::{Message, frame};
use protocol::socketio::{Decoder, DecoderLimits, encode_event};

const PAYLOAD: &str =
    r#"["room:publish",{"room":"lobby","event":"say","args":["a message of the usual length, which is short"]}]"#;

fn decode() -> impl FnMut() {
    let limits = DecoderLimits { bytes: 1 << 20, attachments: 10, name_bytes: 256, json_depth: 64 };
    let mut decoder = Decoder::new(limits);
    let mut frames = Vec::new();
    frame::put_text(&mut frames, &[b"427", PAYLOAD.as_bytes()]);
    move || {
        let (_, payload, _) = frame::next_frame(black_box(&frames)).unwrap().unwrap();
        let packet = std::str::from_utf8(&frames[payload]).unwrap();
        // Strip the Engine.IO packet type (4, message).
        let message = packet.strip_prefix('4').unwrap().to_owned();
        let packet = decoder.decode(Message::Text(message.into())).unwrap();
        assert!(black_box(packet).is_some());
    }
}

fn encode() -> impl FnMut() {
    move || {
        let encoded = encode_event("/", None, &[black_box(PAYLOAD.as_bytes())], &[] as &[Bytes]);
        let mut out = Vec::new();
        encoded.put_frames(&mut out);
        assert!(black_box(out).len() > PAYLOAD.len());
    }
}

/// Runs `call` as many times as the `COUNTED_CALLS` environment variable specifies, by default once.
fn repeat(mut call: impl FnMut()) {
    (0..std::env::var("COUNTED_CALLS").ok().and_then(|calls| calls.parse().ok()).unwrap_or(1)).for_each(|_| call());
}

#[test]
fn a_frame_becomes_an_event() {
    repeat(decode());
}

#[divan::bench(name = "decode")]
fn time_decode(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(decode());
}

#[test]
fn an_event_becomes_the_frame_that_all_members_get() {
    repeat(encode());
}

#[divan::bench(name = "encode")]
fn time_encode(bencher: divan::Bencher<'_, '_>) {
    bencher.bench_local(encode());
}

#[test]
#[ignore = "a measurement: `cargo xtask micro`"]
fn timed() {
    divan::Divan::default().sample_count(1_000).run_benches();
}
