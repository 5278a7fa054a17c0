//! Applies the application's Socket.IO options to the node, except for the keys that the operator has set.

mod http;

use std::sync::Arc;

use serde::Deserialize;

use crate::{
    config::{Flag, Launch, NodeConfig, Origin, Problem, Raw, canonical_origin, changes, merge_reloadable},
    state::{NodeState, settings::Settings},
};

const SOURCE: &str = "the application";
/// The bounds of the node's keys. A value beyond one means "no limit", or "as short as possible".
const PAYLOAD_BYTES: (f64, f64) = (1024.0, 134_217_728.0);
const DURATION_MS: (f64, f64) = (50.0, 3_600_000.0);

/// The options that a worker announces. One that is absent leaves the node's default.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct ServerOptions {
    path: Option<String>,
    /// The application's allowed CORS origins. They apply only if the node forwards no HTTP requests to its workers,
    /// and so cannot leave CORS to the application.
    origins: Option<Vec<String>>,
    max_payload: Option<f64>,
    ping_interval_ms: Option<f64>,
    ping_timeout_ms: Option<f64>,
    allow_eio3: Option<bool>,
    /// The transports, if the application does not allow both.
    transports: Option<Vec<String>>,
    allow_upgrades: Option<bool>,
    #[serde(flatten)]
    http: http::Announced,
}

impl ServerOptions {
    fn flags(&self) -> Vec<Flag> {
        // An entry that is no origin matches no browser on a stock server either.
        let is_origin = |origin: &&String| *origin == "*" || canonical_origin(origin).is_some();
        let origins = self.origins.as_ref().map(|all| Raw::List(all.iter().filter(is_origin).cloned().collect()));
        let path = self.path.as_ref().map(|path| Raw::Text(format!("/{}/", path.trim_matches('/')).replace("//", "/")));
        let values = [
            ("socketio.path", path),
            ("server.allowed_origins", origins),
            ("socketio.max_payload", amount(self.max_payload, PAYLOAD_BYTES, "B")),
            ("socketio.ping_interval", amount(self.ping_interval_ms, DURATION_MS, "ms")),
            ("socketio.ping_timeout", amount(self.ping_timeout_ms, DURATION_MS, "ms")),
            ("socketio.transports", self.transports.clone().map(Raw::List)),
            ("socketio.allow_eio3", self.allow_eio3.map(Raw::Bool)),
        ];
        values
            .into_iter()
            .chain(self.http.values())
            .filter_map(|(path, raw)| Some(Flag { name: SOURCE, path, raw: raw? }))
            .collect()
    }
}

fn amount(value: Option<f64>, (min, max): (f64, f64), unit: &str) -> Option<Raw> {
    Some(Raw::Word(format!("{:.0}{unit}", value?.clamp(min, max))))
}

/// Replaces the options that the node has adopted before. One that the node cannot use is logged and left out.
pub(super) fn adopt(node: &NodeState, options: &ServerOptions) {
    let before = node.settings().clone();
    let warn = |problems: Vec<Problem>| {
        let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
        tracing::warn!(problems = problems.join("; "), "the node cannot use an option of the application");
    };
    let mut flags = options.flags();
    let loaded = with_adopted(&before.config, flags.clone()).or_else(|_| {
        flags.retain(|flag| with_adopted(&before.config, vec![flag.clone()]).map_err(warn).is_ok());
        with_adopted(&before.config, flags.clone())
    });
    let Ok(mut config) = loaded.map_err(warn) else { return };
    if let Some(launch) = &mut config.launch {
        launch.refuses_upgrades = options.allow_upgrades == Some(false);
        launch.http_options = options.http.options();
    }
    options.http.warn_if_ignored(&config);
    let overruled =
        flags.iter().map(|flag| flag.path).filter(|path| config.origins.get(*path) != Some(&Origin::Flag(SOURCE)));
    for key in overruled {
        tracing::info!(key, "the node's configuration applies instead of the application's option");
    }
    let changed = changes(&before.config, &config);
    if !changed.is_empty() {
        tracing::info!(changed = changed.join(", "), "the node uses the application's options");
    }
    let mut settings = Settings::new(config);
    settings.policy.inherit(&before.policy);
    node.live.store(Arc::new(settings));
}

fn with_adopted(running: &NodeConfig, adopted: Vec<Flag>) -> Result<NodeConfig, Vec<Problem>> {
    let Some(launch) = running.launch.clone() else { return Ok(running.clone()) };
    let found = NodeConfig::load_for(Some(Launch { adopted, ..launch }), &running.sources, &running.overrides)?;
    let mut config = merge_reloadable(running, &found)?;
    // Only the client bundle stays at the first path. At a new one the application serves its own.
    config.socketio.path.clone_from(&found.socketio.path);
    config.launch = found.launch;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::Sources;

    fn adopted(file: &str, options: serde_json::Value) -> Vec<String> {
        let launch = Launch::default();
        let running =
            NodeConfig::load_for(Some(launch), &Sources::of_text(Some(file)), "workers.enabled = true").unwrap();
        let flags = serde_json::from_value::<ServerOptions>(options).unwrap().flags();
        changes(&running, &with_adopted(&running, flags).unwrap())
    }

    #[test]
    fn the_operator_wins_over_the_application() {
        let options = json!({"path": "/live", "ping_timeout_ms": 5000, "origins": ["https://a.example", "a:1"]});
        let expected = ["server.allowed_origins = [\"https://a.example\"]", "socketio.path = \"/live/\""];
        assert_eq!(adopted("socketio.ping_timeout = '7s'", options), expected);
    }

    #[test]
    fn values_beyond_the_bounds_of_the_node_are_clamped() {
        let changed = adopted("", json!({"max_payload": 1e12, "ping_interval_ms": 0.5, "path": ""}));
        for expected in
            ["socketio.max_payload = \"128MiB\"", "socketio.path = \"/\"", "socketio.ping_interval = \"50ms\""]
        {
            assert!(changed.iter().any(|line| line == expected), "{changed:?}");
        }
    }
}
