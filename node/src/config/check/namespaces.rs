//! Validation of `[[namespace]]`: names, patterns, and permissions that could never be used.
//!
//! Invariant: a setting that would have no effect is refused, so that operators do not rely on it.

use std::{collections::BTreeSet, time::Duration};

use super::{Checker, Code, HISTORY_SIZE_MAX, HISTORY_TTL_MAX, HISTORY_TTL_MIN, quote};
use crate::config::{Access, Class, HistoryRule, Namespace, Recovery, RoomRule, namespace::MAX_NAMES};

const RECOVERY_WINDOW_MIN: Duration = Duration::from_secs(1);
/// The longest recovery window. Recovery records are retained for twice this time.
const RECOVERY_WINDOW_MAX: Duration = Duration::from_secs(300);

pub(super) fn check(checker: &mut Checker<'_>) {
    let config = checker.config;
    if !config.development && !checker.config.workers.enabled && !checker.origins.contains_key("namespace") {
        let message = "no [[namespace]] is written, so that no client could connect";
        let hint = "write one in a file, starling config init shows how; without a file, listen on loopback";
        checker.refuse(Code::Conflict, "namespace", message, hint);
    }
    let mut names = BTreeSet::new();
    for (number, namespace) in config.namespaces.iter().enumerate() {
        let at = format!("namespace[{number}]");
        name(checker, &at, namespace, &mut names);
        max_names(checker, &at, namespace);
        check_permissions(checker, &at, namespace);
        history(checker, &at, namespace.class, &namespace.history);
        recovery(checker, &at, namespace);
        let mut patterns = BTreeSet::new();
        for (number, rule) in namespace.rooms.iter().enumerate() {
            let at = format!("{at}.rooms[{number}]");
            pattern(checker, &at, rule, &mut patterns);
            let allow = [rule.allow_join, rule.allow_history, rule.allow_presence];
            check_room_permissions(checker, &at, namespace, allow);
            history(checker, &at, namespace.class, &rule.history);
        }
    }
}

fn name<'a>(checker: &mut Checker<'_>, at: &str, namespace: &'a Namespace, names: &mut BTreeSet<&'a str>) {
    let (name, at) = (namespace.name.as_str(), checker.nearest(at, "name"));
    let max = checker.config.limits.name_bytes;
    if !name.starts_with('/') || name.len() > max || name.chars().any(|c| c.is_control() || c == ',' || c == '?') {
        let needs = format!("needs a slash and up to {max} bytes without `,` and `?`, found {}", quote(name));
        checker.refuse(Code::Value, &at, format!("the name of a namespace {needs}"), "for example \"/\" or \"/chat\"");
    } else if name.trim_end() != name {
        checker.refuse(Code::Value, &at, format!("the name of a namespace ends in a space: {}", quote(name)), "");
    } else if namespace.is_pattern() && name.contains(['{', '}', '#']) {
        let message = format!("a pattern of namespaces cannot contain `{{`, `}}` or `#`, found {}", quote(name));
        checker.refuse(Code::Value, &at, message, "for example \"/tenant-*\"");
    } else if !names.insert(name) {
        let message = format!("namespace {} is written twice", quote(name));
        checker.refuse(Code::Conflict, &at, message, "put its rules for rooms into one [[namespace]]");
    }
}

fn max_names(checker: &mut Checker<'_>, at: &str, namespace: &Namespace) {
    if namespace.is_pattern() {
        checker.within(&format!("{at}.max_names"), &namespace.max_names, &1, &1_000_000);
    } else if namespace.max_names != MAX_NAMES {
        no_effect(checker, at, "max_names", "\"name\" has no `*`");
    }
}

