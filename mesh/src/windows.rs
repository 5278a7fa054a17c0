//! The flow control windows of a link. They are small, because a peer can pin as much memory as the connection's window.
//!
//! The four lanes can fill [`LANE_WINDOWS`]: at the receiver when no lane is ready, and at the sender when the path is
//! slow. [`CONNECTION_WINDOW`] and [`SEND_WINDOW`] are both larger, so a request always has room.

use parking_lot::Mutex;
use quinn::{Connection, VarInt};

use crate::{LANES, pipe};

/// The receive window of one stream, which is also the flow control credit of a lane.
pub(crate) const STREAM_WINDOW: u32 = 512 << 10;
/// The bytes that all lanes together may have in flight.
const LANE_WINDOWS: u32 = STREAM_WINDOW * LANES as u32;
/// The most bytes that a new link's pipes (application byte streams) can have in flight. It is added to the connection
/// and send windows, so that pipes take no capacity from the streams that carry room messages (lanes).
#[expect(clippy::cast_possible_truncation, reason = "a few megabytes")]
const PIPE_WINDOWS: u32 = pipe::WORST as u32;
/// The receive window of a connection. The lanes can fill only half of the part that is not reserved for pipes.
pub(crate) const CONNECTION_WINDOW: u32 = (4 << 20) + PIPE_WINDOWS;
/// The unacknowledged bytes buffered for one peer. The lanes can fill only two thirds of the part that is not reserved
/// for pipes.
pub(crate) const SEND_WINDOW: u64 = (3 << 20) + PIPE_WINDOWS as u64;
/// The most [`crate::Stream`]s that each side of a link may open.
pub(crate) const STREAMS: usize = 128;

const _: () = assert!(
    CONNECTION_WINDOW >= 2 * LANE_WINDOWS + PIPE_WINDOWS
        && SEND_WINDOW >= LANE_WINDOWS as u64 + PIPE_WINDOWS as u64 + (1 << 20)
);

/// Enlarges the QUIC flow-control windows of one link as the link opens more streams and pipes. The windows never
/// shrink.
#[derive(Debug)]
pub(crate) struct Windows {
    connection: Connection,
    reserved: Mutex<Reserved>,
}

/// The numbers of streams and of additional pipes for which the link's flow-control windows have been enlarged.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Reserved {
    streams: usize,
    further_pipes: usize,
}

impl Windows {
    pub(crate) fn new(connection: Connection) -> Windows {
        Windows { connection, reserved: Mutex::default() }
    }

    /// Enlarges the flow-control windows to fit the bytes that this many [`crate::Stream`]s can have in flight.
    pub(crate) fn reserve_for_streams(&self, streams: usize) {
        self.reserve(Reserved { streams, further_pipes: 0 });
    }

    /// Enlarges the flow-control windows to fit this many pipes in addition to those that a new link allows.
    pub(crate) fn reserve_for_pipes(&self, further_pipes: usize) {
        self.reserve(Reserved { streams: 0, further_pipes });
    }

    fn reserve(&self, wanted: Reserved) {
        let mut reserved = self.reserved.lock();
        let needed = Reserved {
            streams: reserved.streams.max(wanted.streams),
            further_pipes: reserved.further_pipes.max(wanted.further_pipes),
        };
        if std::mem::replace(&mut *reserved, needed) != needed {
            let more = u64::from(STREAM_WINDOW) * needed.streams as u64 + (pipe::FREE * needed.further_pipes) as u64;
            let receive = VarInt::from_u64(u64::from(CONNECTION_WINDOW) + more).unwrap_or(VarInt::MAX);
            self.connection.set_receive_window(receive);
            self.connection.set_send_window(SEND_WINDOW + more);
        }
    }
}
