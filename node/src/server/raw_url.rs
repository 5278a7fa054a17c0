//! Rewrites two kinds of request line that Node.js accepts and hyper cannot be configured to accept:
//!
//! - A URL with characters that a client should have percent-encoded, such as `?user={"id":7}`, gets them encoded.
//! - A WebSocket upgrade over HTTP/1.0, which nginx sends without `proxy_http_version 1.1`, becomes one over HTTP/1.1.
//!
//! Invariants:
//! - Only the request line changes, and only where hyper would have refused the request or its upgrade.
//! - Input is copied only if it has a URL with such a character, or an HTTP/1.0 request.

mod scanner;

use std::{
    io::{self, IoSlice},
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use scanner::{Finding, Scanner};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client's connection whose request lines are rewritten as they are read.
pub(super) struct Escaping<S> {
    stream: S,
    scanner: Scanner,
    /// Rewritten input that hyper has not read yet. Its size is at most that of `held` plus three times that of one
    /// read.
    unread: Bytes,
    /// The head of an HTTP/1.0 request, from the last digit of its version on. It is held back until the headers show
    /// whether the request is a WebSocket upgrade, whose version must become 1.1.
    held: Vec<u8>,
    held_max: usize,
}

impl<S> Escaping<S> {
    /// Wraps a client's connection. If `old_head_max` is set, a WebSocket upgrade over HTTP/1.0 whose head has at most
    /// that many bytes is rewritten to HTTP/1.1.
    pub(super) fn new(stream: S, old_head_max: Option<usize>) -> Escaping<S> {
        let (scanner, held_max) = (Scanner::new(old_head_max.is_some()), old_head_max.unwrap_or(0));
        Escaping { stream, scanner, unread: Bytes::new(), held: Vec::new(), held_max }
    }

    /// Returns the connection and all input that was taken from it but not processed. `buffered` is the reader's part.
    pub(super) fn into_parts(self, buffered: Bytes) -> (S, Bytes) {
        let has_more = !self.unread.is_empty() || !self.held.is_empty();
        (self.stream, if has_more { [buffered, self.unread, self.held.into()].concat().into() } else { buffered })
    }

    /// Rewrites newly read `input`, and returns the bytes that hyper may read now. `found` is the scanner's first
    /// result for `input`. Empty `input` means the end of the stream.
    fn rewrite(&mut self, mut input: &[u8], mut found: Option<(usize, Finding)>) -> Bytes {
        let (mut output, has_ended) = (Vec::with_capacity(input.len()), input.is_empty());
        while let Some((at, finding)) = found {
            let (before, byte) = (&input[..at], input[at]);
            match finding {
                Finding::RefusedByte => {
                    output.extend_from_slice(before);
                    output.extend_from_slice(percent_encoding::percent_encode_byte(byte).as_bytes());
                }
                Finding::OldVersion => {
                    output.extend_from_slice(before);
                    self.held.push(byte);
                }
                Finding::EndOfOldHead { is_upgrade } => {
                    if is_upgrade && let Some(digit) = self.held.first_mut() {
                        *digit = b'1';
                    }
                    output.extend(mem::take(&mut self.held));
                    output.extend_from_slice(&input[..=at]);
                }
            }
            input = &input[at + 1..];
            found = self.scanner.find(input);
        }
        if self.held.is_empty() || has_ended || self.held.len() + input.len() > self.held_max {
            output.extend(mem::take(&mut self.held));
            output.extend_from_slice(input);
        } else {
            self.held.extend_from_slice(input);
        }
        output.into()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            let input = &buf.filled()[start..];
            let found = this.scanner.find(input);
            if found.is_none() && this.held.is_empty() {
                return Poll::Ready(Ok(()));
            }
            this.unread = this.rewrite(input, found);
            buf.set_filled(start);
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
