//! Passes a process's output through unchanged, and keeps its end for the report of a failed reload.
//!
//! Invariant: each pipe has a thread of its own, so a slow reader of the output delays only the application.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, PipeWriter, Read, Write},
    sync::Arc,
    thread,
};

use tokio::sync::watch;

const TAIL_BYTES: usize = 16 * 1024;
const LINE_CHARS: usize = 200;

/// The standard output and the standard error of one process.
#[derive(Clone)]
pub(super) struct Output(watch::Receiver<VecDeque<u8>>);

impl Output {
    /// Opens the pipes for a child process's stdout and stderr, and also returns their write ends. The output is copied
    /// to `file` if one is given, and otherwise to this process's own streams.
    pub(super) fn open(file: Option<&Arc<File>>) -> io::Result<(Output, PipeWriter, PipeWriter)> {
        let (tail, output) = watch::channel(VecDeque::new());
        let (stdout, stderr) = match file {
            Some(file) => (pass(file.clone(), tail.clone())?, pass(file.clone(), tail)?),
            None => (pass(io::stdout(), tail.clone())?, pass(io::stderr(), tail)?),
        };
        Ok((Output(output), stdout, stderr))
    }

    /// Completes when every process that has the pipes has ended, and its output has been passed on.
    pub(super) async fn ended(&mut self) {
        while self.0.changed().await.is_ok() {}
    }

    /// The start of the last line that is not blank.
    pub(super) fn last_line(&self) -> Option<String> {
        Some(self.tail().trim_end().lines().next_back()?.chars().take(LINE_CHARS).collect())
    }

    pub(super) fn tail(&self) -> String {
        let bytes: Vec<u8> = self.0.borrow().iter().copied().collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

fn pass(mut to: impl Write + Send + 'static, tail: watch::Sender<VecDeque<u8>>) -> io::Result<PipeWriter> {
    let (mut reader, writer) = io::pipe()?;
    thread::Builder::new().name("application".to_owned()).spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let bytes = match reader.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok(0) | Err(_) => return,
                Ok(length) => &buffer[..length],
            };
            tail.send_modify(|tail| {
                tail.extend(bytes);
                tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
            });
            // A closed pipe ends the output, but must not stop the application.
            let _ = to.write_all(bytes).and_then(|()| to.flush());
        }
    })?;
    Ok(writer)
}
