//! Room members shared by the trials: joining, and measuring delivery latency.

use std::cell::RefCell;

use tokio_util::sync::CancellationToken;

use super::peer::Peer;
use super::{EVENT, ROOM, TrialError, publisher};
use crate::util::clock;
use crate::util::stats::Latency;

/// Size of the buffer for discarded input.
pub(super) const SCRATCH: usize = 64 * 1024;

/// Joins the trial's room and waits for the ack.
pub(super) async fn join(mut peer: Peer) -> Result<Peer, TrialError> {
    peer.send(&format!(r#"420["room:join",{{"room":"{ROOM}"}}]"#)).await?;
    loop {
        // Messages may arrive before the ack, because publishing may have started.
        let packet = peer.packet().await?;
        if packet.starts_with("430[") {
            return Ok(peer);
        }
    }
}

/// Records the latency of every message until the token is cancelled.
pub(super) async fn measure(
    mut peer: Peer,
    latency: &RefCell<Latency>,
    done: &CancellationToken,
) -> Result<(), TrialError> {
    let start = format!(r#"42["{EVENT}","#);
    loop {
        let packet = tokio::select! {
            () = done.cancelled() => return Ok(()),
            packet = peer.packet() => packet?,
        };
        if let Some((_, due)) = packet.strip_prefix(&start).and_then(publisher::parse_args) {
            latency.borrow_mut().record_ns(clock::now_ns().saturating_sub(due));
        }
    }
}
