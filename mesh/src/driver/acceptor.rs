//! Inbound connections of the driver, with a limit on pending handshakes.

use std::{sync::Arc, time::Duration};

use quinn::{Endpoint, Incoming};
use tokio::sync::Semaphore;

use super::context::Context;
use crate::{
    Handler, RefusalReason,
    handshake::{self, Direction},
    input::Input,
    stats::count,
};

/// Accepts inbound connections and runs their handshakes.
pub(super) struct Acceptor<H> {
    context: Context<H>,
    timeout: Duration,
    half_open: usize,
}

impl<H: Handler> Acceptor<H> {
    pub(super) fn new(context: Context<H>, timeout: Duration, half_open: usize) -> Acceptor<H> {
        Acceptor { context, timeout, half_open }
    }

    /// Accepts until the endpoint closes. Above `half_open` pending handshakes, clients must validate their address; at
    /// twice that number they are refused.
    pub(super) async fn run(self, endpoint: Endpoint) {
        let permits = Arc::new(Semaphore::new(2 * self.half_open));
        while let Some(incoming) = endpoint.accept().await {
            let crowded = permits.available_permits() < self.half_open;
            let Ok(permit) = permits.clone().try_acquire_owned() else {
                count(&self.context.shared.counters.accepts_refused);
                self.context.shared.counters.refusals.count(RefusalReason::Crowded);
                incoming.refuse();
                continue;
            };
            if crowded && incoming.may_retry() && !incoming.remote_address_validated() {
                // `retry` fails only for a validated address, which the condition above excludes.
                let _ = incoming.retry();
                continue;
            }
            let attempt = self.handshake(incoming);
            self.context.tracker.spawn(async move {
                attempt.await;
                drop(permit);
            });
            // A handshake signs and exchanges keys. The links get a turn after each one, not only after a burst.
            tokio::task::yield_now().await;
        }
    }

    fn handshake(&self, incoming: Incoming) -> impl Future<Output = ()> + Send + use<H> {
        let (inputs, shared, limit) = (self.context.inputs.clone(), self.context.shared.clone(), self.timeout);
        let direction = Direction::Accepted(incoming.remote_address());
        async move {
            let input = match handshake::accept(incoming, shared.local_node(), limit).await {
                Ok(peer) => Input::Authenticated { peer: Box::new(peer), direction },
                Err(failure) => Input::Failed { failure, direction },
            };
            // The event loop may already have ended.
            let _ = inputs.send(input).await;
        }
    }
}
