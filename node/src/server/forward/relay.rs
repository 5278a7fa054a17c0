//! Relays a client's bytes unchanged, through streams between nodes (pipes), when its session is on another node. A
//! WebSocket is copied between a socket and a pipe, both on the node that accepted it and on the session's node. A
//! polling request is copied between two pipes.
//!
//! Invariants:
//! - At most one pipe window is buffered for a slow socket, because bytes are acknowledged only after they are written
//!   to the socket.
//! - Each direction ends in the same way as it ended on the other side.
//! - After one direction ends, the other has at most [`HALF_CLOSE_TIMEOUT`] to finish.

use std::{io, pin::pin, time::Duration};

use bytes::BytesMut;
use mesh::{Pipe, PipeError};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{Notify, mpsc},
    time::{sleep, timeout},
};

use super::PATIENCE;

/// How long one direction of a relay may outlive the other. It is longer than a session waits for a client to close its
/// side.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of one read from the socket.
const READ_BYTES: usize = 4 * 1024;

/// An error that ends a relay early. It is only logged.
#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Pipe(#[from] PipeError),
}

/// Relays a forwarded poll or POST whose session has moved on. `edge` is the stream from the node that received the
/// request, and `owner` the stream to the session's new node. Data and end of stream pass unchanged, so both nodes
/// confirm and cancel the request as if they were connected directly.
pub(super) async fn splice(edge: &Pipe, owner: &Pipe) {
    let mut reply = pin!(copy(owner, edge));
    let mut request = pin!(copy(edge, owner));
    tokio::select! {
        ended = &mut reply => {
            if ended.is_ok() {
                let _ = timeout(PATIENCE, request).await;
            }
        }
        ended = &mut request => {
            if ended.is_ok() {
                let _ = reply.await;
            }
        }
    }
}

/// Copies one pipe into another. Fails if `from` is reset or `to` stalls. If the node behind `to` stops reading, it has
/// already replied, so that is no failure.
async fn copy(from: &Pipe, to: &Pipe) -> Result<(), PipeError> {
    while let Some(chunk) = from.recv().await? {
        let bytes = chunk.len();
        if timeout(PATIENCE, to.send(chunk)).await.map_err(|_| PipeError::Lost)?.is_err() {
            return Ok(());
        }
        // An error in acknowledging the bytes can be ignored, because the next `recv` reports it.
        let _ = from.took(bytes).await;
    }
    to.finish().await;
    Ok(())
}

/// Relays bytes until both directions have ended or either fails.
pub(in crate::server) async fn run(pipe: &Pipe, socket: impl AsyncRead + AsyncWrite) {
    let (mut read, mut write) = tokio::io::split(socket);
    // The pipe's flow control window bounds this channel.
    let (queue, mut queued) = mpsc::unbounded_channel();
    let one_ended = Notify::new();
    let receive = async move {
        while let Some(chunk) = pipe.recv().await? {
            // The receiver is gone only if the socket failed, which also ends this future.
            let _ = queue.send(chunk);
        }
        Ok::<_, RelayError>(())
    };
    let write_out = async {
        while let Some(chunk) = queued.recv().await {
            write.write_all(&chunk).await?;
            pipe.took(chunk.len()).await?;
        }
        write.shutdown().await?;
        one_ended.notify_one();
        Ok(())
    };
    let send = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(READ_BYTES);
            if read.read_buf(&mut buffer).await? == 0 {
                break;
            }
            pipe.send(buffer.split().freeze()).await?;
        }
        pipe.finish().await;
        one_ended.notify_one();
        Ok(())
    };
    let half_closed = async {
        one_ended.notified().await;
        sleep(HALF_CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        ended = async { tokio::try_join!(receive, write_out, send) } => {
            if let Err(error) = ended {
                tracing::debug!(%error, "a forwarded WebSocket failed");
            }
        }
        () = half_closed => {}
    }
}
