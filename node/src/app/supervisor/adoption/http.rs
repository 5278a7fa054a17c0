//! The application's options for HTTP and compression, which the node adopts or else warns about.

use std::time::Duration;

use serde::Deserialize;

use super::{DURATION_MS, amount};
use crate::{
    config::{HttpOptions, NodeConfig, Raw, Replies},
    logging::log_limit::warn_limited,
};

/// The bound of `limits.keep_alive`.
const KEEP_ALIVE_MS_MAX: f64 = 86_400_000.0;
const THRESHOLD_BYTES: (f64, f64) = (0.0, 134_217_728.0);

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct Announced {
    serve_client: Option<bool>,
    header_bytes: Option<f64>,
    keep_alive_ms: Option<f64>,
    upgrade_timeout_ms: Option<f64>,
    /// The sizes from which messages are compressed, if any are.
    compress_polls_from: Option<f64>,
    compress_websockets_from: Option<f64>,
    replies: Replies,
}

impl Announced {
    /// The options for which the node has keys.
    pub(super) fn values(&self) -> [(&'static str, Option<Raw>); 3] {
        [
            ("socketio.upgrade_timeout", amount(self.upgrade_timeout_ms, DURATION_MS, "ms")),
            ("compression.enabled", self.compress_websockets_from.map(|_| Raw::Bool(true))),
            ("compression.threshold", amount(self.compress_websockets_from, THRESHOLD_BYTES, "B")),
        ]
    }

    pub(super) fn options(&self) -> HttpOptions {
        let duration = |ms: f64| Duration::from_secs_f64(ms.clamp(0.0, KEEP_ALIVE_MS_MAX) / 1000.0);
        HttpOptions {
            keep_alive: self.keep_alive_ms.map(duration),
            compress_polls_from: self.compress_polls_from.map(size),
            replies: self.replies,
        }
    }

    /// Names the options that have no effect, except those whose key the operator has set.
    pub(super) fn warn_if_ignored(&self, config: &NodeConfig) {
        let limits = &config.limits;
        let options = [
            ("serveClient", "socketio.serve_client", self.serve_client == Some(false) && config.socketio.serve_client),
            ("maxHeaderSize", "limits.header_bytes", self.header_bytes.map(size) > Some(limits.header_bytes.bytes())),
        ];
        let ignored = options.iter().filter(|(_, key, differs)| *differs && !config.is_set_by_operator(key));
        let (options, keys): (Vec<&str>, Vec<&str>) = ignored.map(|(option, key, _)| (*option, *key)).unzip();
        if !options.is_empty() {
            warn_limited!(
                options = options.join(", "),
                keys = keys.join(", "),
                "the node ignores options of the application, and applies its own configuration keys"
            );
        }
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the conversion saturates")]
fn size(bytes: f64) -> usize {
    bytes as usize
}
