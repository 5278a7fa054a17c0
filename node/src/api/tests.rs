//! Tests of the admin port, request by request.

use std::sync::OnceLock;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;
use crate::{
    shard::handler::{NoHandler, Node},
    state::health::StoreTrouble,
};

struct SingleNode;

impl ClusterInfo for SingleNode {
    fn cluster(&self) -> BoxFuture<'_, ClusterReport> {
        let member = MemberReport {
            generation: 9,
            connections: Some(3),
            slots: 4096,
            address: Some("127.0.0.1:3002".to_owned()),
            version: Some("0.1.0".to_owned()),
            open: Some(OpenReport { owned: 2, single_copy: 2, ..OpenReport::default() }),
            ..MemberReport::alive("node-0", 0)
        };
        let link = LinkReport { node: "node-1".to_owned(), rtt_us: 180, state: LinkState::Up };
        let report = ClusterReport { members: vec![member], links: vec![link], view: 2, ..ClusterReport::default() };
        Box::pin(std::future::ready(report.summarize()))
    }

    fn placement<'a>(&'a self, namespace: &'a str, room: &'a str) -> BoxFuture<'a, PlacementReport> {
        let owner = Some("node-0".to_owned());
        let (namespace, room) = (namespace.to_owned(), room.to_owned());
        Box::pin(std::future::ready(PlacementReport { namespace, room, slot: 7, owner, ..Default::default() }))
    }
}

/// A `Rebalance` fake that refuses requests with a limit and returns a fixed report otherwise.
struct FakeRebalance;

impl Rebalance for FakeRebalance {
    fn rebalance(&self, request: RebalanceRequest) -> BoxFuture<'_, Result<RebalanceReport, String>> {
        let answer = if request.limit.is_some() { Err("there is no other node".to_owned()) } else { Ok(moved(5)) };
        Box::pin(std::future::ready(answer))
    }

    fn rebalancing(&self) -> BoxFuture<'_, RebalanceReport> {
        Box::pin(std::future::ready(moved(6)))
    }
}

fn moved(told: u64) -> RebalanceReport {
    RebalanceReport { nodes: vec![NodeMoves { told, ..NodeMoves::default() }], ..RebalanceReport::default() }
}

/// A `Rights` fake that allows every room except `closed` and reports `node-1` as unreachable.
struct FakeRights;

impl Rights for FakeRights {
    fn explain(&self, request: &RightsRequest) -> RightsReport {
        let allowed = request.room != "closed";
        let code = (!allowed).then(|| "forbidden".to_owned());
        RightsReport { allowed, code, user: request.user.clone(), because: format!("{:?}", request.action) }
    }

    fn revoke(&self, request: RevokeRequest) -> BoxFuture<'_, Result<RevokeReport, String>> {
        let report = RevokeReport { until: 9, partial: true, silent: vec!["node-1".to_owned()] };
        let answer = request.user.map(|_| report).ok_or_else(|| "whose?".to_owned());
        Box::pin(std::future::ready(answer))
    }
}

/// The instant that all times in these tests are relative to.
fn start() -> Instant {
    static START: OnceLock<Instant> = OnceLock::new();
    #[expect(clippy::disallowed_methods, reason = "a test needs one real instant to count from")]
    *START.get_or_init(Instant::now)
}

fn threads() -> Vec<String> {
    vec!["shard-0".to_owned(), "mesh".to_owned()]
}

pub(super) fn state(loopback: bool) -> State {
    let context = crate::app::parts_alone("", NoHandler).unwrap().0;
    State {
        health: Arc::new(Health::new(&threads(), start())),
        metrics: Arc::new(Metrics::new(&threads())),
        node: Node::new(context.clone()),
        context,
        cluster: Arc::new(SingleNode),
        rebalance: Arc::new(FakeRebalance),
        rights: Arc::new(FakeRights),
        keys: Arc::new(Keys::read(&[], &[]).unwrap()),
        taps: Arc::new(Semaphore::new(TAPS_MAX)),
        loopback,
        refresh: Arc::new(|| ()),
        now: start,
    }
}

async fn send(state: &State, request: http::request::Builder) -> (StatusCode, HeaderMap, String) {
    let request = request.body(Body::empty()).unwrap();
    let (head, body) = router(state.clone()).oneshot(request).await.unwrap().into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    (head.status, head.headers, String::from_utf8(bytes.to_vec()).unwrap())
}

async fn get(state: &State, path: &str) -> (StatusCode, Value) {
    let (status, _, body) = send(state, Request::get(path)).await;
    (status, serde_json::from_str(&body).unwrap_or(Value::String(body)))
}

