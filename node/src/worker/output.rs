//! The frames that wait to be sent on a link.
//!
//! Invariant: frames leave in the order in which they were queued, whether the link's task or a shard writes them.

use std::{io::Write as _, net::TcpStream};

/// A shard writes no more than this itself, because other shards cannot queue frames meanwhile.
const DIRECT_BYTES_MAX: usize = 16 << 10;

/// The output queue of one link.
#[derive(Debug, Default)]
pub(super) struct Output {
    frames: Vec<u8>,
    /// The bytes at the start of `frames` that a direct write has left over. They may begin inside a frame.
    left_over: usize,
    /// A duplicate of the link's non-blocking socket. Absent with TLS.
    socket: Option<TcpStream>,
    /// The link's task has written everything that it has taken.
    is_task_idle: bool,
}

impl Output {
    pub(super) fn frames(&mut self) -> &mut Vec<u8> {
        &mut self.frames
    }

    pub(super) fn set_socket(&mut self, socket: Option<TcpStream>) {
        self.socket = socket;
    }

    /// Exchanges the frames for `buffer`, which must be empty.
    pub(super) fn take(&mut self, buffer: &mut Vec<u8>) {
        std::mem::swap(&mut self.frames, buffer);
        (self.left_over, self.is_task_idle) = (0, false);
    }

    /// Drops whole frames only, so that the frame that ends the link can still follow.
    pub(super) fn discard(&mut self) {
        self.frames.truncate(self.left_over);
        self.frames.shrink_to_fit();
    }

    pub(super) fn note_written(&mut self) {
        self.is_task_idle = true;
    }

    /// Writes what the socket accepts at once, and returns the number of bytes. The task gets the rest, and any error.
    pub(super) fn write_directly(&mut self) -> usize {
        let socket = self.socket.as_mut().filter(|_| self.is_task_idle && self.frames.len() <= DIRECT_BYTES_MAX);
        let written = socket.and_then(|socket| socket.write(&self.frames).ok()).unwrap_or(0);
        if written > 0 {
            self.frames.drain(..written);
            self.left_over = self.frames.len();
        }
        written
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpListener};

    use super::*;

    #[test]
    fn a_shard_writes_only_after_the_task_has_written_the_earlier_frames() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut output, mut taken) = (Output::default(), Vec::new());
        output.set_socket(Some(near.try_clone().unwrap()));
        output.note_written();
        output.frames().extend(b"first ");
        output.take(&mut taken);
        output.frames().extend(b"second");
        assert_eq!(output.write_directly(), 0);
        near.write_all(&taken).unwrap();
        output.note_written();
        assert_eq!((output.write_directly(), output.frames().len()), (6, 0));
        let mut received = [0; 12];
        listener.accept().unwrap().0.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"first second");
    }
}
