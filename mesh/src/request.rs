//! Requests and replies between nodes, each on its own bidirectional stream.
//!
//! Invariants:
//! - Requests are limited to [`MAX_REQUEST`] bytes and replies to [`MAX_MESSAGE`].
//! - The pending requests to one peer use at most [`BUDGET`] bytes; further ones are refused.
//! - Every request ends with a reply, a refusal or an error within its timeout. The timeout starts when the request is
//!   made, and restarts while a large reply keeps arriving.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::timeout,
};

use crate::{
    MAX_MESSAGE, RequestError, pipe, priority,
    wire::{
        control::MAX_ROSTER,
        header::{Decoder, HEADER, Kind, frame, put_header},
    },
};

/// The maximum size of a request body.
pub const MAX_REQUEST: usize = 1 << 20;
/// The maximum size of the first frame on a bidirectional stream.
pub(crate) const MAX_FIRST: usize = if MAX_REQUEST > MAX_ROSTER { MAX_REQUEST } else { MAX_ROSTER };
/// A large reply is making progress if at least this many bytes are transferred per timeout.
const PROGRESS_BYTES: usize = 1 << 20;
/// The bytes that the pending requests to one peer may use, including overhead.
const BUDGET: u32 = 4 << 20;
/// The overhead charged for each request in addition to its body.
const BOOKKEEPING: u32 = 1024;
/// How long a peer may take to send its request or to read the reply before their memory is freed.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
/// Bodies up to this size are sent before room frames, which they barely delay. Larger ones are sent after room frames,
/// which must not wait for bulk data.
const URGENT: usize = 16 << 10;

/// A request queued for the link's task.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    body: Bytes,
    timeout: Duration,
    reply: oneshot::Sender<Result<Bytes, RequestError>>,
    /// The request's share of the budget, released when the request ends.
    _share: OwnedSemaphorePermit,
}

/// Queues requests to one peer from any thread, within the budget.
#[derive(Debug)]
pub(crate) struct RequestQueue {
    budget: Arc<Semaphore>,
    /// The channel is unbounded, but its length is limited because every queued request holds a share of `budget`.
    queue: mpsc::UnboundedSender<PendingRequest>,
}

/// Receives the reply to a request queued with [`RequestQueue::push`].
pub(crate) type ReplyReceiver = oneshot::Receiver<Result<Bytes, RequestError>>;

impl RequestQueue {
    /// Creates the queue and its receiving end.
    pub(crate) fn new() -> (RequestQueue, mpsc::UnboundedReceiver<PendingRequest>) {
        let (queue, waiting) = mpsc::unbounded_channel();
        (RequestQueue { budget: Arc::new(Semaphore::new(BUDGET as usize)), queue }, waiting)
    }

    /// Queues a request, unless it is too large, the budget is exhausted or the link has ended.
    pub(crate) fn push(&self, body: Bytes, timeout: Duration) -> Result<ReplyReceiver, RequestError> {
        let cost = match u32::try_from(body.len()) {
            Ok(len) if body.len() <= MAX_REQUEST => len + BOOKKEEPING,
            Ok(_) | Err(_) => return Err(RequestError::TooLarge),
        };
        let share = self.budget.clone().try_acquire_many_owned(cost).map_err(|_| RequestError::Full)?;
        let (reply, replied) = oneshot::channel();
        let request = PendingRequest { body, timeout, reply, _share: share };
        self.queue.send(request).map_err(|_| RequestError::NoLink)?;
        Ok(replied)
    }
}

/// Sends a request and waits for the reply; stops early if the requester cancels.
pub(crate) async fn send(connection: Connection, request: PendingRequest) {
    let PendingRequest { body, timeout, mut reply, _share } = request;
    let received = AtomicUsize::new(0);
    let exchange = async {
        let (kind, reply) = exchange(&connection, Kind::Request, &body, MAX_MESSAGE, &received).await?;
        if kind == Kind::Reply { Ok(reply) } else { Err(RequestError::Refused) }
    };
    let in_time = async {
        let mut exchange = pin!(exchange);
        loop {
            match tokio::time::timeout(timeout, &mut exchange).await {
                Ok(result) => return result,
                Err(_) if received.swap(0, Relaxed) >= PROGRESS_BYTES => {}
                Err(_) => return Err(RequestError::Timeout),
            }
        }
    };
    // Cancel safe: dropping the exchange drops its streams, which resets them.
    let result = tokio::select! {
        result = in_time => result,
        () = reply.closed() => return,
    };
    // The requester may have just cancelled.
    let _ = reply.send(result);
}

