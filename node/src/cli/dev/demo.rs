//! The demo's HTTP server: its page, the cluster status, and the request to kill a node.
//!
//! Invariants:
//! - It listens on loopback only, and runs only in the supervisor of `starling dev`.
//! - The `Host` header must name this port exactly, which defeats DNS rebinding.
//! - A kill request must come from the demo page. It needs the exact `Origin` and this run's token, which other sites
//!   cannot read from the page. No CORS header is sent, so browsers do not send the request for other sites.

use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, Request, State as Extract};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::nodes::{KillError, Nodes};
use super::plan::{Plan, secret};
use super::view::{self, Reports};
use crate::{cli::print_error, runtime::clock};

/// The header that carries the CSRF token of a kill request.
const TOKEN: &str = "x-starling-demo";

/// The placeholder for the token in the page.
const TOKEN_PLACEHOLDER: &str = "data-token=\"\"";

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// The page's assets. The Socket.IO client is the same file that every node serves.
const FILES: [(&str, &str, &[u8]); 12] = [
    ("/app.js", SCRIPT, include_bytes!("../../../assets/dev/app.js")),
    ("/bots.js", SCRIPT, include_bytes!("../../../assets/dev/bots.js")),
    ("/figures.js", SCRIPT, include_bytes!("../../../assets/dev/figures.js")),
    ("/map.js", SCRIPT, include_bytes!("../../../assets/dev/map.js")),
    ("/member.js", SCRIPT, include_bytes!("../../../assets/dev/member.js")),
    ("/pane.js", SCRIPT, include_bytes!("../../../assets/dev/pane.js")),
    ("/tally.js", SCRIPT, include_bytes!("../../../assets/dev/tally.js")),
    ("/tape.js", SCRIPT, include_bytes!("../../../assets/dev/tape.js")),
    ("/parts.css", STYLE, include_bytes!("../../../assets/dev/parts.css")),
    ("/style.css", STYLE, include_bytes!("../../../assets/dev/style.css")),
    ("/icon.svg", "image/svg+xml", include_bytes!("../../../assets/demo/icon.svg")),
    ("/socket.io.esm.min.js", SCRIPT, include_bytes!("../../../assets/client/socket.io.esm.min.js")),
];

struct Demo {
    plan: Arc<Plan>,
    nodes: Arc<Nodes>,
    room: String,
    token: String,
    hosts: [String; 2],
    policy: HeaderValue,
    refresh: Arc<Notify>,
    reports: watch::Receiver<Reports>,
}

/// Starts the demo server in `services`, and returns whether it started. The nodes run either way.
pub(super) async fn serve(plan: &Arc<Plan>, nodes: &Arc<Nodes>, services: &mut JoinSet<()>) -> bool {
    let Some(port) = plan.demo_port() else { return false };
    match start(plan, nodes, port, services).await {
        Ok(()) => true,
        Err(error) => {
            print_error(format_args!("no demo page: {error:#}"));
            false
        }
    }
}

async fn start(plan: &Arc<Plan>, nodes: &Arc<Nodes>, port: u16, services: &mut JoinSet<()>) -> anyhow::Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await.with_context(|| format!("port {port}"))?;
    // Each run uses a new room, so that it does not show the history of earlier runs.
    let room = format!("demo-{}", secret::<3>()?);
    let (sender, reports) = watch::channel(Reports::default());
    let refresh = Arc::new(Notify::new());
    services.spawn(view::poll_on_demand(plan.clone(), nodes.clone(), room.clone(), refresh.clone(), sender));
    let demo = Demo {
        plan: plan.clone(),
        nodes: nodes.clone(),
        room,
        token: secret::<16>()?,
        hosts: [format!("127.0.0.1:{port}"), format!("localhost:{port}")],
        policy: policy(plan)?,
        refresh,
        reports,
    };
    services.spawn(async move {
        if let Err(error) = axum::serve(listener, router(Arc::new(demo))).await {
            print_error(format_args!("the demo page ended: {error}"));
        }
    });
    Ok(())
}

