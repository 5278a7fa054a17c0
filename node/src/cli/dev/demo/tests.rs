//! Tests of the demo server: host checks, CSRF protection and the content security policy.

use axum::body::Body;
use http_body_util::BodyExt;
use tower::ServiceExt;

use super::super::nodes::State;
use super::*;
use crate::cli::DevArgs;

const HOST: &str = "127.0.0.1:3003";

/// A demo router with three nodes marked as serving, without real processes.
fn demo() -> (Router, Arc<Nodes>) {
    let plan =
        Plan::new(DevArgs { nodes: 3, port: 3000, data_dir: "data".into(), workers: false, upstream: None }).unwrap();
    let nodes = Arc::new(Nodes::new(3));
    (0..3).for_each(|index| nodes.set_state(index, State::Serving, Some(7)));
    let demo = Demo {
        policy: policy(&plan).unwrap(),
        plan: Arc::new(plan),
        nodes: nodes.clone(),
        room: "demo-1".to_owned(),
        token: "secret".to_owned(),
        hosts: [HOST.to_owned(), "localhost:3003".to_owned()],
        refresh: Arc::new(Notify::new()),
        reports: watch::channel(Reports::default()).1,
    };
    (router(Arc::new(demo)), nodes)
}

async fn send(router: &Router, method: &str, path: &str, headers: &[(&str, &str)]) -> (StatusCode, HeaderMap, String) {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let answer = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let (parts, body) = answer.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (parts.status, parts.headers, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn a_kill_request_from_the_page_is_accepted_once() {
    let (router, nodes) = demo();
    let kill_headers = [("host", HOST), ("origin", "http://127.0.0.1:3003"), (TOKEN, "secret")];
    let (status, _, body) = send(&router, "POST", "/api/nodes/node-1/kill", &kill_headers).await;
    assert_eq!((status, body.as_str()), (StatusCode::ACCEPTED, r#"{"node":"node-1","pid":7}"#));
    assert_eq!(nodes.state(1), Some(State::Killed));
    let (status, _, body) = send(&router, "POST", "/api/nodes/node-0/kill", &kill_headers).await;
    assert_eq!(status, StatusCode::CONFLICT);
    assert!(body.contains("one at a time: node-1 does not serve"), "{body}");
    let (status, ..) = send(&router, "POST", "/api/nodes/node-7/kill", &kill_headers).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn a_kill_request_from_elsewhere_is_refused_and_has_no_effect() {
    let (router, nodes) = demo();
    let (host, origin, token) = (("host", HOST), ("origin", "http://127.0.0.1:3003"), (TOKEN, "secret"));
    let cases: [&[(&str, &str)]; 12] = [
        &[origin, token],
        &[host, token],
        &[host, origin],
        &[host, origin, (TOKEN, "Secret")],
        &[host, origin, (TOKEN, "")],
        &[host, origin, token, token],
        &[host, ("origin", "null"), token],
        &[host, ("origin", "https://127.0.0.1:3003"), token],
        &[host, ("origin", "http://127.0.0.1:3000"), token],
        &[host, ("origin", "http://localhost:3003"), token],
        &[("host", "evil.example:3003"), ("origin", "http://evil.example:3003"), token],
        &[("host", "127.0.0.1"), ("origin", "http://127.0.0.1"), token],
    ];
    for headers in cases {
        let (status, ..) = send(&router, "POST", "/api/nodes/node-1/kill", headers).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{headers:?}");
    }
    let (status, ..) = send(&router, "GET", "/api/nodes/node-1/kill", &[host, origin, token]).await;
    assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED, "a link or an image must not kill a node");
    assert!((0..3).all(|index| nodes.state(index) == Some(State::Serving)));
}

#[tokio::test]
async fn the_page_and_its_token_require_the_exact_host() {
    let (router, _) = demo();
    for path in ["/", "/api/status", "/app.js"] {
        for host in ["evil.example", "evil.example:3003", "127.0.0.1:3000", "[::1]:3003", ""] {
            let (status, _, body) = send(&router, "GET", path, &[("host", host)]).await;
            assert_eq!(status, StatusCode::FORBIDDEN, "{host} {path}");
            assert!(!body.contains("secret"));
        }
        for host in [HOST, "localhost:3003"] {
            let (status, headers, body) = send(&router, "GET", path, &[("host", host)]).await;
            assert_eq!(status, StatusCode::OK, "{host} {path}");
            assert_eq!(body.contains("data-token=\"secret\""), path == "/");
            assert!(!headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN));
            assert_eq!(headers["cross-origin-resource-policy"], "same-origin");
        }
    }
}

#[tokio::test]
async fn the_page_loads_nothing_from_elsewhere_and_reaches_the_nodes_of_this_run_only() {
    let (router, _) = demo();
    let (_, headers, page) = send(&router, "GET", "/", &[("host", HOST)]).await;
    let nodes = "http://127.0.0.1:3000 ws://127.0.0.1:3000 http://127.0.0.1:3010 ws://127.0.0.1:3010 \
                 http://127.0.0.1:3020 ws://127.0.0.1:3020";
    let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
    assert!(policy.starts_with(&format!("default-src 'self'; connect-src 'self' {nodes}; ")), "{policy}");
    for inline in ["http:", "https:", "style=", "onclick", "<style", "<script>", "//"] {
        assert!(!page.contains(inline), "{inline}");
    }
    let attributes = page.split("src=\"").chain(page.split("href=\"")).skip(1);
    let named: Vec<_> = attributes.filter_map(|rest| rest.split('"').next()).filter(|at| at.starts_with('/')).collect();
    assert!(named.len() >= 4, "{named:?}");
    for path in named {
        assert_eq!(send(&router, "GET", path, &[("host", HOST)]).await.0, StatusCode::OK, "{path}");
    }
}
