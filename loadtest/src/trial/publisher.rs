//! An open-loop publisher for trials.
//!
//! Message `n` is due `n` intervals after the start and carries that time. Late messages are sent immediately, so the
//! average rate is maintained. Every message requests an ack.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use super::peer::Peer;
use super::{EVENT, ROOM, TrialError};
use crate::util::clock;

/// Interval at which due messages are sent.
const TICK: Duration = Duration::from_millis(1);

/// The publisher's counters and stop flag, shared with the trial.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Messages sent.
    pub(super) sent: Cell<u64>,
    /// Messages that were accepted.
    pub(super) acked: Cell<u64>,
    /// Messages that were refused.
    pub(super) refused: Cell<u64>,
    /// Set to stop publishing.
    pub(super) stop: Cell<bool>,
}

/// The publish rate and message size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// Messages a second.
    pub(super) rate: u32,
    /// Bytes of filler in each message.
    pub(super) payload: usize,
}

/// Publishes until stopped, then waits for the outstanding acks.
pub(super) async fn publish(to: SocketAddr, pace: Pace, progress: &Progress) -> Result<(), TrialError> {
    let mut peer = Peer::connect(to).await?;
    let filler = "x".repeat(pace.payload);
    let start = clock::now_ns();
    let interval = 1_000_000_000 / u64::from(pace.rate.max(1));
    let mut tick = tokio::time::interval(TICK);
    while !progress.stop.get() || progress.acked.get() + progress.refused.get() < progress.sent.get() {
        tick.tick().await;
        let due = (clock::now_ns() - start) / interval + 1;
        while progress.sent.get() < due && !progress.stop.get() {
            let n = progress.sent.replace(progress.sent.get() + 1);
            let at = start + n * interval;
            peer.queue(&format!(
                r#"42{n}["room:publish",{{"room":"{ROOM}","event":"{EVENT}","args":[{n},{at},"{filler}"]}}]"#
            ));
        }
        peer.flush().await?;
        peer.read_available(|packet| {
            let counter = if packet.contains(r#""ok":true"#) { &progress.acked } else { &progress.refused };
            counter.set(counter.get() + 1);
        })?;
    }
    Ok(())
}

/// Parses the sequence number and intended send time from a message's arguments.
pub(super) fn parse_args(args: &str) -> Option<(u64, u64)> {
    let mut numbers = args.split(',').map(|part| part.trim_matches(|c: char| !c.is_ascii_digit()));
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_hold_the_sequence_number_and_due_time() {
        assert_eq!(parse_args(r#"17,123456,"xxx"]"#), Some((17, 123_456)));
        assert_eq!(parse_args(r#"["m"]"#), None);
    }
}
