//! The write queue of one WebSocket: its own bytes, and ranges of the shared logs of rooms.
//!
//! Invariants:
//! - Bytes are written in order and frames are never interleaved: a partial write is finished before anything else.
//! - While the kernel accepts everything, nothing is queued: a turn's bytes are written directly from the room's log.
//! - Bytes that the kernel does not accept wait in a `Lag`, and so does everything after them.
//! - `take_sent` counts each written byte exactly once, and no others.

mod lag;

use std::io;

use bytes::Bytes;

use crate::shard::{
    room::{Rooms, StreamId},
    transport::{bodies::Sharing, tcp::Tcp},
};
use crate::state::client_limits::Stall;
use lag::Lag;
pub(crate) use lag::{Footprint, behind_max};

/// Maximum bytes per write while catching up.
const CATCH_UP_BYTES: usize = 256 * 1024;
/// Maximum bytes written to finish the current frame, or what TLS has already encrypted, so that a close frame can
/// follow when a slow client is disconnected.
const CLOSE_BYTES_MAX: usize = 128 * 1024;

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Everything was written.
    Done,
    /// The kernel accepts no more; the caller must wait until the socket is writable.
    Blocked,
    /// The client is too slow: the log no longer has the bytes that it needs next, or the write timed out.
    Behind,
    /// The connection is broken.
    Broken,
}

/// The output of one WebSocket that has not been written yet.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    own: Vec<u8>,
    /// Boxed because most connections do not lag, and a fan-out touches thousands of outboxes.
    lag: Option<Box<Lag>>,
    /// Bytes written since the last `take_sent`.
    sent: u64,
}

impl Outbox {
    /// The buffer for bytes that only this connection gets. The next `flush` writes them.
    pub(crate) fn own(&mut self) -> &mut Vec<u8> {
        &mut self.own
    }

    /// Whether the backlog exceeds the hard limit, so that the connection must be closed now.
    pub(crate) fn exceeds_limit(&self, queue_bytes: usize) -> bool {
        self.lag.as_ref().is_some_and(|lag| lag.exceeds_limit(queue_bytes))
    }

    /// Whether the backlog has exceeded `queue_bytes` for too long without shrinking. Call once a second.
    pub(crate) fn stays_behind(&mut self, queue_bytes: usize, stall: Stall) -> bool {
        self.lag.as_mut().is_some_and(|lag| lag.stays_behind(queue_bytes, stall))
    }

    /// Marks the parts of the rooms' logs that the backlog needs, so that `Rooms::sweep_logs` keeps them.
    pub(crate) fn mark_logs(&self, rooms: &mut Rooms) {
        if let Some(lag) = &self.lag {
            lag.mark_logs(rooms);
        }
    }

    pub(crate) fn backlog_bytes(&self) -> usize {
        self.lag.as_ref().map_or(0, |lag| lag.bytes())
    }

    pub(crate) fn add_to(&self, footprint: &mut Footprint) {
        self.lag.iter().for_each(|lag| footprint.add(lag));
    }

    /// Whether there is a backlog of output that the kernel has not accepted.
    pub(crate) fn is_lagging(&self) -> bool {
        self.lag.is_some()
    }

    /// Returns the number of bytes written since the last call.
    pub(crate) fn take_sent(&mut self) -> u64 {
        std::mem::take(&mut self.sent)
    }

    /// Writes the connection's own bytes, or appends them to the backlog.
    pub(crate) fn flush(&mut self, tcp: &Tcp) -> Progress {
        if self.own.is_empty() {
            return if self.is_lagging() { Progress::Blocked } else { Progress::Done };
        }
        let own = std::mem::take(&mut self.own);
        self.offer(tcp, &own, |lag, written| lag.push_own(&own, written))
    }

    /// Writes frames shared with other connections. Bytes that the kernel does not accept are queued without a copy.
    /// With `sharing`, the frames are this connection's own copy, and only their bodies are shared.
    pub(crate) fn write_shared(&mut self, tcp: &Tcp, frames: &Bytes, sharing: Option<Sharing<'_>>) -> Progress {
        self.offer(tcp, frames, |lag, written| {
            lag.allow_for(frames);
            match sharing {
                Some(mut sharing) => lag.push_copy(frames, written, &mut sharing),
                None => lag.push_shared(frames.slice(written..)),
            }
        })
    }

