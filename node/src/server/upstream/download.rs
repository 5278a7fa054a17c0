//! The body of an application's response, which breaks off when it keeps a stopping process from exiting.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub(super) const CUT: &str = "it did not end in time for the stop of its process";

pub(super) struct Download {
    body: Incoming,
    cut: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl Download {
    pub(super) fn new(body: Incoming, cut: Option<&CancellationToken>) -> Download {
        Download { body, cut: cut.map(|cut| Box::pin(cut.clone().cancelled_owned())) }
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context).map_err(io::Error::other);
        if frame.is_pending() && self.cut.as_mut().is_some_and(|cut| cut.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Some(Err(io::Error::other(CUT))));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
