//! Accepts URLs with characters that a client should have percent-encoded, such as `?user={"id":7}`.
//!
//! Node.js and nginx accept them. hyper replies 400 and has no option for it, so [`Escaping`] encodes them before hyper
//! reads the request.
//!
//! Invariants:
//! - Only bytes of a request's URL change, and only those for which hyper would have refused the request.
//! - Input without such a byte is not copied.

mod scanner;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use scanner::Scanner;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client's connection whose request URLs are percent-encoded as they are read.
pub(super) struct Escaping<S> {
    stream: S,
    scanner: Scanner,
    /// Encoded input that the reader has yet to receive: at most three times the size of one read.
    unread: Bytes,
}

impl<S> Escaping<S> {
    pub(super) fn new(stream: S) -> Escaping<S> {
        Escaping { stream, scanner: Scanner::default(), unread: Bytes::new() }
    }

    /// Returns the connection and all input that was taken from it but not processed. `buffered` is the reader's part.
    pub(super) fn into_parts(self, buffered: Bytes) -> (S, Bytes) {
        let rest = if self.unread.is_empty() { buffered } else { [buffered, self.unread].concat().into() };
        (self.stream, rest)
    }

    /// Encodes `input`, which starts with a byte that the scanner has reported.
    fn encode(&mut self, mut input: &[u8]) -> Bytes {
        let mut encoded = Vec::with_capacity(input.len());
        while let [byte, rest @ ..] = input {
            let plain = self.scanner.find_refused(rest).unwrap_or(rest.len());
            encoded.extend_from_slice(percent_encoding::percent_encode_byte(*byte).as_bytes());
            encoded.extend_from_slice(&rest[..plain]);
            input = &rest[plain..];
        }
        encoded.into()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            let Some(at) = this.scanner.find_refused(&buf.filled()[start..]) else { return Poll::Ready(Ok(())) };
            this.unread = this.encode(&buf.filled()[start + at..]);
            buf.set_filled(start + at);
        }
        let count = this.unread.len().min(buf.remaining());
        buf.put_slice(&this.unread.copy_to_bytes(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
