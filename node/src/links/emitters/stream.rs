//! The sending end of a stream of bytes to one other node. It cuts them into chunks, and keeps several in flight.
//!
//! Invariants:
//! - Chunks are confirmed in order, and one that is sent again has the same number and bytes.
//! - The first chunk, and the first after a failure, travels alone. So a thin link is not flooded with retries.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use mesh::{NodeId, RequestError};

use super::wire::{self, ChunkReply, Request, WINDOW_MAX};
use crate::{
    logging::log_limit::warn_limited,
    runtime::{clock, random, time::sleep},
    shard::context::Context,
    worker::emitted::{BatchId, KIND},
};

/// A node does not decode a much larger request.
const CHUNK_BYTES: usize = 60 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A slower reply halves the window, because the chunks in flight share the link.
const CONGESTED_AFTER: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A stream is given up after this many refusals of one chunk.
const REFUSALS_MAX: usize = 100;

/// The error that ends a stream: the receiving node does not know the stream, or keeps refusing its chunks.
pub(super) struct Broken;

/// The reply to one chunk.
pub(super) struct Confirmed {
    pub(super) bytes: usize,
    /// The batches that the node already had from another feed.
    pub(super) duplicates: Vec<BatchId>,
}

pub(super) struct Stream {
    context: Arc<Context>,
    node: NodeId,
    id: u64,
    /// The bytes that are in no chunk yet.
    uncut: VecDeque<Bytes>,
    /// The unconfirmed chunks. The first has the number `confirmed`.
    chunks: VecDeque<Bytes>,
    confirmed: u64,
    /// The requests for the first chunks, each with the time at which it was sent.
    in_flight: FuturesOrdered<BoxFuture<'static, (Result<Bytes, RequestError>, Instant)>>,
    window: usize,
    has_failed: bool,
    refusals: usize,
}

impl Stream {
    pub(super) fn new(context: Arc<Context>, node: NodeId) -> Stream {
        Stream {
            context,
            node,
            id: random::unique(),
            uncut: VecDeque::new(),
            chunks: VecDeque::new(),
            confirmed: 0,
            in_flight: FuturesOrdered::new(),
            window: 1,
            has_failed: false,
            refusals: 0,
        }
    }

    pub(super) fn push(&mut self, bytes: Bytes) {
        self.uncut.push_back(bytes);
    }

    /// Sends until the next chunk is confirmed. Never returns while there is nothing to send. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Confirmed, Broken> {
        loop {
            self.fill_window();
            match self.in_flight.next().await {
                Some((Ok(reply), sent_at)) => return self.confirm(&reply, sent_at),
                Some((Err(error), _)) => self.go_back(error == RequestError::Refused)?,
                None => std::future::pending().await,
            }
        }
    }

    fn fill_window(&mut self) {
        for index in self.in_flight.len()..self.window {
            let Some(chunk) = self.chunks.get(index).cloned().or_else(|| self.cut()) else { return };
            let (stream, number) = (self.id, self.confirmed + index as u64);
            let request =
                if index == 0 { Request::Chunk { stream, number } } else { Request::Ahead { stream, number } };
            let (context, node, is_retry) = (self.context.clone(), self.node, self.has_failed);
            let exchange = async move {
                if is_retry {
                    sleep(RETRY_PAUSE).await;
                }
                let reply = context.peer_call(KIND, &wire::encode(&request, &chunk), REQUEST_TIMEOUT).send(node);
                reply.await
            };
            let sent_at = clock::now();
            self.in_flight.push_back(exchange.map(move |reply| (reply, sent_at)).boxed());
        }
    }

    /// Adds a chunk and returns it, unless all bytes are in one.
    fn cut(&mut self) -> Option<Bytes> {
        let mut chunk = BytesMut::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(bytes) = self.uncut.front_mut()
        {
            chunk.extend_from_slice(&bytes.split_to(bytes.len().min(CHUNK_BYTES - chunk.len())));
            self.uncut.pop_front_if(|bytes| bytes.is_empty());
        }
        let chunk = (!chunk.is_empty()).then(|| chunk.freeze())?;
        self.chunks.push_back(chunk.clone());
        Some(chunk)
    }

    fn confirm(&mut self, reply: &[u8], sent_at: Instant) -> Result<Confirmed, Broken> {
        let duplicates = serde_json::from_slice::<ChunkReply>(reply).ok().flatten().ok_or(Broken)?;
        if clock::now() >= sent_at + CONGESTED_AFTER {
            self.window = self.window.div_ceil(2);
        } else {
            self.window = WINDOW_MAX.min(self.window + 1);
        }
        self.confirmed += 1;
        (self.has_failed, self.refusals) = (false, 0);
        Ok(Confirmed { bytes: self.chunks.pop_front().map_or(0, |chunk| chunk.len()), duplicates })
    }

    /// Starts again at the oldest chunk, whose request has failed.
    fn go_back(&mut self, was_refused: bool) -> Result<(), Broken> {
        self.in_flight = FuturesOrdered::new();
        (self.window, self.has_failed) = (1, true);
        if !was_refused {
            return Ok(());
        }
        self.refusals += 1;
        if self.refusals < REFUSALS_MAX {
            return Ok(());
        }
        warn_limited!(node = self.node.0, "a node refuses the emitters' events; it will close its clients' transports");
        Err(Broken)
    }
}
