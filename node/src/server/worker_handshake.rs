//! Lets a worker decide about a client's handshake.
//!
//! Invariant: if no worker decides in time, the response is 503, which stock clients retry. They do not retry a
//! CONNECT_ERROR.

use std::rc::Rc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use tokio::time::{sleep_until, timeout, timeout_at};

use super::{
    delegation::Delegation,
    handshake_json::describe,
    plain, refusals,
    remote_addr::ClientInfo,
    transport::Body,
    websocket::is_upgrade,
    worker_wait::{WaitError, is_ready, until_offered},
};
use crate::{
    config::{NodeConfig, route_by::RouteBy},
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    metrics::{Label as _, RelayCause, WorkerHandshake},
    runtime::clock,
    shard::{
        Shard,
        gateway::Gateway,
        key_task,
        session_moves::MOVE_TIMEOUT,
        workers::{clients::handshakes::Wanted, host::Host as _},
    },
    state::admission::NewSession,
    trace::{Actor, Cause},
    worker::{
        ConnId,
        route::rules::{Matches, Rules},
        verdict::{Acceptance, Verdict},
    },
};

/// A handshake that has outlived this many workers may be what ends them.
const OFFERS_MAX: usize = 5;

/// As in nginx, this status stands for a connection that is closed without a response.
const NO_RESPONSE: u16 = 444;

/// The headers that frame a response or a WebSocket handshake. A worker cannot set them.
const RESERVED_HEADERS: [header::HeaderName; 6] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::SEC_WEBSOCKET_ACCEPT,
    header::SEC_WEBSOCKET_EXTENSIONS,
];

/// An extension of the response to a handshake to which a worker has replied.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    /// The response has the worker's headers.
    Decided,
    /// The worker has not made the decisions that were left to it, and the response must not be sent.
    Undecided,
    /// The application has closed the connection without a response, and the node must do the same.
    Closed,
}

/// A handshake that was offered to a worker. It must be kept until the session has been opened: dropping it earlier
/// notifies the worker that the client is gone.
pub(super) struct Offer {
    shard: Rc<Shard>,
    conn: ConnId,
}

impl Offer {
    /// Binds a new session to the worker that has accepted its handshake.
    fn assign<B>(&self, new_session: &mut NewSession, request: &Request<B>, acceptance: &Acceptance) {
        new_session.permit.note_response(request, &acceptance.headers);
        new_session.worker = Some(self.conn);
    }

    /// Gives the worker the keys after the first, unless other workers have them.
    async fn add_further_keys(&self, keys: &Matches<'_>) {
        for further in keys.iter().skip(1) {
            if let Some(link) = self.shard.with(|gateway| gateway.handshakes().link_of(self.conn)) {
                Box::pin(key_task::add_further(&self.shard, &link, further.key, "")).await;
            }
        }
    }

    /// The connection, once its session has been opened.
    pub(super) fn connection(&self) -> Option<ConnKey> {
        self.shard.with(|gateway| gateway.workers().connections.key_of(self.conn))
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.shard.with(|gateway| gateway.handshakes().withdraw(self.conn));
    }
}

