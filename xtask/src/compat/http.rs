//! Starts a node and lists what its admin port serves: the routes with their fields, and the metrics with their labels.

use super::schema;
use super::surface::Surface;
use crate::ports::free_port;
use crate::server::{self, Server};
use crate::{clock, run};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// The paths that the OpenAPI document does not describe.
const UNDESCRIBED: [&str; 6] = ["/", "/livez", "/readyz", "/startupz", "/metrics", "/openapi.json"];
const READY_LIMIT: Duration = Duration::from_secs(30);

pub(super) fn add(starling: &Path, surface: &mut Surface) -> Result<()> {
    let (data, [port, admin, mesh]) = (tempfile::tempdir()?, [free_port()?, free_port()?, free_port()?]);
    let mut command = run::command(starling);
    command.args(["serve", "--shards", "1", "--data-dir"]).arg(data.path()).stderr(Stdio::null());
    for (flag, port) in [("--listen", port), ("--admin-listen", admin), ("--mesh-listen", mesh)] {
        command.args([flag, &format!("127.0.0.1:{port}")]);
    }
    let _node = Server::start(&mut command, admin)?;
    let status = |path| server::get(admin, path).map(|reply| reply.split(' ').nth(1).unwrap_or_default().to_owned());
    // Some series appear only when the node has started its threads.
    let start = clock::now();
    while status("/readyz")? == "503" {
        ensure!(start.elapsed() < READY_LIMIT, "the node is not ready after {READY_LIMIT:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
    for path in UNDESCRIBED {
        if status(path)? == "200" {
            surface.add(&format!("route GET {path}"), [""; 0]);
        }
    }
    let body = |path| -> Result<String> {
        Ok(server::get(admin, path)?.split_once("\r\n\r\n").context("a response has no body")?.1.to_owned())
    };
    add_routes(&serde_json::from_str(&body("/openapi.json")?).context("/openapi.json is not JSON")?, surface);
    add_metrics(&body("/metrics")?, surface);
    Ok(())
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn add_routes(openapi: &Value, surface: &mut Surface) {
    for (path, methods) in entries(&openapi["paths"]) {
        for (method, call) in entries(methods) {
            let route = format!("route {} {path}", method.to_uppercase());
            let parameters = call["parameters"].as_array().into_iter().flatten();
            surface.add(&route, parameters.filter_map(|parameter| parameter["name"].as_str()));
            surface.add(&route, call["operationId"].as_str().map(|name| format!("name={name}")));
            let responses = entries(&call["responses"]).map(|(status, response)| (status.as_str(), response));
            for (part, message) in responses.chain([("body", &call["requestBody"])]) {
                for (_, content) in entries(&message["content"]) {
                    surface.add(&route, schema::fields(openapi, &content["schema"], part));
                }
            }
        }
    }
}

/// Adds each series with its labels and their values. Bucket bounds and the version may change.
fn add_metrics(text: &str, surface: &mut Surface) {
    for (series, _) in text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' ')) {
        let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
        let labels = labels.split(',').filter_map(|label| label.split_once('=')).map(|(label, value)| match label {
            "le" | "version" => label.to_owned(),
            _ => format!("{label}={}", value.trim_matches('"')),
        });
        surface.add(&format!("metric {name}"), labels);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_route_has_its_name_parameters_and_fields() {
        let message = |field: &str| json!({"content": {"application/json": {"schema": {"properties": {field: {}}}}}});
        let call = json!({"operationId": "put", "parameters": [{"name": "room"}],
            "requestBody": message("args"), "responses": {"200": message("offset")}});
        let mut surface = Surface::default();
        add_routes(&json!({"paths": {"/a": {"post": call}}}), &mut surface);
        assert_eq!(surface.to_string(), "route POST /a: 200.offset body.args name=put room\n");
    }

    #[test]
    fn a_metric_has_its_label_values_except_bounds_and_versions() {
        let mut surface = Surface::default();
        add_metrics("# TYPE a gauge\na 1\nb{kind=\"x\",le=\"0.5\"} 2\nc{version=\"1.0.0\"} 1\n", &mut surface);
        assert_eq!(surface.to_string(), "metric a\nmetric b: kind=x le\nmetric c: version\n");
    }
}
