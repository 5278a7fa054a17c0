//! Records the values of a request and its response, while `starling check` searches for routing rules.
//!
//! Invariant: bodies are copied as they pass, so nothing waits for the recording.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Response, Uri, header, request};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use parking_lot::Mutex;
use serde_json::Value as Json;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    net::http_client::streaming::Stream,
    state::NodeState,
    worker::recorder::{
        Recorder,
        traffic::{Kind, MESSAGE_BYTES_MAX, Message, Party, Traffic},
    },
};

/// A longer text is a page, and not a key.
const TEXT_BYTES_MAX: usize = 256;

/// A request and its response. They are recorded when both bodies have been dropped.
pub(super) struct Recording(Arc<Mutex<Exchange>>);

struct Exchange {
    recorder: Arc<Recorder>,
    uri: Uri,
    request: Half,
    response: Half,
}

#[derive(Default)]
struct Half {
    at: u64,
    headers: HeaderMap,
    /// It is cut off when it exceeds `MESSAGE_BYTES_MAX`.
    body: Vec<u8>,
}

impl Recording {
    /// `None` unless values are being recorded. The request is changed so that the response is not compressed.
    pub(super) fn begin(node: &NodeState, head: &mut request::Parts, body: &mut Stream) -> Option<Recording> {
        let recorder = node.workers.recorder().filter(|it| it.records_values())?.clone();
        head.headers.remove(header::ACCEPT_ENCODING);
        let request = Half { at: recorder.write(Traffic::tick), headers: head.headers.clone(), body: Vec::new() };
        let exchange = Exchange { recorder, uri: head.uri.clone(), request, response: Half::default() };
        let recording = Recording(Arc::new(Mutex::new(exchange)));
        recording.watch(body, |exchange| &mut exchange.request);
        Some(recording)
    }

    pub(super) fn watch_response(self, response: &mut Response<Stream>) {
        let mut exchange = self.0.lock();
        exchange.response.at = exchange.recorder.write(Traffic::tick);
        exchange.response.headers = response.headers().clone();
        let is_stream = exchange.response.has_type("event-stream");
        drop(exchange);
        if response.status().is_success() && !is_stream {
            self.watch(response.body_mut(), |exchange| &mut exchange.response);
        }
    }

    fn watch(&self, body: &mut Stream, half: fn(&mut Exchange) -> &mut Half) {
        let exchange = self.0.clone();
        let copy = move |frame: &Frame<Bytes>| {
            let mut exchange = exchange.lock();
            let copy = &mut half(&mut exchange).body;
            if let Some(data) = frame.data_ref().filter(|_| copy.len() <= MESSAGE_BYTES_MAX) {
                copy.extend_from_slice(data);
            }
        };
        *body = std::mem::take(body).inspect_frame(copy).boxed_unsync();
    }
}

impl Half {
    fn has_type(&self, part: &str) -> bool {
        self.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains(part))
    }

    /// The body as JSON, if it is that, a form or a short text.
    fn json(&self) -> Option<Json> {
        if self.body.len() > MESSAGE_BYTES_MAX {
            return None;
        }
        if self.has_type("x-www-form-urlencoded") {
            return Some(url::form_urlencoded::parse(&self.body).collect());
        }
        let text = || str::from_utf8(&self.body).ok().filter(|text| text.len() <= TEXT_BYTES_MAX).map(Json::from);
        serde_json::from_slice(&self.body).ok().filter(|json: &Json| !json.is_number()).or_else(text)
    }

    /// A hash that is equal for equal pages.
    fn page(&self) -> Option<u64> {
        let body = Some(&self.body[..]).filter(|body| !body.is_empty() && self.has_type("html"));
        self.headers.get(header::ETAG).map(|tag| tag.as_bytes()).or(body).map(xxh3_64)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let Exchange { recorder, uri, request, response } = self;
        if response.page().is_some_and(|page| recorder.is_front_page(uri, page)) {
            return;
        }
        let sent = Message { party: Party::Request(request.at), at: request.at };
        let received = Message { at: response.at, ..sent };
        let target = response.headers.get(header::LOCATION).and_then(|it| Uri::try_from(it.as_bytes()).ok());
        let bodies = [(sent, Kind::Request, request.json()), (received, Kind::Reply, response.json())];
        recorder.write(|traffic| {
            traffic.add_path(sent, uri.path());
            traffic.add_head(sent, uri, &request.headers);
            for (message, kind, body) in &bodies {
                if let Some(body) = body {
                    traffic.add_body(*message, *kind, uri.path(), body);
                }
            }
            if let Some(target) = &target {
                traffic.add_redirect(received, uri.path(), target);
            }
        });
    }
}
