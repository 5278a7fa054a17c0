//! Applies the rules of `workers.route_by` to a request for the application, and to its response.
//!
//! Invariant: a response leaves only when its worker has the keys in it.

use std::{io, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::join_all, stream};
use http::{HeaderMap, Method, Response, Uri, header, request};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Body as _, Frame};

use crate::{
    logging::log_limit::warn_limited,
    net::http_client::streaming::Stream,
    shard::{
        Shard,
        key_task::{self, Claim, NotFound},
    },
    worker::{
        link::Link,
        route::{LOOKUP, RouteKey, rules::Rules},
    },
};

/// The largest bodies that are searched for keys. Any client can make the node hold that much of a request.
const REQUEST_BYTES_MAX: usize = 64 << 10;
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The routing keys of one request.
#[derive(Default)]
pub(super) struct RequestKeys {
    keys: Vec<RouteKey>,
    is_websocket: bool,
    /// The request's path, if a rule reads its response.
    read_path: Option<String>,
}

impl RequestKeys {
    /// If a rule reads the response, this changes the request so that the application does not compress that.
    pub(super) async fn of(
        shard: &Shard,
        head: &mut request::Parts,
        body: &mut Stream,
        is_websocket: bool,
    ) -> RequestKeys {
        let context = shard.context();
        let settings = context.settings().clone();
        let rules = Rules::of(&settings.config);
        let read_path = rules.reads_reply(head.uri.path()).then(|| head.uri.path().to_owned());
        if read_path.is_some() {
            head.headers.remove(header::ACCEPT_ENCODING);
        }
        let is_read = rules.reads_request(head.uri.path()) && !body.is_end_stream();
        let text = if is_read { peek(body, REQUEST_BYTES_MAX).await } else { String::new() };
        let matches = rules.in_request(&head.uri, &head.headers, &text);
        context.workers.routing().activity().count(&matches);
        let mut keys = Vec::from_iter(matches.iter().map(|found| found.key));
        if keys.is_empty() && context.workers.links().iter().any(|link| link.lingers()) {
            keys.extend(key_of_page(rules, head));
        }
        RequestKeys { keys, is_websocket, read_path }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Finds the worker of the first key, and gives it the others that no worker has.
    pub(super) async fn claim(&self, shard: &Shard) -> Result<Claim, NotFound> {
        let (first, further) = self.keys.split_first().ok_or(NotFound::NoWorker)?;
        let namespace = if self.is_websocket { "" } else { LOOKUP };
        let claim = key_task::find(shard, *first, namespace, None).await?;
        join_all(further.iter().map(|key| key_task::add_further(shard, claim.link(), *key, namespace))).await;
        Ok(claim)
    }

    pub(super) fn reads_response(&self) -> bool {
        self.read_path.is_some()
    }

    /// Gives a worker the keys in its response: in the body after a success, or in the target of a redirect.
    pub(super) async fn take_from(&self, shard: &Shard, link: &Arc<Link>, response: &mut Response<Stream>) {
        let Some(path) = &self.read_path else { return };
        let settings = shard.context().settings().clone();
        let rules = Rules::of(&settings.config);
        let is_read = response.status().is_success();
        let text = if is_read { peek(response.body_mut(), RESPONSE_BYTES_MAX).await } else { String::new() };
        let mut matches = rules.in_reply(path, &text);
        if let Some(target) = response.headers().get(header::LOCATION).and_then(|it| Uri::try_from(it.as_bytes()).ok())
        {
            matches.extend(rules.in_redirect(path, &target));
        }
        shard.context().workers.routing().activity().count(&matches);
        if let Some(recorder) = shard.context().workers.recorder() {
            recorder.note_request_keys(self.keys.iter().copied().chain(matches.iter().map(|found| found.key)));
        }
        join_all(matches.iter().map(|found| key_task::take(shard, link, found.key))).await;
    }
}

/// The key in the URL of the page that requests a script or another file. If a lingering worker has sent that page, only
/// its version has those files. A link to another page leads to the new version.
fn key_of_page(rules: Rules<'_>, head: &request::Parts) -> Option<RouteKey> {
    let is_page = head.headers.get(header::ACCEPT).is_some_and(|kinds| kinds.as_bytes().starts_with(b"text/html"));
    let referer = head.headers.get(header::REFERER).filter(|_| head.method == Method::GET && !is_page)?;
    let page = Uri::try_from(referer.as_bytes()).ok()?;
    rules.in_request(&page, &HeaderMap::new(), "").first().map(|found| found.key)
}

/// Returns the text of a whole body, which stays readable. It is empty if the body is too large, or breaks off.
async fn peek(body: &mut Stream, bytes_max: usize) -> String {
    let mut frames: Vec<io::Result<Frame<Bytes>>> = Vec::new();
    let mut copy = Vec::new();
    let is_whole = loop {
        if copy.len() as u64 + body.size_hint().lower() > bytes_max as u64 {
            warn_limited!(bytes_max, "an HTTP body is too large to read the keys of workers.route_by in it");
            break false;
        }
        let Some(frame) = body.frame().await else { break true };
        let is_broken = frame.is_err();
        copy.extend(frame.iter().filter_map(Frame::data_ref).flatten());
        frames.push(frame);
        if is_broken {
            break false;
        }
    };
    let rest = BodyStream::new(std::mem::take(body));
    *body = StreamBody::new(stream::iter(frames).chain(rest)).boxed_unsync();
    if is_whole { String::from_utf8_lossy_owned(copy) } else { String::new() }
}