fn pattern<'a>(checker: &mut Checker<'_>, at: &str, rule: &'a RoomRule, patterns: &mut BTreeSet<&'a str>) {
    let (pattern, at) = (rule.pattern.as_str(), checker.nearest(at, "pattern"));
    let max = checker.config.limits.name_bytes;
    if pattern.is_empty() || pattern.len() > max || pattern.chars().any(char::is_control) {
        let message = format!("a pattern of rooms needs 1 to {max} bytes of text, found {}", quote(pattern));
        checker.refuse(Code::Value, &at, message, "for example \"chat:*\"");
    } else if pattern.replace("{user}", "").contains(['{', '}']) {
        let message = format!("a pattern of rooms knows no other placeholder than {{user}}, found {}", quote(pattern));
        checker.refuse(Code::Value, &at, message, "for example \"inbox:{user}\"");
    } else if !patterns.insert(pattern) {
        let message = format!("pattern {} is written twice in one namespace", quote(pattern));
        checker.refuse(Code::Conflict, &at, message, "");
    }
}

/// Refuses namespace permissions that no client could use.
fn check_permissions(checker: &mut Checker<'_>, at: &str, namespace: &Namespace) {
    if namespace.allow_broadcast == Access::Member {
        let message = "\"allow_broadcast\" = \"member\" means nothing: a broadcast has no room to be a member of";
        let hint = "use \"anonymous\" or \"authenticated\"";
        checker.refuse(Code::Conflict, &format!("{at}.allow_broadcast"), message, hint);
    }
    let Namespace { allow_join, allow_history, allow_presence, .. } = *namespace;
    check_room_permissions(checker, at, namespace, [Some(allow_join), Some(allow_history), Some(allow_presence)]);
}

/// Refuses room permissions that no client could use, in a namespace or in a room rule.
fn check_room_permissions(checker: &mut Checker<'_>, at: &str, namespace: &Namespace, allow: [Option<Access>; 3]) {
    let [join, history, presence] = allow;
    if join == Some(Access::Member) {
        let message =
            "\"allow_join\" = \"member\" would refuse every client: a client becomes a member only by joining";
        let hint = "use \"anonymous\" or \"authenticated\"";
        checker.refuse(Code::Conflict, &format!("{at}.allow_join"), message, hint);
    }
    let is_allowed = |who: Option<Access>| who.is_some_and(|who| who != Access::Nobody);
    if namespace.class == Class::Ephemeral && is_allowed(history) {
        no_effect(checker, at, "allow_history", EPHEMERAL);
    }
    if !namespace.presence && is_allowed(presence) {
        no_effect(checker, at, "allow_presence", "\"presence\" = false is written");
    }
}

const EPHEMERAL: &str = "\"class\" = \"ephemeral\" keeps no history";

fn no_effect(checker: &mut Checker<'_>, at: &str, key: &str, why: &str) {
    let message = format!("\"{key}\" has no effect: {why}");
    checker.refuse(Code::Conflict, &format!("{at}.{key}"), message, "remove one");
}

fn recovery(checker: &mut Checker<'_>, at: &str, namespace: &Namespace) {
    checker.within(
        &format!("{at}.recovery_window"),
        &namespace.recovery_window,
        &RECOVERY_WINDOW_MIN,
        &RECOVERY_WINDOW_MAX,
    );
    if namespace.class == Class::Ephemeral && namespace.recovery != Recovery::Off {
        no_effect(checker, at, "recovery", EPHEMERAL);
    }
}

fn history(checker: &mut Checker<'_>, at: &str, class: Class, rule: &HistoryRule) {
    if let Some(size) = &rule.size {
        checker.within(&format!("{at}.history.size"), size, &0, &HISTORY_SIZE_MAX);
    }
    if let Some(ttl) = &rule.ttl {
        checker.within(&format!("{at}.history.ttl"), ttl, &HISTORY_TTL_MIN, &HISTORY_TTL_MAX);
    }
    for (key, is_set) in [("history.size", rule.size.is_some()), ("history.ttl", rule.ttl.is_some())] {
        if class == Class::Ephemeral && is_set {
            no_effect(checker, at, key, EPHEMERAL);
        }
    }
}
