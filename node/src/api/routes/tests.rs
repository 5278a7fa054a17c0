//! Tests of the endpoint table, and of calls served by a standalone gateway.

use std::{collections::BTreeSet, fs};

use axum::{
    body::Body,
    http::{Request, StatusCode, header},
};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;
use crate::{
    api::{Keys, State, openapi, router, tests::state},
    app::gateway_with_inbox,
    config::ApiKey,
    runtime::clock,
    shard::handler::{NoHandler, Node},
};

async fn send(state: &State, method: &Method, path: &str, key: &str, body: String) -> (StatusCode, Value) {
    let request = Request::builder().method(method).uri(path).header(header::AUTHORIZATION, format!("Bearer {key}"));
    let answer = router(state.clone()).oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let (head, body) = answer.into_parts();
    (head.status, serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap())
}

/// Sends a publish request while driving a single-shard gateway.
async fn published(body: Value) -> (StatusCode, Value) {
    let (mut gateway, mut inbox) = gateway_with_inbox("limits.json_depth = 8", NoHandler).unwrap();
    let context = gateway.env().context.clone();
    let state = State { node: Node::new(context.clone()), context, ..state(true) };
    let work = async {
        loop {
            for message in inbox.recv().await {
                gateway.handle(message, clock::now());
            }
            gateway.turn(clock::now());
        }
    };
    tokio::select! {
        answer = send(&state, &Method::POST, "/api/publish", "", body.to_string()) => answer,
        () = work => unreachable!("the gateway loop never ends"),
    }
}

#[tokio::test]
async fn every_call_is_for_its_role_and_those_above_it() {
    let dir = tempfile::tempdir().unwrap();
    let roles = [Role::Read, Role::Publish, Role::Admin];
    let key = |role: Role| format!("{}-{}", role.as_str(), "0123456789abcdefghijklmnopqrstuvwxyz");
    let files = roles.map(|role| {
        let key_file = dir.path().join(role.as_str());
        fs::write(&key_file, key(role)).unwrap();
        ApiKey { role, key_file }
    });
    let state = State { keys: Keys::read(&files, &[]).unwrap().into(), ..state(false) };
    for call in CALLS {
        let path = call.path.replace("{room}", "a");
        assert_eq!(
            send(&state, &call.method, &path, "none", String::new()).await.0,
            StatusCode::UNAUTHORIZED,
            "{path}"
        );
        // Find the lower roles from the order of `roles`, not with `Role::includes`, which is under test.
        for role in roles.into_iter().take_while(|role| *role != call.role) {
            let (status, body) = send(&state, &call.method, &path, &key(role), String::new()).await;
            assert_eq!((status, &body["code"]), (StatusCode::FORBIDDEN, &json!("forbidden")), "{path}");
        }
        // An authorized caller with invalid parameters gets an error before the call has any effect.
        let (method, path) = (&call.method, if call.has_body() { path } else { format!("{path}?nonsense=1") });
        let (status, body) = send(&state, method, &path, &key(call.role), "{\"nonsense\":1}".to_owned()).await;
        assert_eq!((status, &body["code"]), (StatusCode::BAD_REQUEST, &json!("bad_request")), "{path}");
    }
}

#[tokio::test]
async fn a_publish_returns_its_position_in_each_room() {
    let (status, position) = published(json!({"room": "a", "event": "x", "args": [1]})).await;
    assert_eq!(status, StatusCode::OK, "{position}");
    assert!(position["epoch"].is_string() && position["offset"].as_u64() > Some(0), "{position}");
    let (_, positions) = published(json!({"rooms": ["a", "b"], "event": "x"})).await;
    let rooms: Vec<&Value> = positions["results"].as_array().unwrap().iter().map(|result| &result["room"]).collect();
    assert_eq!(rooms, ["a", "b"]);
    assert_eq!(published(json!({"event": "x"})).await, (StatusCode::OK, json!({})));
}

#[tokio::test]
async fn invalid_parameters_get_a_specific_error() {
    for (body, message) in [
        (json!({"rom": "a", "event": "x"}), "unknown field `rom`: did you mean `room`?"),
        (json!({"rooms": [], "event": "x"}), "rooms: must not be empty; omit it to publish to the whole namespace"),
        (json!({"namespace": "chat", "event": "x"}), "namespace: must begin with a slash"),
        (json!({"room": "a", "event": "x", "args": [[[[[[[[[[]]]]]]]]]]}), "nested deeper than limits.json_depth"),
        (json!({"room": "a", "event": "disconnect"}), "the event's name is reserved"),
    ] {
        let (status, answer) = published(body).await;
        assert_eq!((status, answer), (StatusCode::BAD_REQUEST, json!({"code": "bad_request", "message": message})));
    }
}

#[test]
fn the_openapi_document_has_every_call_and_no_dangling_reference() {
    let document = openapi::document();
    for call in CALLS {
        let operation = &document["paths"][call.path][call.method.as_str().to_ascii_lowercase()];
        assert_eq!(operation["operationId"], call.name);
        assert_eq!(operation["security"], json!([{"key": [call.role.as_str()]}]));
    }
    let text = document.to_string();
    for reference in text.split("\"$ref\":\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert!(document.pointer(reference).is_some(), "{reference}");
    }
    let publish = &document["paths"]["/api/publish"]["post"]["requestBody"]["content"]["application/json"]["schema"];
    assert_eq!((&publish["required"], &publish["additionalProperties"]), (&json!(["event"]), &json!(false)));
}

#[test]
fn names_are_unique_and_the_reference_has_a_row_for_each_call() {
    let page = include_str!("../../../../docs/reference/http-api.md");
    let names: BTreeSet<&str> = CALLS.iter().map(|call| call.name).collect();
    assert_eq!(names.len(), CALLS.len());
    for Call { name, method, path, role, .. } in CALLS {
        let row = format!("| `{method} {path}` | `{name}` | {} |", role.as_str());
        assert!(page.contains(&row), "docs/reference/http-api.md lacks {row}");
    }
}