/// In worker mode, offers a handshake to a worker and waits for the decision. If the session `may_move` to another
/// node, the worker also reports what the application's middleware did with the request.
///
/// # Errors
/// The response for a client that gets no session.
pub(super) async fn offer<B>(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    delegation: Delegation,
    request: &Request<B>,
    new_session: &mut NewSession,
    may_move: bool,
) -> Result<Option<(Offer, Acceptance)>, Box<Response<Body>>> {
    let settings = shard.context().settings().clone();
    if !settings.config.workers.enabled {
        return Ok(None);
    }
    let count = |result| _ = shard.context().metrics.worker_handshakes.of(result).inc();
    let refuse = |result: WorkerHandshake, cause: Cause| {
        count(result);
        shard.context().trace.add_refusal(refusals::subject(client), &cause);
    };
    let give_up =
        |result: WorkerHandshake| refuse(result, Cause::new(Actor::Node, result.as_str(), result.description()));
    if !is_upgrade(request.headers()) {
        await_old_connection(shard, client).await;
    }
    let keys = Rules::of(&settings.config).in_handshake(request.uri(), request.headers());
    let wanted = wanted_worker(shard, client, &keys);
    note_keys(shard, &settings.config, &keys);
    let is_old = new_session.legacy_query.is_some();
    let mut deadline = clock::now() + settings.config.socketio.connect_timeout;
    for _ in 0..OFFERS_MAX {
        let description = || {
            let mut description = describe(&settings.config, client, delegation, request, is_old);
            if may_move {
                description["compare"] = true.into();
            }
            description
        };
        let begin = |is_overdue| {
            shard.with(|gateway| gateway.handshakes().begin(description, &wanted, is_overdue, clock::now()))
        };
        let (conn, verdict) = until_offered(shard, &mut deadline, begin).await.map_err(|error| {
            match error {
                WaitError::Rate => note_deferred(shard, client),
                WaitError::Unlinked | WaitError::NoWorker => give_up(WorkerHandshake::NoWorker),
            }
            unavailable(error.report())
        })?;
        let offer = Offer { shard: shard.clone(), conn };
        match timeout_at(deadline.into(), verdict).await {
            Ok(Ok(_)) if !delegation.still_holds(shard.context()) => return Err(undecided()),
            Ok(Ok(Verdict::Refuse { status: StatusCode::MISDIRECTED_REQUEST, .. })) if delegation.other_path => {
                return Err(undecided());
            }
            Ok(Ok(Verdict::Accept(acceptance))) => {
                count(WorkerHandshake::Accepted);
                if let Some(recorder) = shard.context().workers.recorder() {
                    recorder.note_handshake(conn, request.uri(), request.headers(), &keys);
                }
                offer.add_further_keys(&keys).await;
                offer.assign(new_session, request, &acceptance);
                return Ok(Some((offer, acceptance)));
            }
            Ok(Ok(Verdict::Refuse { status, headers, body })) => {
                let sent = Some(status).filter(|status| *status != NO_RESPONSE);
                refuse(
                    WorkerHandshake::Refused,
                    refusals::by_application(shard.context(), delegation, request, sent, &body),
                );
                return Err(refusal(&settings.config, status, headers, body));
            }
            // The worker stops, is gone, or is no longer the one for this client.
            Ok(Err(_)) => {}
            Err(_) => break,
        }
    }
    give_up(WorkerHandshake::Unanswered);
    warn_limited!("refusing a client with 503: its worker did not reply to the handshake");
    Err(unavailable("the worker did not reply\n"))
}

/// Offers a worker a handshake that another node has already accepted, so that the session can move here. Unlike a new
/// handshake, it does not wait for a worker to become ready, and a refusal is left out of the worker's statistics.
/// Neither is needed, because after a failure the other node keeps serving the client.
///
/// With `is_guarded`, the application's middleware runs a second time, which counts against `workers.connect_rate`. The
/// handshake skips the queue for that rate, because the client has already queued on the other node.
pub(super) async fn repeat<B>(
    shard: &Rc<Shard>,
    client: &ClientInfo,
    delegation: Delegation,
    request: &Request<B>,
    new_session: &mut NewSession,
    is_guarded: bool,
) -> Result<(Offer, Acceptance), RelayCause> {
    await_old_connection(shard, client).await;
    let settings = shard.context().settings().clone();
    let rate = if is_guarded { settings.config.workers.connect_rate as u64 } else { 0 };
    // Wait at most half of `MOVE_TIMEOUT` for the rate limit, to leave the other half for the application's middleware.
    let turn = timeout(MOVE_TIMEOUT / 2, shard.context().workers.pacing().next_turn(rate)).await;
    let (turn, now) = (turn.map_err(|_| RelayCause::Unavailable)?, clock::now());
    let description = || {
        let mut description = describe(&settings.config, client, delegation, request, false);
        (description["compare"], description["repeated"]) = (true.into(), true.into());
        description
    };
    let wanted =
        wanted_worker(shard, client, &Rules::of(&settings.config).in_handshake(request.uri(), request.headers()));
    let begin = |gateway: &mut Gateway| {
        let begun = gateway.handshakes().begin(description, &wanted, false, now);
        begun.inspect(|(conn, _)| gateway.handshakes().mark_repeated(*conn))
    };
    let begun = is_ready(shard.context(), now).then(|| shard.with(begin));
    let (conn, verdict) = begun.flatten().ok_or(RelayCause::Unavailable)?;
    if let Some(turn) = turn {
        turn.spend(now);
    }
    let offer = Offer { shard: shard.clone(), conn };
    match verdict.await {
        Ok(_) if !delegation.still_holds(shard.context()) => Err(RelayCause::Version),
        Ok(Verdict::Accept(acceptance)) => {
            offer.assign(new_session, request, &acceptance);
            Ok((offer, acceptance))
        }
        Ok(Verdict::Refuse { status: StatusCode::SERVICE_UNAVAILABLE, .. }) | Err(_) => Err(RelayCause::Unavailable),
        Ok(Verdict::Refuse { .. }) => Err(RelayCause::Identity),
    }
}

