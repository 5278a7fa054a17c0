//! Generates the OpenAPI 3.1 document at `/openapi.json` from `CALLS` and the request and response types.
//!
//! Invariant: the document describes only endpoints that are routed.

use schemars::Schema;
use serde_json::{Map, Value, json};

use super::{
    refusal::RefusalBody,
    routes::{CALLS, Call, CallSchemas},
    schemas::Schemas,
    workers,
};

pub(super) fn document() -> Value {
    let mut schemas = Schemas::new();
    let refusal = schemas.response::<RefusalBody>();
    let mut paths: Map<String, Value> = Map::new();
    for call in CALLS {
        let path = paths.entry(call.path).or_insert_with(|| json!({}));
        path[call.method.as_str().to_ascii_lowercase()] = operation(call, &mut schemas, &refusal);
    }
    paths.insert(workers::LINK_PATH.to_owned(), json!({"get": workers::link_operation(&refusal)}));
    paths.insert(workers::emitters::PATH.to_owned(), json!({"post": workers::emitters::operation(&refusal)}));
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Starling",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The HTTP API for backends and operators. Any node serves requests for the whole cluster.",
            "license": {"name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE")},
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {
            "schemas": schemas.into_definitions(),
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer", "description": "One of admin.keys."}},
        },
    })
}

fn operation(call: &Call, schemas: &mut Schemas, refusal: &Schema) -> Value {
    let CallSchemas { request: read, response: written, content_type: kind } = (call.shapes)(schemas);
    let mut operation = json!({
        "operationId": call.name,
        "summary": call.summary,
        // OpenAPI 3.1 allows a security requirement to list role names.
        "security": [{"key": [call.role.as_str()]}],
        "responses": {
            "200": {"description": "Done.", "content": {kind: {"schema": written}}},
            "default": {"description": "The call failed.", "content": {"application/json": {"schema": refusal}}},
        },
    });
    if call.has_body() {
        operation["requestBody"] = json!({"content": {"application/json": {"schema": read}}});
    } else {
        operation["parameters"] = parameters(call, &read);
    }
    operation
}

/// Converts the properties of an object schema into path and query parameters.
fn parameters(call: &Call, fields: &Schema) -> Value {
    let required = fields.get("required").and_then(Value::as_array);
    let parameter = |(name, schema): (&String, &Value)| {
        let in_path = call.path.contains(&format!("{{{name}}}"));
        let required = in_path || required.is_some_and(|required| required.contains(&json!(name)));
        json!({"name": name, "in": if in_path { "path" } else { "query" }, "required": required, "schema": schema})
    };
    fields.get("properties").and_then(Value::as_object).into_iter().flatten().map(parameter).collect()
}
