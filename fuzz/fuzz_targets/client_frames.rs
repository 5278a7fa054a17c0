//! Fuzzes a client's WebSocket stream, split at arbitrary points. A parser that is recreated between messages must read
//! the same as one that is kept, up to the first error or close.

#![no_main]

use std::io::{self, Read, Write};

use harness::fuzz_target;
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{Role, WebSocketConfig, WebSocketContext},
};

#[path = "../../node/src/server/transport/frames.rs"]
mod frames;

use frames::FrameTracker;

const MESSAGE_MAX: usize = 2_000;

/// A stream that reads the given bytes and discards writes.
struct Given<'a>(&'a [u8]);

impl Read for Given<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.0.is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { self.0.read(buffer) }
    }
}

impl Write for Given<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The WebSocket reader of one client.
#[derive(Default)]
struct Reader {
    context: Option<WebSocketContext>,
    frames: FrameTracker,
    seen: Vec<Message>,
    ended: bool,
}

impl Reader {
    fn read(&mut self, bytes: &[u8]) {
        let mut given = Given(bytes);
        self.frames.advance(bytes);
        let context = self.context.get_or_insert_with(|| {
            let config =
                WebSocketConfig::default().max_message_size(Some(MESSAGE_MAX)).max_frame_size(Some(MESSAGE_MAX));
            WebSocketContext::new(Role::Server, Some(config))
        });
        while !self.ended {
            match context.read(&mut given) {
                Ok(message) => {
                    self.ended |= message.is_close();
                    self.seen.push(message);
                }
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => self.ended = true,
            }
        }
    }
}

/// The stream as it is rewritten for a client that may compress, and the kinds of its messages.
fn rewritten(stream: &[u8], piece_size: usize) -> (Vec<u8>, Vec<u8>) {
    let (mut frames, mut bytes, mut contents) = (FrameTracker::default(), stream.to_vec(), Vec::new());
    for piece in bytes.chunks_mut(piece_size.max(1)) {
        frames.advance_compressed(piece, |content| contents.push(content as u8));
    }
    (bytes, contents)
}

// The first byte is the size of the pieces into which the stream is split.
fuzz_target!(|data: &[u8]| {
    let Some((step, stream)) = data.split_first() else { return };
    assert_eq!(rewritten(stream, usize::from(*step)), rewritten(stream, stream.len()), "split every {step} bytes");
    let mut whole = Reader::default();
    whole.read(stream);
    let (mut kept, mut anew) = (Reader::default(), Reader::default());
    for piece in stream.chunks(usize::from(*step).max(1)) {
        kept.read(piece);
        anew.read(piece);
        if anew.frames.is_at_boundary() {
            anew.context = None;
        }
    }
    assert_eq!((&kept.seen, kept.ended), (&whole.seen, whole.ended), "split every {step} bytes");
    assert_eq!((&anew.seen, anew.ended), (&whole.seen, whole.ended), "parser recreated, split every {step} bytes");
    if !whole.ended {
        let counts = |frames: &FrameTracker| (frames.most_fragments(), frames.is_at_boundary());
        assert_eq!(counts(&whole.frames), counts(&kept.frames));
    }
});
