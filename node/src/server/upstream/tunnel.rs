//! Relays the bytes of a WebSocket between a client and the upstream.

use std::{pin::pin, time::Duration};

use futures_util::future::select;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncWriteExt, ReadHalf, WriteHalf, copy, split},
    time::timeout,
};

use super::Open;
use crate::shard::key_task::Claim;

/// How long one direction may continue after the other has ended.
const LINGER: Duration = Duration::from_secs(5);

/// Two connections that have agreed on an upgrade.
pub(in crate::server) struct Tunnel {
    client: OnUpgrade,
    application: OnUpgrade,
    _open: Open,
    /// The worker keeps the key of `workers.route_by` open for as long as the WebSocket is.
    _claim: Option<Claim>,
}

impl Tunnel {
    pub(super) fn new(client: OnUpgrade, application: OnUpgrade, open: Open, claim: Option<Claim>) -> Tunnel {
        Tunnel { client, application, _open: open, _claim: claim }
    }

    /// Relays until one side closes.
    pub(in crate::server) async fn run(self) {
        let (Ok(client), Ok(application)) = (self.client.await, self.application.await) else { return };
        let (client, application) = (split(TokioIo::new(client)), split(TokioIo::new(application)));
        let (up, down) = (pin!(relay(client.0, application.1)), pin!(relay(application.0, client.1)));
        let ((), remaining) = select(up, down).await.into_inner();
        let _ = timeout(LINGER, remaining).await;
    }
}

async fn relay(mut from: ReadHalf<TokioIo<Upgraded>>, mut to: WriteHalf<TokioIo<Upgraded>>) {
    if let Err(error) = copy(&mut from, &mut to).await {
        tracing::debug!(%error, "a WebSocket of server.upstream broke off");
    }
    let _ = to.shutdown().await;
}
