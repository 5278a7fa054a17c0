//! Validation of `[backend]`.

use std::time::Duration;

use http::HeaderName;

use super::{Checker, Code};
use crate::{
    config::{Url, value::quote},
    net::http_client::tls,
};

pub(super) fn check(checker: &mut Checker<'_>) {
    let backend = &checker.config.backend;
    checker.within("backend.timeout", &backend.timeout, &Duration::from_millis(10), &Duration::from_secs(60));
    checker.within("backend.concurrency", &backend.concurrency, &1, &10_000);
    for name in backend.headers.iter().filter(|name| name.parse::<HeaderName>().is_err()) {
        let message = format!("\"backend.headers\" needs names of headers, found {}", quote(name));
        checker.refuse(Code::Value, "backend.headers", message, "for example \"cookie\"");
    }
    let webhooks = &backend.webhooks;
    if backend.url.iter().chain(&webhooks.url).any(Url::is_secure)
        && let Some(Err(reason)) = backend.ca_file.as_deref().map(|file| tls(Some(file)))
    {
        let hint = "give the authority that signed the backend's certificate";
        checker.refuse(Code::Tls, "backend.ca_file", format!("\"backend.ca_file\": {reason}"), hint);
    }
    both_or_none(checker, ("backend.url", &backend.url), ("backend.hooks", backend.hooks.is_empty()));
    both_or_none(
        checker,
        ("backend.webhooks.url", &webhooks.url),
        ("backend.webhooks.events", webhooks.events.is_empty()),
    );
}

/// Requires a URL and its list of hooks or events to be set together, because either has no effect alone.
fn both_or_none(checker: &mut Checker<'_>, (url, to): (&str, &Option<Url>), (list, is_empty): (&str, bool)) {
    match (to, is_empty) {
        (None, true) => {}
        (None, false) => {
            let message = format!("\"{list}\" needs \"{url}\": where the application is");
            checker.refuse(Code::Conflict, list, message, "for example \"http://127.0.0.1:4000/hooks\"");
        }
        (Some(_), true) => {
            let message = format!("\"{url}\" would never be called: \"{list}\" is empty");
            checker.refuse(Code::Conflict, url, message, "");
        }
        (Some(_), false) => secret(checker, url),
    }
}

fn secret(checker: &mut Checker<'_>, url: &str) {
    match &checker.config.backend.secret_file {
        Some(file) => checker.key_file("backend.secret_file", file),
        None => {
            let message =
                format!("\"{url}\" needs \"backend.secret_file\": the application verifies calls by their signature");
            let hint = "make one: head -c 32 /dev/urandom | base64";
            checker.refuse(Code::Conflict, url, message, hint);
        }
    }
}
