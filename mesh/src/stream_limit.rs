//! The number of bidirectional streams that a peer may have open, for its requests and pipes.
//!
//! quinn keeps the state of each finished stream for one that the peer may still open, about 400 bytes each. Under the
//! highest limit, occasional requests would grow a link by more than a megabyte. So the limit rises only on demand.
//!
//! Invariant: the limit never falls.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use quinn::Connection;

use crate::{pipe::PIPES, windows::STREAMS};

/// The limit of a new link.
pub(crate) const INITIAL: u32 = 256;
/// The most concurrent QUIC streams that a peer may open, unless `allow_pipes` adds more. It has room for [`PIPES`]
/// pipes (application byte streams), all [`crate::Stream`]s, and 16 more streams for requests.
#[expect(clippy::cast_possible_truncation, reason = "a few thousand")]
const MAX: u32 = (PIPES + STREAMS) as u32 + 16;

/// The limit of one link.
#[derive(Debug)]
pub(crate) struct StreamLimit {
    connection: Connection,
    limit: AtomicU32,
    serving: AtomicU32,
}

impl StreamLimit {
    pub(crate) fn new(connection: Connection) -> StreamLimit {
        StreamLimit { connection, limit: AtomicU32::new(INITIAL), serving: AtomicU32::new(0) }
    }

    /// Runs the future that serves a stream, with a limit of at least twice the streams that are being served.
    pub(crate) async fn serve(&self, stream: impl Future<Output = ()>) {
        let serving = self.serving.fetch_add(1, Relaxed) + 1;
        self.raise_to((2 * serving).next_power_of_two().min(MAX));
        stream.await;
        self.serving.fetch_sub(1, Relaxed);
    }

    /// Raises the peer's QUIC stream limit to fit [`PIPES`] pipes (application byte streams) plus `further` more. It is
    /// raised in advance because pipes have a low priority, so a peer can open many before this node receives them.
    pub(crate) fn allow_pipes(&self, further: usize) {
        self.raise_to(MAX.saturating_add(u32::try_from(further).unwrap_or(u32::MAX)));
    }

    fn raise_to(&self, limit: u32) {
        if self.limit.fetch_max(limit, Relaxed) < limit {
            self.connection.set_max_concurrent_bi_streams(limit.into());
        }
    }
}
