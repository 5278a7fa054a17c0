//! A worker's link over a stream in memory.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use tokio::io::DuplexStream;

use super::{
    directory::Port,
    session,
    socket::{LinkSocket, Stream},
};
use crate::shard::context::Context;

impl Stream for DuplexStream {}

/// Serves a link from after its HTTP upgrade.
pub(crate) async fn serve(context: Arc<Context>, stream: DuplexStream, local: SocketAddr, remote: SocketAddr) {
    let port = if context.settings().config.secret().is_some() { Port::Worker } else { Port::Admin };
    session::serve(
        context,
        LinkSocket { stream: Box::new(stream), rest: Bytes::new(), local, remote, carrier: None },
        port,
    )
    .await;
}