    /// Writes `turn`, the part of a room's log from position `start` on. Bytes that the kernel does not accept are
    /// queued as a cursor into the log.
    ///
    /// The returned flag is set if a new cursor was created. The log must then be kept until `Rooms::release`.
    #[inline(always)]
    pub(crate) fn write_turn(&mut self, tcp: &Tcp, stream: StreamId, start: u64, turn: &[u8]) -> (Progress, bool) {
        let mut cursor = false;
        let progress = self.offer(tcp, turn, |lag, written| {
            lag.allow_for(turn);
            cursor = lag.push_room(stream, start + written as u64, turn.len() - written);
        });
        (progress, cursor)
    }

    /// Writes frames after all earlier output. If some remain unwritten, calls `keep` with the number of bytes written.
    #[inline(always)]
    fn offer(&mut self, tcp: &Tcp, frames: &[u8], keep: impl FnOnce(&mut Lag, usize)) -> Progress {
        if !self.own.is_empty()
            && let ended @ (Progress::Broken | Progress::Behind) = self.flush(tcp)
        {
            return ended;
        }
        match &mut self.lag {
            Some(lag) => keep(lag, 0),
            None => match write(tcp, frames, &mut self.sent) {
                Ok(written) if written == frames.len() => return Progress::Done,
                Ok(written) => keep(self.lag.insert(Box::new(Lag::after(frames, written))), written),
                Err(error) => return classify_error(&error),
            },
        }
        Progress::Blocked
    }

    /// Writes as much of the backlog as the kernel accepts. Call when the socket is writable.
    pub(crate) fn catch_up(&mut self, tcp: &Tcp, rooms: &mut Rooms) -> Progress {
        while let Some(lag) = self.lag.as_mut().filter(|lag| !lag.is_empty()) {
            let Some(front) = lag.front(rooms) else { return Progress::Behind };
            let offered = front.len().min(CATCH_UP_BYTES);
            let written = match write(tcp, &front[..offered], &mut self.sent) {
                Ok(written) => written,
                Err(error) => return classify_error(&error),
            };
            lag.advance(written, rooms);
            if written < offered {
                return Progress::Blocked;
            }
        }
        self.lag = None;
        self.flush(tcp)
    }

    /// Discards the backlog except for the rest of the current frame. Returns whether another frame can follow.
    pub(crate) fn discard_backlog(&mut self, tcp: &Tcp, rooms: &mut Rooms) -> bool {
        let Some(lag) = self.lag.take() else { return true };
        let rest = lag.front_frames(rooms, tcp.encrypted_ahead()).filter(|rest| rest.len() <= CLOSE_BYTES_MAX);
        let is_whole = rest.is_some();
        self.own = rest.unwrap_or_default().to_vec();
        lag.abandon(rooms);
        is_whole
    }

    /// Writes as much as the kernel can buffer, and discards the rest.
    pub(crate) fn finish(&mut self, tcp: &Tcp, rooms: &mut Rooms) {
        if self.flush(tcp) == Progress::Blocked {
            tcp.allow_unsent();
            self.catch_up(tcp, rooms);
        }
        if let Some(lag) = self.lag.take() {
            lag.abandon(rooms);
        }
    }
}

/// Classifies a write error. A timeout means that the client read nothing for the whole TCP user timeout; any other
/// error is a broken connection.
fn classify_error(error: &io::Error) -> Progress {
    if error.kind() == io::ErrorKind::TimedOut { Progress::Behind } else { Progress::Broken }
}

