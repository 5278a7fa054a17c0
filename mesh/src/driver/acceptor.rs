//! Inbound connections of the driver, with a limit on pending handshakes.

use std::{sync::Arc, time::Duration};

use quinn::Endpoint;
use tokio::sync::Semaphore;

use super::context::Context;
use crate::{
    Handler, RefusalReason,
    endpoint::HALF_OPEN,
    handshake::{self, Direction},
    input::Input,
};

/// Accepts inbound connections and runs their handshakes, until the endpoint closes. Above [`HALF_OPEN`] pending
/// handshakes, clients must validate their address; at twice that number they are refused.
pub(super) async fn run<H: Handler>(context: Context<H>, endpoint: Endpoint, timeout: Duration) {
    let permits = Arc::new(Semaphore::new(2 * HALF_OPEN));
    while let Some(incoming) = endpoint.accept().await {
        let crowded = permits.available_permits() < HALF_OPEN;
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            context.shared.counters.refusals.count(RefusalReason::Crowded);
            incoming.refuse();
            continue;
        };
        if crowded && incoming.may_retry() && !incoming.remote_address_validated() {
            // `retry` fails only for a validated address, which the condition above excludes.
            let _ = incoming.retry();
            continue;
        }
        let (inputs, shared) = (context.inputs.clone(), context.shared.clone());
        let direction = Direction::Accepted(incoming.remote_address());
        context.tracker.spawn(async move {
            let result = handshake::accept(incoming, shared.local_node(), timeout).await;
            // The event loop may already have ended.
            let _ = inputs.send(Input::from_handshake(result, direction)).await;
            drop(permit);
        });
        // A handshake signs and exchanges keys. The links get a turn after each one, not only after a burst.
        tokio::task::yield_now().await;
    }
}
