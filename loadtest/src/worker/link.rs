//! The worker's connection to the coordinator: JSON lines on stdin and stdout.

use std::io;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::messages::{WorkerCommand, WorkerEvent};

/// Maximum length of one command from the coordinator. Even a `Settle` that lists the refusals of ten thousand
/// publishers is far smaller.
const COMMAND_BYTES_MAX: usize = 256 << 20;

/// Reads commands from stdin.
#[derive(Debug, Default)]
pub(super) struct CommandReader {
    rest: Vec<u8>,
    ended: bool,
}

impl CommandReader {
    /// Blocks until one command has arrived. Further input stays buffered for [`CommandReader::read`].
    ///
    /// # Errors
    /// Stdin closed or the line is not a command.
    pub(super) fn wait_first(&mut self) -> io::Result<WorkerCommand> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.rest) {
                let command = serde_json::from_slice(&self.rest[..end]);
                self.rest.drain(..=end);
                return Ok(command?);
            }
            if self.fill()? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Returns all available commands. Stdin must be non-blocking.
    ///
    /// # Errors
    /// Reading failed or a line is not a command; the worker should exit.
    pub(super) fn read(&mut self) -> io::Result<Vec<WorkerCommand>> {
        loop {
            match self.fill() {
                Ok(0) => {
                    self.ended = true;
                    break;
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        let Some(end) = memchr::memrchr(b'\n', &self.rest) else { return Ok(Vec::new()) };
        let lines = self.rest[..end].split(|byte| *byte == b'\n');
        let commands = lines.map(|line| serde_json::from_slice(line).map_err(io::Error::from)).collect();
        self.rest.drain(..=end);
        commands
    }

    /// Whether the coordinator has closed stdin.
    pub(super) fn ended(&self) -> bool {
        self.ended
    }

    /// Reads once, directly from the descriptor: the standard library's buffer would hide lines from epoll.
    fn fill(&mut self) -> io::Result<usize> {
        let mut chunk = [0; 16 * 1024];
        let length = rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut chunk))?;
        self.rest.extend_from_slice(&chunk[..length]);
        if self.rest.len() > COMMAND_BYTES_MAX {
            return Err(io::Error::other("command from the coordinator is too long"));
        }
        Ok(length)
    }
}

/// Sends an event to the coordinator.
///
/// # Errors
/// The coordinator has disconnected; the worker should exit.
pub(super) fn send(event: &WorkerEvent) -> io::Result<()> {
    let mut line = serde_json::to_vec(event)?;
    line.push(b'\n');
    let (out, mut rest) = (io::stdout(), line.as_slice());
    while !rest.is_empty() {
        match rustix::io::write(&out, rest) {
            Ok(written) => rest = &rest[written..],
            Err(Errno::INTR) => {}
            // Wait until stdout is writable. On a remote worker it is non-blocking, because it shares a socket with
            // stdin.
            Err(Errno::AGAIN) => drop(poll(&mut [PollFd::new(&out, PollFlags::OUT)], None)?),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