#[tokio::test]
async fn a_node_is_started_when_it_can_serve_and_ready_when_it_should() {
    let state = state(true);
    assert_eq!(get(&state, "/startupz").await.0, StatusCode::SERVICE_UNAVAILABLE);
    state.health.set_store(None);
    state.health.set(Condition::Listening, true);
    assert_eq!(get(&state, "/startupz").await.0, StatusCode::OK);
    let (status, body) = get(&state, "/readyz").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    let checks = json!([
        {"name": "store_open", "ok": true}, {"name": "listening", "ok": true},
        {"name": "joined", "ok": false}, {"name": "not_draining", "ok": true},
    ]);
    assert_eq!(body, json!({"ok": false, "checks": checks}));
    state.health.set(Condition::Joined, true);
    assert_eq!(get(&state, "/readyz").await.0, StatusCode::OK);
    state.health.set_store(Some(StoreTrouble { why: "the disk is full".to_owned(), is_served: false }));
    let (status, body) = get(&state, "/readyz").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(body["checks"][0], json!({"name": "store_open", "ok": false, "why": "the disk is full"}));
    state.health.set_store(None);
    assert_eq!(get(&state, "/readyz").await.0, StatusCode::OK);
    state.health.set(Condition::Draining, true);
    assert_eq!(get(&state, "/readyz").await.0, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(get(&state, "/startupz").await.0, StatusCode::OK, "a draining node still counts as started");
}

#[test]
fn a_node_is_live_while_all_threads_send_heartbeats() {
    let health = Health::new(&threads(), start());
    let at = |seconds: u64| start() + Duration::from_secs(seconds);
    assert!(health.live(at(14)).ok, "each thread is credited with a heartbeat at startup");
    assert!(!health.live(at(15)).ok);
    health.beat(0, at(20));
    let report = health.live(at(30));
    assert_eq!(report.checks.iter().map(|check| check.ok).collect::<Vec<_>>(), [true, false]);
    health.beat(1, at(30));
    health.beat(7, at(30));
    assert!(health.live(at(30)).ok);
    health.beat(1, at(1));
    assert!(health.live(at(34)).ok, "a stale heartbeat does not replace a newer one");
}

#[tokio::test]
async fn liveness_is_answered_by_a_node_that_can_do_nothing_else() {
    assert_eq!(get(&state(false), "/livez").await.0, StatusCode::OK);
}

#[tokio::test]
async fn metrics_use_the_requested_format() {
    let state = state(true);
    let (status, headers, body) = send(&state, Request::get("/metrics")).await;
    assert_eq!(
        (status, &headers[header::CONTENT_TYPE]),
        (StatusCode::OK, &HeaderValue::from_static(Format::Prometheus.content_type()))
    );
    assert!(body.contains("\nstarling_deliveries_total 0\n"));
    let accept = "application/openmetrics-text;version=1.0.0,text/plain;q=0.5";
    let (_, headers, body) = send(&state, Request::get("/metrics").header(header::ACCEPT, accept)).await;
    assert_eq!(headers[header::CONTENT_TYPE], Format::OpenMetrics.content_type());
    assert!(body.ends_with("# EOF\n"));
}

#[tokio::test]
async fn the_cluster_report_has_the_documented_fields() {
    let (status, body) = get(&state(true), "/api/cluster").await;
    let expected = json!({
        "members": [{"node": "node-0", "ordinal": 0, "generation": 9, "state": "alive", "left": false, "connections": 3,
                     "slots": 4096, "address": "127.0.0.1:3002", "version": "0.1.0",
                     "open": {"owned": 2, "replica": 0, "syncing": 0, "witness": 0, "single_copy": 2}, "load": null}],
        "links": [{"node": "node-1", "rtt_us": 180, "state": "up"}],
        "view": 2, "single_copy_slots": 2, "safe_to_lose_one": false,
        "unsafe_because": "that needs three live nodes, and the cluster has 1", "copies": 0, "partial": false, "silent": [],
        "zones": {}, "safe_to_lose_zone": false, "zone_unsafe_because": "node-0 has no zone",
        "relays": {"websockets": 0, "relayed": {}},
    });
    assert_eq!((status, body), (StatusCode::OK, expected));
}

#[tokio::test]
async fn beyond_loopback_only_probes_and_metrics_answer() {
    let state = state(false);
    for open in ["/livez", "/readyz", "/startupz", "/metrics"] {
        assert_ne!(get(&state, open).await.0, StatusCode::FORBIDDEN, "{open}");
    }
    for closed in ["/", "/api/cluster", "/api/anything", "/console/main.js", "/nothing"] {
        let (status, body) = get(&state, closed).await;
        assert_eq!((status, &body["code"]), (StatusCode::FORBIDDEN, &json!("forbidden")), "{closed}");
    }
}

#[tokio::test]
async fn a_foreign_name_for_loopback_is_refused() {
    let state = state(true);
    let status = async |host: &str| send(&state, Request::get("/api/cluster").header(header::HOST, host)).await.0;
    for ours in ["127.0.0.1:3001", "localhost", "LOCALHOST:3001", "[::1]:3001", "127.9.9.9"] {
        assert_eq!(status(ours).await, StatusCode::OK, "{ours}");
    }
    for foreign in
        ["evil.example", "evil.example:3001", "127.0.0.1.evil.example", "localhost.evil", "10.0.0.1:3001", "", ":3001"]
    {
        assert_eq!(status(foreign).await, StatusCode::FORBIDDEN, "{foreign}");
    }
}

#[tokio::test]
async fn errors_are_json_with_code_and_message() {
    let state = state(true);
    let (status, body) = get(&state, "/api/nothing").await;
    assert_eq!((status, body["code"].as_str()), (StatusCode::NOT_FOUND, Some("not_found")));
    assert!(body["message"].as_str().is_some_and(|message| message.contains("/api/nothing")));
    for path in ["/api/cluster", "/livez"] {
        let (status, _, body) = send(&state, Request::post(path)).await;
        let body: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((status, body["code"].as_str()), (StatusCode::METHOD_NOT_ALLOWED, Some("bad_request")), "{path}");
    }
}

#[tokio::test]
async fn the_console_and_what_it_loads_are_served_under_a_strict_policy() {
    let state = state(true);
    let (status, headers, page) = send(&state, Request::get("/")).await;
    assert_eq!(status, StatusCode::OK);
    assert!(headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap().starts_with("default-src 'self'"));
    for path in page.split('"').filter(|word| word.starts_with("console/")) {
        assert_ne!(send(&state, Request::get(format!("/{path}"))).await.0, StatusCode::NOT_FOUND, "{path}");
    }
    assert!(!page.contains("http:") && !page.contains("https:") && !page.contains("style="));
}

async fn post(state: &State, path: &str, origin: Option<&str>, body: &str) -> (StatusCode, Value) {
    let request = Request::post(path).header(header::HOST, "127.0.0.1:3001");
    let request = origin.into_iter().fold(request, |request, origin| request.header(header::ORIGIN, origin));
    let answer = router(state.clone()).oneshot(request.body(Body::from(body.to_owned())).unwrap()).await.unwrap();
    let (head, body) = answer.into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    (head.status, serde_json::from_slice(&bytes).unwrap())
}

#[tokio::test]
async fn only_a_valid_post_starts_a_drain() {
    let state = state(true);
    assert_eq!(get(&state, "/api/drain").await.1["state"], "serving");
    let foreign = post(&state, "/api/drain", Some("http://evil.example"), "").await;
    assert_eq!((foreign.0, &foreign.1["code"]), (StatusCode::FORBIDDEN, &json!("forbidden")));
    assert_eq!(post(&state, "/api/drain", None, "{\"soon\":true}").await.0, StatusCode::BAD_REQUEST);
    assert_eq!(get(&state, "/api/drain").await.1["state"], "serving", "none of these requests started a drain");
    let (status, report) = post(&state, "/api/drain", Some("http://127.0.0.1:3001"), "{\"now\":true}").await;
    assert_eq!((status, &report["state"]), (StatusCode::OK, &json!("announced")));
    state.context.shutdown.update_report(|it| {
        *it =
            DrainReport { state: DrainState::Closing, total: 10, remaining: 4, rate: 2, eta_ms: 2_000, slots: Some(7) };
    });
    let expected = json!({"state": "closing", "total": 10, "remaining": 4, "rate": 2, "eta_ms": 2000, "slots": 7});
    assert_eq!(get(&state, "/api/drain").await.1, expected);
}

#[tokio::test]
async fn rights_are_explained_and_tokens_revoked() {
    let state = state(true);
    let (status, report) =
        post(&state, "/api/explain", None, r#"{"room":"closed","action":"join","user":"ann"}"#).await;
    let expected = json!({"allowed": false, "code": "forbidden", "user": "ann", "because": "Join"});
    assert_eq!((status, report), (StatusCode::OK, expected));
    for bad in ["", "{}", r#"{"room":"a","action":"broadcast"}"#] {
        assert_eq!(post(&state, "/api/explain", None, bad).await.0, StatusCode::BAD_REQUEST, "{bad}");
    }
    let (status, report) = post(&state, "/api/revoke", None, r#"{"user":"ann"}"#).await;
    assert_eq!((status, report), (StatusCode::OK, json!({"until": 9, "partial": true, "silent": ["node-1"]})));
    assert_eq!(post(&state, "/api/revoke", None, r#"{"users":["ann"]}"#).await.0, StatusCode::BAD_REQUEST);
    for bad in ["", r#"{"user":"ann","everybody":true}"#] {
        assert_eq!(post(&state, "/api/revoke", None, bad).await.0, StatusCode::BAD_REQUEST, "{bad}");
    }
    assert_eq!(post(&state, "/api/revoke", None, r#"{"token":"t"}"#).await.0, StatusCode::CONFLICT);
    assert_eq!(post(&state, "/api/revoke", Some("http://evil.example"), "{}").await.0, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_rebalance_starts_or_is_refused_with_a_reason() {
    let state = state(true);
    assert_eq!(get(&state, "/api/rebalance").await.1["nodes"][0]["told"], 6);
    assert_eq!(post(&state, "/api/rebalance", None, "").await.1["nodes"][0]["told"], 5);
    let refused = post(&state, "/api/rebalance", None, "{\"limit\":3}").await;
    let expected = json!({"code": "conflict", "message": "there is no other node"});
    assert_eq!(refused, (StatusCode::CONFLICT, expected));
    assert_eq!(post(&state, "/api/rebalance", None, "{\"limit\":0}").await.0, StatusCode::BAD_REQUEST);
}