/// The Content-Security-Policy: the page may load only from this port and connect only to this run's nodes.
fn policy(plan: &Plan) -> anyhow::Result<HeaderValue> {
    let nodes = (0..plan.nodes).map(|index| plan.authority(index));
    let connect: String = nodes.map(|authority| format!(" http://{authority} ws://{authority}")).collect();
    let rest = "base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
    Ok(HeaderValue::try_from(format!("default-src 'self'; connect-src 'self'{connect}; {rest}"))?)
}

fn router(demo: Arc<Demo>) -> Router {
    let mut routes = Router::new().route("/", get(page)).route("/api/status", get(status));
    for (path, kind, body) in FILES {
        routes = routes.route(path, get(move || async move { ([(header::CONTENT_TYPE, kind)], body) }));
    }
    routes
        .route("/api/nodes/{name}/kill", post(kill))
        .fallback(|| async { refuse(StatusCode::NOT_FOUND, "not_found", "there is nothing here") })
        .layer(middleware::from_fn_with_state(demo.clone(), guard))
        .with_state(demo)
}

fn refuse(status: StatusCode, code: &'static str, message: &str) -> Response {
    (status, Json(json!({ "code": code, "message": message }))).into_response()
}

/// Refuses requests with a foreign `Host`, and state-changing requests that do not come from the demo page.
async fn guard(Extract(demo): Extract<Arc<Demo>>, request: Request, next: Next) -> Response {
    let named = single_header(request.headers(), header::HOST).filter(|host| demo.hosts.iter().any(|own| own == host));
    let Some(host) = named.map(str::to_owned) else {
        return refuse(StatusCode::FORBIDDEN, "forbidden", "the Host header must name this port on loopback");
    };
    let reading = request.method().is_safe();
    if !reading && single_header(request.headers(), header::ORIGIN) != Some(&format!("http://{host}")) {
        return refuse(StatusCode::FORBIDDEN, "forbidden", "only the demo page may send this request: wrong Origin");
    }
    if !reading && single_header(request.headers(), HeaderName::from_static(TOKEN)) != Some(&demo.token) {
        return refuse(StatusCode::FORBIDDEN, "forbidden", "only the demo page may send this request: wrong token");
    }
    let mut response = next.run(request).await;
    let mut set = |name: HeaderName, value: HeaderValue| response.headers_mut().insert(name, value);
    set(header::CONTENT_SECURITY_POLICY, demo.policy.clone());
    set(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    set(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    set(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    set(HeaderName::from_static("cross-origin-resource-policy"), HeaderValue::from_static("same-origin"));
    response
}

/// The value of a header that occurs exactly once.
fn single_header(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    let mut values = headers.get_all(name).iter();
    let value = values.next().filter(|_| values.next().is_none())?;
    value.to_str().ok()
}

async fn page(Extract(demo): Extract<Arc<Demo>>) -> Response {
    let page = include_str!("../../../assets/dev/index.html");
    let page = page.replacen(TOKEN_PLACEHOLDER, &format!("data-token=\"{}\"", demo.token), 1);
    ([(header::CONTENT_TYPE, "text/html; charset=utf-8")], page).into_response()
}

async fn status(Extract(demo): Extract<Arc<Demo>>) -> Response {
    demo.refresh.notify_one();
    let reports = demo.reports.borrow().clone();
    Json(view::compose(&demo.plan, &demo.room, &demo.nodes.all(), &reports, clock::now())).into_response()
}

async fn kill(Extract(demo): Extract<Arc<Demo>>, Path(name): Path<String>) -> Response {
    match demo.nodes.kill(&name, clock::now()) {
        Ok(process) => (StatusCode::ACCEPTED, Json(json!({ "node": name, "pid": process.pid }))).into_response(),
        Err(refusal @ KillError::Unknown(_)) => refuse(StatusCode::NOT_FOUND, "not_found", &refusal.to_string()),
        Err(refusal @ KillError::Busy(_)) => refuse(StatusCode::CONFLICT, "busy", &refusal.to_string()),
    }
}

#[cfg(test)]
mod tests;