/// Writes without blocking and adds the count to `sent`. Returns 0 if the write would block.
#[inline(always)]
fn write(tcp: &Tcp, bytes: &[u8], sent: &mut u64) -> io::Result<usize> {
    match tcp.try_write(bytes) {
        Ok(written) => {
            *sent += written as u64;
            Ok(written)
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use mesh::room::RoomKey;
    use protocol::engine::frame;
    use socket2::SockRef;
    use tokio::{
        io::{AsyncRead, AsyncReadExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::{
        formats::conn_key::ConnKey,
        shard::{
            room::{DeliveryOptions, Encoding},
            transport::tcp,
        },
    };

    /// Returns both ends of a connection with a small send buffer.
    async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (far, _) = listener.accept().await.unwrap();
        SockRef::from(&near).set_send_buffer_size(8 * 1024).unwrap();
        (near, far)
    }

    async fn pair() -> (Tcp, TcpStream) {
        let (near, far) = sockets().await;
        (Tcp::plain(near.into_std().unwrap()), far)
    }

    /// Appends `bytes` to the room's log and writes them to its only member, as the fan-out does.
    fn turn(outbox: &mut Outbox, tcp: &Tcp, rooms: &mut Rooms, stream: StreamId, bytes: &[u8]) -> Progress {
        rooms
            .append(stream.room, &Bytes::copy_from_slice(bytes), DeliveryOptions::default(), |_| Bytes::new())
            .unwrap();
        let (log, _) = rooms.lend(stream).unwrap();
        let (_, given) = rooms.next_members(stream, log.end()).next().unwrap();
        let (progress, cursor) = outbox.write_turn(tcp, stream, given, log.get(given..log.end()).unwrap());
        rooms.give_back(stream, log, usize::from(cursor), true);
        progress
    }

    const MEMBER: ConnKey = ConnKey { index: 0, serial: 0 };

    /// Creates a room with one member and returns its JSON stream.
    fn stream(rooms: &mut Rooms, name: &str) -> StreamId {
        let room = rooms.find_or_create(&RoomKey::new("/", name));
        rooms.get_mut(room).unwrap().insert(MEMBER, Encoding::default());
        StreamId { room, encoding: Encoding::default() }
    }

    #[tokio::test]
    async fn a_lagging_client_gets_every_byte_in_order_once_it_reads() {
        let (near, far) = pair().await;
        catches_up(near, far).await;
    }

    #[tokio::test]
    async fn a_lagging_tls_client_gets_every_byte_in_order_once_it_reads() {
        let (near, far) = sockets().await;
        let (near, far) = tcp::tests::encrypted(near, far).await;
        catches_up(near, far).await;
    }

    async fn catches_up(near: Tcp, mut far: impl AsyncRead + Unpin) {
        let (mut outbox, mut rooms) = (Outbox::default(), Rooms::new(usize::MAX / 4));
        let (a, b) = (stream(&mut rooms, "a"), stream(&mut rooms, "b"));
        let mut expected = Vec::new();
        for n in 0..4_000u32 {
            let bytes = format!("<{n:0>400}>").into_bytes();
            expected.extend_from_slice(&bytes);
            if n % 7 == 0 {
                outbox.own().extend_from_slice(&bytes);
                outbox.flush(&near);
            } else if n % 5 == 0 {
                outbox.write_shared(&near, &bytes.into(), (n % 2 == 0).then(|| rooms.bodies().before_token(0, "/")));
            } else {
                turn(&mut outbox, &near, &mut rooms, if n % 3 == 0 { a } else { b }, &bytes);
            }
        }
        assert!(outbox.is_lagging(), "the kernel accepted everything, so the test proves nothing");
        let read = async {
            let mut got = vec![0; expected.len()];
            far.read_exact(&mut got).await.unwrap();
            got
        };
        let write = async {
            while outbox.catch_up(&near, &mut rooms) == Progress::Blocked {
                tcp::tests::writable(&near).await;
            }
        };
        let (got, ()) = tokio::join!(read, write);
        assert!(got == expected, "bytes were lost, repeated or reordered");
        assert_eq!(outbox.take_sent(), expected.len() as u64);
        rooms.get_mut(a.room).unwrap().remove(&MEMBER);
        rooms.remove_if_unused(a.room);
        assert!(
            !outbox.exceeds_limit(0) && rooms.find(&RoomKey::new("/", "a")).is_none(),
            "a backlog or a room was not released"
        );
    }

    #[tokio::test]
    async fn a_client_behind_the_start_of_the_log_is_reported_as_behind() {
        let (near, _far) = pair().await;
        let (mut outbox, mut rooms) = (Outbox::default(), Rooms::new(1_024));
        let room = stream(&mut rooms, "a");
        while turn(&mut outbox, &near, &mut rooms, room, &[0; 4_096]) == Progress::Done {}
        for _ in 0..=behind_max(1_024) / 4_096 {
            turn(&mut outbox, &near, &mut rooms, room, &[0; 4_096]);
        }
        assert!(outbox.exceeds_limit(1_024));
        assert_eq!(outbox.catch_up(&near, &mut rooms), Progress::Behind);
    }

    /// Returns both ends of a connection, with the near end configured as for a real client.
    async fn client() -> (TcpStream, TcpStream) {
        let (near, far) = sockets().await;
        SockRef::from(&near).set_send_buffer_size(200 * 1024).unwrap();
        // Otherwise the bytes in flight could fill the send buffer and leave no room for the close frame.
        SockRef::from(&far).set_recv_buffer_size(64 * 1024).unwrap();
        tcp::limit_unsent(&near);
        (near, far)
    }

    #[tokio::test]
    async fn a_disconnected_slow_client_gets_whole_frames_and_then_the_close() {
        for read_before in [0, 300_000] {
            let (near, far) = client().await;
            is_cut_off(Tcp::plain(near.into_std().unwrap()), far, read_before).await;
            let (near, far) = client().await;
            let (near, far) = tcp::tests::encrypted(near, far).await;
            is_cut_off(near, far, read_before).await;
        }
    }

    async fn is_cut_off(near: Tcp, mut far: impl AsyncRead + Unpin, read_before: usize) {
        let (mut outbox, mut rooms) = (Outbox::default(), Rooms::new(usize::MAX / 4));
        let (room, mut one, mut got) = (stream(&mut rooms, "a"), Vec::new(), Vec::new());
        frame::put_text(&mut one, &[&[b'x'; 997]]);
        turn(&mut outbox, &near, &mut rooms, room, &one.repeat(10_000));
        while got.len() < read_before {
            far.read_buf(&mut got).await.unwrap();
            assert_eq!(outbox.catch_up(&near, &mut rooms), Progress::Blocked);
        }
        assert!(outbox.discard_backlog(&near, &mut rooms));
        outbox.own().extend_from_slice(b"bye");
        outbox.finish(&near, &mut rooms);
        near.shut_down_write();
        far.read_to_end(&mut got).await.unwrap();
        let frames = got.strip_suffix(b"bye").expect("the closing bytes are missing");
        assert!(frames.chunks(one.len()).all(|frame| frame == one), "a frame is incomplete");
        assert!(frames.len() < 10_000 * one.len(), "nothing was discarded");
    }

    #[tokio::test]
    async fn an_orderly_close_hands_the_backlog_to_the_kernel() {
        let (near, mut far) = client().await;
        let (near, mut outbox, mut rooms) =
            (Tcp::plain(near.into_std().unwrap()), Outbox::default(), Rooms::new(usize::MAX / 4));
        let (room, mut sent) = (stream(&mut rooms, "a"), 0);
        while outbox.backlog_bytes() < 50_000 {
            turn(&mut outbox, &near, &mut rooms, room, &[0; 4_096]);
            sent += 4_096;
        }
        outbox.finish(&near, &mut rooms);
        near.shut_down_write();
        assert_eq!(far.read_to_end(&mut Vec::new()).await.unwrap(), sent);
    }

    #[tokio::test]
    async fn a_broken_connection_is_not_reported_as_behind() {
        let (near, far) = pair().await;
        let (mut outbox, mut rooms) = (Outbox::default(), Rooms::new(usize::MAX / 4));
        let room = stream(&mut rooms, "a");
        while turn(&mut outbox, &near, &mut rooms, room, &[0; 4_096]) == Progress::Done {}
        drop(far);
        let mut progress = Progress::Blocked;
        while progress == Progress::Blocked {
            tcp::tests::writable(&near).await;
            progress = outbox.catch_up(&near, &mut rooms);
        }
        assert_eq!(progress, Progress::Broken);
    }
}