/// Delays a handshake while an earlier polling connection from the client's address is still receiving its last POST.
async fn await_old_connection(shard: &Shard, client: &ClientInfo) {
    if let Some(until) = shard.context().workers.reconnects().delayed_until(client.address, clock::now()) {
        sleep_until(until.into()).await;
    }
}

fn wanted_worker(shard: &Shard, client: &ClientInfo, keys: &Matches<'_>) -> Wanted {
    let context = shard.context();
    if let Some(first) = keys.first() {
        return Wanted::Key(first.key, first.rule);
    }
    let workers = &context.workers;
    let has_late_keys = context.settings().config.workers.has_late_keys();
    let expected = if has_late_keys { workers.routing().expected().take(client.address, clock::now()) } else { None };
    let for_check = || Some(workers.recorder()?.worker_for_handshake(&workers.links())?.hello().id.clone());
    expected.or_else(for_check).map_or(Wanted::Any, Wanted::Worker)
}

/// Counts a handshake's keys, and warns if the rules seem to find none.
fn note_keys(shard: &Shard, config: &NodeConfig, keys: &Matches<'_>) {
    let rules = config.workers.route_rules();
    let routing = shard.context().workers.routing();
    routing.activity().count(keys);
    if !rules.is_empty()
        && rules.iter().all(RouteBy::reads_handshakes)
        && routing.key_check().is_never_found(keys.first().map(|first| first.key))
    {
        tracing::warn!(
            "workers.route_by routes nothing so far, because no handshake has had {:?}: compare the name and its letter \
             case with what your clients send in their first request",
            Vec::from_iter(rules.iter().map(RouteBy::to_string)).join(" or ")
        );
    }
}

fn note_deferred(shard: &Shard, client: &ClientInfo) {
    shard.context().metrics.worker_handshakes_deferred.inc();
    let text = "more clients wait than `workers.connect_rate` admits in time; the client received 503";
    shard.context().trace.add_refusal(refusals::subject(client), &Cause::new(Actor::Node, "connect_rate", text));
}

/// Adds a worker's headers to a response. Where both have a header, the node's stays.
pub(super) fn add_headers(response: &mut Response<Body>, mut headers: HeaderMap) {
    for name in RESERVED_HEADERS.iter().chain(response.headers().keys()) {
        headers.remove(name);
    }
    response.headers_mut().extend(headers);
    response.extensions_mut().insert(Outcome::Decided);
}

fn refusal(config: &NodeConfig, status: StatusCode, headers: HeaderMap, body: String) -> Box<Response<Body>> {
    let closes = config.has_application() && status == NO_RESPONSE && headers.is_empty() && body.is_empty();
    let mut response = Response::new(Body::new(Bytes::from(body)));
    *response.status_mut() = status;
    add_headers(&mut response, headers);
    if closes {
        response.extensions_mut().insert(Outcome::Closed);
    }
    Box::new(response)
}

fn undecided() -> Box<Response<Body>> {
    let mut response = unavailable("");
    response.extensions_mut().insert(Outcome::Undecided);
    response
}

fn unavailable(text: &'static str) -> Box<Response<Body>> {
    let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, text);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    Box::new(response)
}
