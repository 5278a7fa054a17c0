//! Asks questions on the standard output, and reads the answers as lines of the standard input.

use std::{
    fmt::Display,
    io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _},
    thread,
};

use tokio::sync::mpsc;

const LINE_BYTES_MAX: u64 = 1_024;

/// The lines of standard input, each parsed as yes (`Some(true)`), no (`Some(false)`) or neither (`None`).
pub(super) struct Answers(mpsc::Receiver<Option<bool>>);

impl Answers {
    pub(super) fn open() -> io::Result<Answers> {
        let (to, lines) = mpsc::channel(1);
        // Use a separate thread, because a read of stdin cannot be cancelled, and would block the runtime's shutdown.
        thread::Builder::new().name("answers".to_owned()).spawn(move || {
            let mut line = Vec::new();
            while io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0)
                && to.blocking_send(parse(&line)).is_ok()
            {
                line.clear();
            }
        })?;
        Ok(Answers(lines))
    }

    /// Asks until the answer is yes or no. `None` if the input has ended.
    pub(super) async fn ask(&mut self, question: &str) -> Option<bool> {
        loop {
            print(format_args!("{question} [y/n] "));
            let line = self.0.recv().await;
            // Echo the answer, unless a terminal has already shown what was typed.
            if line.is_none() || !io::stdin().is_terminal() {
                print_line(line.flatten().map_or("", |is_yes| if is_yes { "y" } else { "n" }));
            }
            if let Some(is_yes) = line? {
                return Some(is_yes);
            }
        }
    }
}

fn parse(line: &[u8]) -> Option<bool> {
    match &line.trim_ascii().to_ascii_lowercase()[..] {
        b"y" | b"yes" => Some(true),
        b"n" | b"no" => Some(false),
        _ => None,
    }
}

pub(super) fn print_line(line: impl Display) {
    print(format_args!("{line}\n"));
}

/// Prints to standard output and flushes it. Errors, such as a closed pipe, are ignored.
fn print(text: impl Display) {
    let mut output = io::stdout().lock();
    let _ = write!(output, "{text}").and_then(|()| output.flush());
}
