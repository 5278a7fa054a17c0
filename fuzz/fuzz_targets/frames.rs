//! Fuzzes the WebSocket frame reader: it must stay within its input, make progress, and round-trip with the writer.

#![no_main]

use bytes::Bytes;
use harness::fuzz_target;
use protocol::engine::frame;

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    while let Ok(Some((_, payload, consumed))) = frame::next_frame(rest) {
        assert!(payload.start >= 2 && payload.start <= payload.end && payload.end == consumed);
        rest = &rest[consumed..];
    }
    let mut messages = frame::messages(&Bytes::copy_from_slice(data));
    let good: Vec<_> = messages.by_ref().map_while(Result::ok).collect();
    assert_eq!(messages.next(), None, "iteration ends after an error");
    assert_eq!(messages.remaining(), 0);
    let mut written = Vec::new();
    good.iter().for_each(|message| frame::put_message(&mut written, message));
    assert_eq!(frame::messages(&written.into()).collect::<Result<Vec<_>, _>>(), Ok(good));
});