/// Sends the local roster and returns the peer's; `None` on a timeout, a lost link or a refusal.
pub(crate) async fn push_pull(connection: Connection, roster: Bytes, limit: Duration) -> Option<Bytes> {
    let received = AtomicUsize::new(0);
    let exchange = exchange(&connection, Kind::PushPull, &roster, MAX_ROSTER, &received);
    match timeout(limit, exchange).await {
        Ok(Ok((Kind::Reply, body))) => Some(body),
        Ok(_) | Err(_) => None,
    }
}

/// Sends a request and reads its reply, adding the bytes to `received` as they arrive.
async fn exchange(
    connection: &Connection,
    kind: Kind,
    body: &Bytes,
    limit: usize,
    received: &AtomicUsize,
) -> Result<(Kind, Bytes), RequestError> {
    let (mut send, recv) = connection.open_bi().await.map_err(|_| RequestError::LinkLost)?;
    set_priority(&send, kind, body.len());
    send.write_chunk(frame(kind, body)).await.map_err(|_| RequestError::LinkLost)?;
    send.finish().map_err(|_| RequestError::LinkLost)?;
    read_message(recv, limit, received).await
}

/// Reads the first frame of a peer's bidirectional stream: a request, or the head of a pipe. `decoder` must be new and
/// allow [`MAX_FIRST`] bytes.
pub(crate) async fn receive(recv: &mut RecvStream, decoder: &mut Decoder) -> Option<(Kind, Bytes)> {
    let first = async {
        loop {
            if let Some(first) = decoder.poll_frame().ok()? {
                return Some(first);
            }
            if !pipe::fill(recv, decoder).await.ok()? {
                return None;
            }
        }
    };
    timeout(PEER_TIMEOUT, first).await.ok()?
}

/// Replies to a peer's request; `None` refuses it. It is not an error if the peer has stopped reading.
pub(crate) async fn respond(mut send: SendStream, reply: Option<Bytes>) {
    let (kind, mut body) = match reply.filter(|body| body.len() <= MAX_MESSAGE) {
        Some(body) => (Kind::Reply, body),
        None => (Kind::Refused, Bytes::new()),
    };
    set_priority(&send, kind, body.len());
    let mut header = BytesMut::with_capacity(HEADER);
    put_header(&mut header, kind, body.len());
    let mut chunk = header.freeze();
    while !chunk.is_empty() {
        if !matches!(timeout(PEER_TIMEOUT, send.write_chunk(chunk)).await, Ok(Ok(()))) {
            return;
        }
        chunk = body.split_to(body.len().min(PROGRESS_BYTES));
    }
    let _ = send.finish();
}

/// Sets the stream's priority from the kind and size of its body.
fn set_priority(send: &SendStream, kind: Kind, len: usize) {
    let urgent = len <= URGENT || kind == Kind::PushPull;
    // This fails only on a closed stream, which the next write reports.
    let _ = send.set_priority(if urgent { priority::REQUEST } else { priority::BULK });
}

/// Reads a stream that carries exactly one frame.
async fn read_message(
    mut recv: RecvStream,
    limit: usize,
    received: &AtomicUsize,
) -> Result<(Kind, Bytes), RequestError> {
    let (mut decoder, mut total) = (Decoder::new(limit), 0);
    while let Some(chunk) = recv.read_chunk(PROGRESS_BYTES, true).await.map_err(|_| RequestError::LinkLost)? {
        total += chunk.bytes.len();
        if total > HEADER + limit {
            let _ = recv.stop(VarInt::from_u32(0));
            return Err(RequestError::Refused);
        }
        received.fetch_add(chunk.bytes.len(), Relaxed);
        decoder.buffer(0, 0).extend_from_slice(&chunk.bytes);
    }
    decoder.poll_frame().ok().flatten().ok_or(RequestError::LinkLost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_refused_while_the_budget_is_exhausted() {
        let (requests, mut waiting) = RequestQueue::new();
        let large = Bytes::from(vec![0; MAX_REQUEST]);
        let taken: Vec<_> = std::iter::from_fn(|| requests.push(large.clone(), Duration::ZERO).ok()).collect();
        assert_eq!(taken.len(), 3);
        assert_eq!(requests.push(large.clone(), Duration::ZERO).unwrap_err(), RequestError::Full);
        drop(waiting.try_recv().unwrap());
        assert!(requests.push(large, Duration::ZERO).is_ok());
    }

    #[test]
    fn a_request_that_is_too_large_or_has_no_link_is_refused() {
        let (requests, waiting) = RequestQueue::new();
        let larger = Bytes::from(vec![0; MAX_REQUEST + 1]);
        assert_eq!(requests.push(larger, Duration::ZERO).unwrap_err(), RequestError::TooLarge);
        drop(waiting);
        assert_eq!(requests.push(Bytes::new(), Duration::ZERO).unwrap_err(), RequestError::NoLink);
    }
}
