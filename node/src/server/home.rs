//! Routes a long-polling request to the shard or the node that has its session.

use std::rc::Rc;

use http::{Method, Request, header};
use hyper::body::Incoming;
use protocol::{
    engine::{Revision, session::Refusal},
    sid::Sid,
};

use super::{
    forward::edge,
    transport::polling::{OpenPoll, post},
};
use crate::shard::{Shard, transport::poll_reply::PollReply};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionLocation {
    /// The given shard of this node.
    Shard(u8),
    /// Another node, which the session id names.
    Remote,
}

/// Serves one polling request of the session `sid`.
pub(crate) async fn serve(shard: &Rc<Shard>, home: SessionLocation, sid: Sid, request: Request<Incoming>) -> PollReply {
    match (request.method(), home) {
        (&Method::GET, SessionLocation::Shard(at)) => OpenPoll::begin(shard, at, sid).wait_reply().await,
        (&Method::GET, SessionLocation::Remote) => edge::poll(shard, sid).await,
        (&Method::POST, _) if is_binary(&request) && sid.revision() == Revision::V4 => Refusal::EMPTY.into(),
        (&Method::POST, SessionLocation::Shard(at)) => post(shard, at, sid, request.into_body()).await,
        (&Method::POST, SessionLocation::Remote) => edge::post(shard, sid, request.into_body()).await,
        _ => Refusal::BAD_METHOD.into(),
    }
}

fn is_binary(request: &Request<Incoming>) -> bool {
    request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/octet-stream")
}
