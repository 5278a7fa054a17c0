//! Carries an HTTP connection to a process of another instance, through a mesh pipe to that instance's node.
//!
//! Invariant: a node connects a pipe only to the private port of a process that it supervises.

use std::{io, rc::Rc, sync::Arc};

use futures_util::FutureExt as _;
use mesh::{
    NodeId, Pipe, PipeUse, RequestError,
    wire::forward::{PageConnection, Word},
};
use tokio::{
    io::{DuplexStream, duplex},
    net::TcpStream,
    time::timeout,
};

use super::address::address_of;
use crate::{
    net::http_client::streaming::{Destination, Relayed},
    server::forward::{PATIENCE, relay},
    shard::{Shard, context::Context, workers::moves::audit},
    worker::link::Link,
};

/// The most bytes that wait in each direction between the HTTP client and the pipe.
const BUFFER_BYTES: usize = 64 << 10;

/// The destination for a worker of another instance. `None` if no node relays its pages.
pub(super) async fn destination(shard: &Rc<Shard>, link: &Arc<Link>) -> Result<Option<Destination>, RequestError> {
    let node = if let Some(node) = link.page_relay().get() {
        *node
    } else {
        let found = audit::supervisor_of(shard.context(), &link.hello().id).await?;
        *link.page_relay().get_or_init(|| found)
    };
    let id = link.id().0;
    let shard = shard.clone();
    let link = link.clone();
    let relayed =
        |node| Relayed { id, connect: Rc::new(move || connect(shard.clone(), node, link.clone()).boxed_local()) };
    Ok(node.map(relayed).map(Destination::Relayed))
}

async fn connect(shard: Rc<Shard>, node: NodeId, link: Arc<Link>) -> io::Result<DuplexStream> {
    let mesh = shard.context().mesh.as_ref().ok_or(io::ErrorKind::NotConnected)?;
    let opened = async {
        let pipe =
            mesh.open_pipe(node, PipeUse::LongLived, PageConnection { worker: &link.hello().id }.encode()).await?;
        let word = pipe.recv().await?.ok_or(mesh::PipeError::Lost)?;
        pipe.took(word.len()).await.map(|()| pipe)
    };
    let pipe = timeout(PATIENCE, opened).await?.map_err(io::Error::other)?;
    let (near, far) = duplex(BUFFER_BYTES);
    shard.spawn(async move { relay::run(&pipe, far).await });
    Ok(near)
}

/// Connects a pipe that another node has opened to one of this node's processes. It may be called on any thread.
pub(crate) fn accept(context: &Arc<Context>, from: NodeId, worker: &str, pipe: Box<Pipe>) {
    let link = context.workers.links().into_iter().find(|link| link.hello().id == worker && !link.is_foreign());
    let Some(address) = link.and_then(|link| address_of(&link, &context.settings().config.server)) else {
        return tracing::debug!(%from, "refused to relay a request for a worker that serves no pages here");
    };
    let served = async move {
        if let Ok(stream) = TcpStream::connect(address).await
            && stream.set_nodelay(true).is_ok()
            && pipe.send(Word::Heard.encode()).await.is_ok()
        {
            relay::run(&pipe, stream).await;
        }
    };
    let runtime = context.threads.runtime(usize::from(from.0) % context.shards.len());
    let _entered = runtime.enter();
    context.workers.spawn(context.workers.closing().clone().run_until_cancelled_owned(served).map(drop));
}
