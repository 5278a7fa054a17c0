//! Rules of `[workers]` and `[replay]`.
//!
//! Invariant: a setting that would have no effect is refused, above all one that looks like access control.

use std::time::Duration;

use protocol::socketio::RESERVED_EVENTS;

use super::{Checker, HISTORY_TTL_MAX, HISTORY_TTL_MIN, HOUR};
use crate::config::{Code, Replay, Size, route_by};

/// A worker pings every two seconds.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);
const REPLAYED_MAX: usize = 10_000;
/// The most event names in `replay.retain`. A join reads the room's latest event for each name, and tracks each with
/// one bit.
const RETAINED_MAX: usize = 64;
/// A node reads only the beginning of a packet to find its name.
const EVENT_BYTES_MAX: usize = 100;

pub(super) fn check(checker: &mut Checker<'_>) {
    let (config, workers) = (checker.config, &checker.config.workers);
    checker.within("workers.timeout", &workers.timeout, &TIMEOUT_MIN, &HOUR);
    checker.within("workers.resume_timeout", &workers.resume_timeout, &Duration::from_secs(1), &HOUR);
    checker.within("workers.recovery_window", &workers.recovery_window, &Duration::from_secs(1), &(24 * HOUR));
    checker.within("workers.offline_after", &workers.offline_after, &Duration::ZERO, &HOUR);
    checker.within("workers.client_buffer", &workers.client_buffer, &Size(16 << 10), &Size(4 << 30));
    checker.within("workers.connect_rate", &workers.connect_rate, &0, &1_000_000);
    check_patterns(checker, "workers.history", &workers.history);
    check_replay(checker);
    if config.has_application() && !config.drain.linger.is_zero() && workers.route_by.is_none() {
        checker.refuse(Code::Conflict, "drain.linger", route_by::NEEDED_TO_LINGER, route_by::HOW_TO_LINGER);
    }
    if !workers.enabled {
        let needing = [
            ("workers.history", !workers.history.is_empty()),
            ("replay.events", config.replay.is_on()),
            ("replay.retain", !config.replay.retain.is_empty()),
            ("workers.route_by", workers.route_by.is_some()),
            ("workers.serve_http", workers.serve_http),
        ];
        for (path, _) in needing.into_iter().filter(|(_, is_set)| *is_set) {
            let message = format!("\"{path}\" has no effect while \"workers.enabled\" is false");
            checker.refuse(Code::Conflict, path, message, "set workers.enabled = true");
        }
        return;
    }
    let pages = [("server.upstream", config.server.upstream.is_some()), ("server.demo", config.server.demo)];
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

fn check_patterns(checker: &mut Checker<'_>, path: &str, patterns: &[String]) {
    let max = checker.config.limits.name_bytes;
    if !patterns.iter().all(|pattern| is_name(pattern, max) && !pattern.contains("{user}")) {
        let message = format!("each pattern of \"{path}\" needs 1 to {max} bytes of text, without {{user}}");
        checker.refuse(Code::Value, path, message, "for example [\"chat:*\"]");
    }
}

fn check_replay(checker: &mut Checker<'_>) {
    let replay = &checker.config.replay;
    checker.within("replay.last", &replay.last, &1, &REPLAYED_MAX);
    checker.within("replay.ttl", &replay.ttl, &HISTORY_TTL_MIN, &HISTORY_TTL_MAX);
    checker.within("replay.hold", &replay.hold, &Duration::ZERO, &Replay::WAIT_MAX);
    check_patterns(checker, "replay.rooms", &replay.rooms);
    if replay.retain.len() > RETAINED_MAX {
        checker.refuse(
            Code::Range,
            "replay.retain",
            format!("\"replay.retain\" has more than {RETAINED_MAX} names"),
            "",
        );
    }
    let replayed = replay.events.iter().map(|event| ("replay.events", "--replay 'chat message'", event, false));
    let retained = replay.retain.iter().enumerate().map(|(at, event)| {
        (
            "replay.retain",
            "--retain score",
            event,
            replay.events.iter().chain(&replay.retain[..at]).any(|it| it == event),
        )
    });
    for (path, example, event, is_repeated) in replayed.chain(retained) {
        let problem = if !is_name(event, EVENT_BYTES_MAX) {
            format!("needs 1 to {EVENT_BYTES_MAX} bytes of text")
        } else if event.contains('*') {
            "is a pattern".to_owned()
        } else if RESERVED_EVENTS.contains(&event.as_str()) {
            "is reserved by Socket.IO".to_owned()
        } else if is_repeated {
            "is already replayed or retained".to_owned()
        } else {
            warn_if_not_one_name(checker, path, event);
            continue;
        };
        let hint = format!("name each event that the application broadcasts once, as in {example}");
        checker.refuse(Code::Value, path, format!("{event:?} in \"{path}\" {problem}"), &hint);
    }
}

/// Warns if a configured event name looks like a list, or has quotes. This is not an error, because an event can have
/// such a name.
fn warn_if_not_one_name(checker: &mut Checker<'_>, path: &str, event: &str) {
    let quotes = ['"', '\'', '`', '“', '”', '‘', '’'];
    let (found, hint) = if event.contains(',') {
        ("has a comma", "for several events, repeat the flag or write a list")
    } else if event.starts_with(quotes) || event.ends_with(quotes) {
        ("has quotes", "remove them, unless they are part of the event's name")
    } else if event.starts_with(['[', '{']) && event.ends_with([']', '}']) {
        ("has brackets", "remove them, unless they are part of the event's name")
    } else if event.trim() != event {
        ("has a space at one end", "remove it, unless it is part of the event's name")
    } else {
        return;
    };
    checker.refuse(Code::Ignored, path, format!("{event:?} in \"{path}\" counts as one name, and {found}"), hint);
}

fn is_name(text: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control)
}
