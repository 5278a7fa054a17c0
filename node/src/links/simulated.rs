//! A worker's link over a stream in memory.

use std::io;

use bytes::Bytes;
use tokio::{io::DuplexStream, net::TcpStream, runtime::Handle};

use super::{
    session,
    socket::{LinkSocket, Stream},
};
use crate::shard::handler::Node;

impl Stream for DuplexStream {
    fn tcp(&mut self) -> &mut TcpStream {
        panic!("a stream in memory has no socket")
    }

    fn move_to(&mut self, _: &Handle) -> io::Result<()> {
        Ok(())
    }
}

/// Serves a link from after its HTTP upgrade.
pub(crate) async fn serve(node: Node, stream: DuplexStream) {
    let address = ([127, 0, 0, 1], 0).into();
    session::serve(
        node,
        LinkSocket { stream: Box::new(stream), rest: Bytes::new(), local: address, remote: address },
        super::directory::Port::Admin,
    )
    .await;
}
