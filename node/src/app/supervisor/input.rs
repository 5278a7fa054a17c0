//! Gives the standard input to an application with one process.
//!
//! The application has a process group of its own, so reading the controlling terminal would suspend it. That input is
//! therefore relayed, to the newest process that runs.

use std::{
    io::{self, PipeWriter, Write},
    process::Stdio,
    sync::mpsc::{self, Receiver, Sender},
    thread,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{Errno, read},
    process::getpgrp,
    termios::tcgetpgrp,
};

/// How long the relay pauses while the terminal's input is for another job.
const BACKGROUND_PAUSE: Duration = Duration::from_millis(200);
/// How often it closes the pipes of processes that have ended.
const TIDY_INTERVAL: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

pub(super) enum Input {
    None,
    Inherited,
    Relayed(Sender<PipeWriter>),
}

impl Input {
    pub(super) fn open(processes: u16) -> io::Result<Input> {
        if processes > 1 {
            return Ok(Input::None);
        }
        if tcgetpgrp(io::stdin()).is_err() {
            return Ok(Input::Inherited);
        }
        let (pipes, added) = mpsc::channel();
        thread::Builder::new().name("terminal".to_owned()).spawn(move || relay(&added))?;
        Ok(Input::Relayed(pipes))
    }

    /// The standard input of a new process.
    pub(super) fn connect(&self) -> io::Result<Stdio> {
        Ok(match self {
            Input::None => Stdio::null(),
            Input::Inherited => Stdio::inherit(),
            Input::Relayed(pipes) => {
                let (reader, writer) = io::pipe()?;
                // If the terminal is gone, the process reads the end of its input.
                let _ = pipes.send(writer);
                reader.into()
            }
        })
    }
}

/// Runs until the terminal is gone.
fn relay(added: &Receiver<PipeWriter>) -> io::Result<()> {
    let (terminal, mut pipes, mut line) = (io::stdin(), Vec::from_iter(added.recv()), [0; 4_096]);
    loop {
        let has_input = poll(&mut [PollFd::new(&terminal, PollFlags::IN)], Some(&TIDY_INTERVAL)) == Ok(1);
        pipes.extend(added.try_iter());
        pipes.retain(has_reader);
        match pipes.last_mut() {
            _ if !has_input => {}
            // A background job that reads would be suspended, and the node with it.
            Some(pipe) if tcgetpgrp(&terminal)? == getpgrp() => match read(&terminal, &mut line) {
                Ok(0) => drop(pipes.pop()),
                // A write fails only if the process has just ended.
                Ok(length) => drop(pipe.write_all(&line[..length])),
                Err(Errno::INTR | Errno::AGAIN) => {}
                Err(error) => return Err(error.into()),
            },
            Some(_) | None => thread::sleep(BACKGROUND_PAUSE),
        }
    }
}

fn has_reader(pipe: &PipeWriter) -> bool {
    let mut polled = [PollFd::new(pipe, PollFlags::OUT)];
    poll(&mut polled, Some(&Timespec::default())).is_err()
        || !polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
