//! A worker's link over a stream in memory.

use bytes::Bytes;
use tokio::io::DuplexStream;

use super::{
    session,
    socket::{LinkSocket, Stream},
};
use crate::shard::handler::Node;

impl Stream for DuplexStream {}

/// Serves a link from after its HTTP upgrade.
pub(crate) async fn serve(node: Node, stream: DuplexStream) {
    let address = ([127, 0, 0, 1], 0).into();
    session::serve(
        node,
        LinkSocket { stream: Box::new(stream), rest: Bytes::new(), local: address, remote: address, carrier: None },
        super::directory::Port::Admin,
    )
    .await;
}
