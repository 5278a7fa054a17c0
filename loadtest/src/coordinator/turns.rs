//! `--stepwise`: each line on the standard input lets the run take one step of its plan.

use tokio::sync::mpsc;

/// Returns a channel with an item for each line. It closes with the input.
pub(super) fn read_lines() -> mpsc::Receiver<()> {
    let (sender, lines) = mpsc::channel(1);
    // A read of the standard input cannot be cancelled, so the runtime must not wait for this thread.
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|_| sender.blocking_send(()))
    });
    lines
}
