//! Rules of `[workers]`.
//!
//! Invariant: a setting that would have no effect is refused, above all one that looks like access control.

use std::time::Duration;

use super::{Checker, HOUR};
use crate::config::{Code, Size};

/// A worker pings every two seconds.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);

pub(super) fn check(checker: &mut Checker<'_>) {
    let (config, workers) = (checker.config, &checker.config.workers);
    checker.within("workers.timeout", &workers.timeout, &TIMEOUT_MIN, &HOUR);
    checker.within("workers.resume_timeout", &workers.resume_timeout, &Duration::from_secs(1), &HOUR);
    checker.within("workers.recovery_window", &workers.recovery_window, &Duration::from_secs(1), &(24 * HOUR));
    checker.within("workers.offline_after", &workers.offline_after, &Duration::ZERO, &HOUR);
    checker.within("workers.client_buffer", &workers.client_buffer, &Size(16 << 10), &Size(4 << 30));
    checker.within("workers.connect_rate", &workers.connect_rate, &0, &1_000_000);
    let max = config.limits.name_bytes;
    let is_valid = |pattern: &String| {
        (1..=max).contains(&pattern.len()) && !pattern.contains(char::is_control) && !pattern.contains("{user}")
    };
    if !workers.history.iter().all(is_valid) {
        let message = format!("each pattern of \"workers.history\" needs 1 to {max} bytes of text, without {{user}}");
        checker.refuse(Code::Value, "workers.history", message, "for example [\"chat:*\"]");
    }
    if !workers.enabled {
        let needing = [
            ("workers.history", !workers.history.is_empty()),
            ("workers.route_by", workers.route_by.is_some()),
            ("workers.serve_http", workers.serve_http),
        ];
        for (path, _) in needing.into_iter().filter(|(_, is_set)| *is_set) {
            let message = format!("\"{path}\" has no effect while \"workers.enabled\" is false");
            checker.refuse(Code::Conflict, path, message, "set workers.enabled = true");
        }
        return;
    }
    let pages = [("server.upstream", config.upstream.is_some()), ("server.demo", config.server.demo)];
    for (path, _) in pages.into_iter().filter(|(_, is_set)| *is_set && workers.serve_http) {
        let message = format!("\"workers.serve_http\" and \"{path}\" cannot both serve the pages");
        checker.refuse(Code::Conflict, "workers.serve_http", message, "remove one of them");
    }
    let unused = [
        ("auth.jwt", config.auth.jwt.is_on()),
        ("auth.anonymous", !config.auth.anonymous && !config.auth.jwt.is_on()),
        ("backend.hooks", !config.backend.hooks.is_empty()),
    ];
    for (path, _) in unused.into_iter().filter(|(_, is_set)| *is_set) {
        let message =
            format!("\"{path}\" has no effect with \"workers.enabled\": the workers decide what clients may do");
        checker.refuse(Code::Conflict, "workers.enabled", message, "remove it, and check clients in a middleware");
    }
}
