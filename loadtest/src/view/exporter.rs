//! Exports the latest second of a run to Prometheus, so that client and server metrics can share a dashboard.
//!
//! Values match the progress line of that second, in base units. A value that was not measured is omitted instead of
//! reported as 0. A scraper cannot block the run.

use std::net::TcpListener;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Response, header::CONTENT_TYPE, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::{counter::ConstCounter, gauge::ConstGauge};
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::results::timeline::Second;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Time limit for one scrape. Scrapes are served one at a time, so that they do not use up the file descriptors that
/// clients need.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the latest value of `seconds` on every request until the runtime shuts down.
///
/// # Errors
/// The listener cannot be registered with the runtime.
pub(crate) fn serve(
    listener: TcpListener,
    seconds: watch::Receiver<Second>,
) -> std::io::Result<impl Future<Output = ()>> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    Ok(async move {
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                sleep(SCRAPE_TIMEOUT).await;
                continue;
            };
            let service = service_fn(|_| {
                let body = Full::new(Bytes::from(text(&seconds.borrow())));
                async { Response::builder().header(CONTENT_TYPE, OPEN_METRICS).body(body) }
            });
            let exchange = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(socket), service);
            // A failed scrape is ignored; Prometheus scrapes again at its next interval.
            let _ = timeout(SCRAPE_TIMEOUT, exchange).await;
        }
    })
}

fn text(second: &Second) -> String {
    let mut registry = Registry::with_prefix("loadtest");
    let seconds = |ms: Option<f64>| ms.map(|ms| ms / 1e3);
    for (name, help, value) in [
        ("members", "Members that are joined", Some(f64::from(second.members))),
        ("members_planned", "Members that the plan calls for", Some(f64::from(second.planned))),
        ("published_per_second", "Messages sent", Some(second.published)),
        ("delivered_per_second", "Messages that reached a member", Some(second.delivered)),
        ("deliver_p50_seconds", "Intended send time to arrival, median", seconds(second.p50_ms)),
        ("deliver_p90_seconds", "Intended send time to arrival, 90th percentile", seconds(second.p90_ms)),
        ("deliver_p99_seconds", "Intended send time to arrival, 99th percentile", seconds(second.p99_ms)),
        ("deliver_max_seconds", "Intended send time to arrival, maximum", seconds(second.max_ms)),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    for (name, help, value) in [
        ("disconnects", "Connections that closed unexpectedly", second.disconnects),
        ("duplicated", "Duplicate deliveries in this measurement", second.duplicated),
        ("reordered", "Out-of-order deliveries in this measurement", second.reordered),
    ] {
        registry.register(name, help, ConstCounter::new(value));
    }
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = encode(&mut text, &registry);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_use_base_units_and_omit_missing_values() {
        let exported = text(&Second { members: 7, p99_ms: Some(250.0), disconnects: 2, ..Second::default() });
        for line in ["loadtest_members 7.0", "loadtest_deliver_p99_seconds 0.25", "loadtest_disconnects_total 2"] {
            assert!(exported.lines().any(|exported| exported == line), "{line} is not in {exported}");
        }
        assert!(!exported.contains("p50") && exported.ends_with("# EOF\n"), "{exported}");
    }
}
