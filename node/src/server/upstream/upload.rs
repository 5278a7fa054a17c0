//! The body of a request on its way to the upstream.
//!
//! Invariant: only the time spent waiting for the client counts as a pause, not the time that the application takes.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::{
    sync::oneshot,
    time::{Sleep, sleep},
};

use super::Failure;
use crate::net::http_client::streaming::Stream;

/// Returns the body to forward. The receiver gets the reason if the client causes the body to fail.
pub(super) fn watch(body: Incoming, pause_max: Duration) -> (Stream, Option<oneshot::Receiver<Failure>>) {
    if body.is_end_stream() {
        return (Stream::default(), None);
    }
    let (failure, receiver) = oneshot::channel();
    (Upload { body, pause_max, pause: None, failure: Some(failure) }.boxed_unsync(), Some(receiver))
}

/// A body that fails if its client pauses for too long.
struct Upload {
    body: Incoming,
    pause_max: Duration,
    pause: Option<Pin<Box<Sleep>>>,
    failure: Option<oneshot::Sender<Failure>>,
}

impl Upload {
    fn fail(&mut self, status: StatusCode, text: &'static str) -> io::Error {
        if let Some(failure) = self.failure.take() {
            // The receiver is gone if the response has already begun.
            let _ = failure.send((status, text));
        }
        io::Error::other(text.trim_end())
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let upload = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut upload.body).poll_frame(cx) {
            upload.pause = None;
            let broken = |_| upload.fail(StatusCode::BAD_REQUEST, "the request's body is incomplete\n");
            return Poll::Ready(frame.map(|frame| frame.map_err(broken)));
        }
        ready!(upload.pause.get_or_insert_with(|| Box::pin(sleep(upload.pause_max))).as_mut().poll(cx));
        let text = "the request's body paused for too long (limits.body_timeout)\n";
        Poll::Ready(Some(Err(upload.fail(StatusCode::REQUEST_TIMEOUT, text))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
