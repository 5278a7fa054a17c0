//! Gives a polling reply the form that the application's own Engine.IO server would give it.

use http::{HeaderValue, Response, StatusCode, header};

use super::transport::Body;
use crate::{
    config::{NodeConfig, Replies},
    shard::transport::poll_reply::PollReply,
};

pub(super) fn into_response(config: &NodeConfig, reply: PollReply) -> Response<Body> {
    if !config.has_application() {
        return reply.into_response();
    }
    let is_python = config.http_options().replies == Replies::Python;
    let confirms_post = reply.confirms_post();
    let mut response = reply.into_response();
    if is_python || response.status() != StatusCode::OK {
        response.headers_mut().remove(header::CACHE_CONTROL);
    }
    if is_python && confirms_post {
        *response.body_mut() = Body::new("OK".into());
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    }
    response
}
