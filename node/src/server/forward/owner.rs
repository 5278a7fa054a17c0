//! The owner side of forwarding: serves a forwarded request as if the client were connected to this node.
//!
//! Invariants:
//! - This runs on the session's shard and uses the same calls as a local request.
//! - The end of a poll, POST or WebSocket is always reported to the session, however the edge behaves.

use std::{pin::pin, rc::Rc, time::Duration};

use bytes::Bytes;
use mesh::{
    Pipe, PipeError,
    wire::forward::{What, Word},
};
use protocol::{engine::session::Refusal, sid::Sid};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::{
    PATIENCE,
    edge::{self, ForwardError},
    relay,
};
use crate::{
    runtime::clock,
    server::transport::polling::{self, BodyError, BodySource, OpenPoll},
    shard::{
        Shard,
        message::{HttpMessage, Message},
        session_moves::{Arrival, Destination},
        transport::{deflate::Window, forwarded::ClientRequest, poll_reply::PollReply, tcp::Tcp},
    },
};

/// If a request has no reply after this time, a keep-alive shows the forwarding node that the session exists.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(1);

/// Serves a request that another node forwarded for a session of this shard.
pub(crate) async fn serve(shard: Rc<Shard>, request: ClientRequest, sid: Sid, pipe: Box<Pipe>) {
    let ClientRequest { what, window, is_bare } = request;
    let arrival = Arrival { is_upgrade: what == What::Upgrade, is_forwarded: true };
    match (what, polling::find(&shard, shard.number(), sid, arrival).await) {
        (What::Poll | What::Post, Destination::Moved(to)) => pass_on(&shard, what, to, &pipe).await,
        (What::Poll, Destination::Here | Destination::Unknown) => poll(&shard, sid, &pipe).await,
        (What::Post, Destination::Here | Destination::Unknown) => post(&shard, sid, &pipe).await,
        (What::Upgrade, Destination::Here) => upgrade(&shard, sid, window, is_bare, &pipe).await,
        // A session moves only for a WebSocket upgrade, so a moved session cannot be upgraded again.
        (What::Upgrade, Destination::Moved(_) | Destination::Unknown) => {
            _ = send_reply(&pipe, Refusal::UNKNOWN_SID.into()).await;
        }
        (What::Leave, _) => shard.with(|gateway| gateway.shed_forwarded(&sid, clock::now())),
    }
}

/// Forwards a poll or POST once more, because its session has moved from this node and is now the session `to` on
/// another.
async fn pass_on(shard: &Shard, what: What, to: Sid, pipe: &Pipe) {
    let _carrying = shard.context().shutdown.carried().request();
    match edge::open(shard.context(), what, to).await {
        Ok(onward) => relay::splice(pipe, &onward).await,
        Err(error) => _ = send_reply(pipe, error.into()).await,
    }
}

async fn post(shard: &Rc<Shard>, sid: Sid, pipe: &Pipe) {
    let complete = Notify::new();
    let mut posted = pin!(polling::post(shard, shard.number(), sid, ForwardedBody { pipe, complete: &complete }));
    let delayed = async {
        complete.notified().await;
        sleep(KEEP_ALIVE_AFTER).await;
    };
    let reply = tokio::select! {
        reply = &mut posted => reply,
        // The reply is delayed as backpressure. Without a keep-alive, the forwarding node would treat the session as
        // lost.
        () = delayed => {
            let _ = timeout(PATIENCE, pipe.send(Word::Heard.encode())).await;
            posted.await
        }
    };
    let _ = send_reply(pipe, reply).await;
}

async fn poll(shard: &Rc<Shard>, sid: Sid, pipe: &Pipe) {
    let mut poll = OpenPoll::begin(shard, shard.number(), sid);
    let (mut keep_alive_sent, mut released) = (false, false);
    let reply = loop {
        tokio::select! {
            biased;
            reply = poll.wait_reply() => break reply,
            received = pipe.recv(), if !released => match received {
                // The forwarding node is shutting down and needs the reply now.
                Ok(None) => {
                    released = true;
                    shard.send_to_shard(shard.number(), Message::Http(HttpMessage::GetReleased { sid }));
                }
                // The client disconnected or the link failed. Dropping the poll notifies the session.
                Ok(Some(_)) | Err(_) => return,
            },
            () = sleep(KEEP_ALIVE_AFTER), if !keep_alive_sent => {
                keep_alive_sent = true;
                if pipe.send(Word::Heard.encode()).await.is_err() {
                    return;
                }
            }
        }
    };
    drop(poll);
    let has_data = reply.has_data();
    // The forwarding node confirms a complete reply by finishing its side of the pipe. If `released`, it has done so
    // already.
    let mut confirmed = pin!(async { released || matches!(pipe.recv().await, Ok(None)) });
    let mut sent = pin!(send_reply(pipe, reply));
    let arrived = tokio::select! {
        sent = &mut sent => sent.is_ok() && timeout(PATIENCE, confirmed).await.unwrap_or(false),
        confirmed = &mut confirmed => confirmed && sent.await.is_ok(),
    };
    if has_data && !arrived {
        shard.send_to_shard(shard.number(), Message::Http(HttpMessage::GetAborted { sid, lost: true }));
    }
}

async fn upgrade(shard: &Rc<Shard>, sid: Sid, window: Option<Window>, is_bare: bool, pipe: &Pipe) {
    let ends = shard.context().has_room_to_relay(clock::now()).then(Tcp::pair);
    let Some(Ok((ours, theirs))) = ends else {
        let _ = send_reply(pipe, ForwardError::Busy.into()).await;
        return;
    };
    if pipe.send(Word::Heard.encode()).await.is_ok() {
        shard.with(|gateway| gateway.adopt_websocket(&sid, ours, window, is_bare, Bytes::new(), clock::now()));
        relay::run(pipe, theirs).await;
    }
}

/// Sends a complete reply to the forwarding node, which must accept each piece within `PATIENCE`.
async fn send_reply(pipe: &Pipe, reply: PollReply) -> Result<(), PipeError> {
    let (header, mut body) = reply.into_forwarded();
    let send = async |bytes| timeout(PATIENCE, pipe.send(bytes)).await.unwrap_or(Err(PipeError::Lost));
    send(header.encode()).await?;
    while let Some(piece) = body.pop() {
        send(piece).await?;
    }
    pipe.finish().await;
    Ok(())
}

/// The body of a forwarded POST, read from the pipe.
struct ForwardedBody<'a> {
    pipe: &'a Pipe,
    /// Notified when the whole body has arrived.
    complete: &'a Notify,
}

impl BodySource for ForwardedBody<'_> {
    fn min_size(&self) -> u64 {
        0
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let chunk = self.pipe.recv().await.map_err(|_| BodyError::Broken)?;
        match &chunk {
            Some(chunk) => self.pipe.took(chunk.len()).await.map_err(|_| BodyError::Broken)?,
            None => self.complete.notify_one(),
        }
        Ok(chunk)
    }
}
