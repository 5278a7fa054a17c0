//! The last second of a run for Prometheus, so that what clients see stands in one dashboard with what the servers say.
//!
//! Invariants: it tells what the line of that second tells, in base units; a figure that a second does not have is absent, not 0;
//! nobody who asks can hold the run up.

use std::net::{SocketAddr, TcpListener};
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

use crate::timeline::Second;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// How long one who asks may take. They are served one after the other: the descriptors are for the load.
const PATIENCE: Duration = Duration::from_secs(1);

/// What `--prometheus` takes: an address, or a port behind a colon for every address of the machine.
pub(crate) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let whole = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.to_owned() };
    whole.parse().map_err(|_| format!("`{text}` is no address like 127.0.0.1:9100 or :9100"))
}

/// Answers every request with the newest of `seconds`, for as long as the runtime lives.
///
/// # Errors
/// The runtime does not take the listener.
pub(crate) fn serve(
    listener: TcpListener,
    seconds: watch::Receiver<Second>,
) -> std::io::Result<impl Future<Output = ()>> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    Ok(async move {
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                sleep(PATIENCE).await;
                continue;
            };
            let answer = service_fn(|_| {
                let body = Full::new(Bytes::from(text(&seconds.borrow())));
                async { Response::builder().header(CONTENT_TYPE, OPEN_METRICS).body(body) }
            });
            let exchange = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(socket), answer);
            // Whoever breaks off asks again.
            let _ = timeout(PATIENCE, exchange).await;
        }
    })
}

fn text(second: &Second) -> String {
    let mut registry = Registry::with_prefix("loadtest");
    let seconds = |ms: Option<f64>| ms.map(|ms| ms / 1e3);
    for (name, help, value) in [
        ("members", "Members that are joined", Some(f64::from(second.members))),
        ("members_planned", "Members that the plan wants", Some(f64::from(second.planned))),
        ("published_per_second", "Messages sent", Some(second.published)),
        ("delivered_per_second", "Messages that reached a member", Some(second.delivered)),
        ("deliver_p50_seconds", "Intended send time to arrival, median", seconds(second.p50_ms)),
        ("deliver_p90_seconds", "Intended send time to arrival, 90th percentile", seconds(second.p90_ms)),
        ("deliver_p99_seconds", "Intended send time to arrival, 99th percentile", seconds(second.p99_ms)),
        ("deliver_max_seconds", "Intended send time to arrival, the longest", seconds(second.max_ms)),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    for (name, help, value) in [
        ("disconnects", "Connections that broke", second.disconnects),
        ("duplicated", "Deliveries that came again, in this measurement", second.duplicated),
        ("reordered", "Deliveries that came out of order, in this measurement", second.reordered),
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
    fn a_second_is_told_in_base_units_and_without_what_it_lacks() {
        let told = text(&Second { members: 7, p99_ms: Some(250.0), disconnects: 2, ..Second::default() });
        for line in ["loadtest_members 7.0", "loadtest_deliver_p99_seconds 0.25", "loadtest_disconnects_total 2"] {
            assert!(told.lines().any(|told| told == line), "{line} is not in {told}");
        }
        assert!(!told.contains("p50") && told.ends_with("# EOF\n"), "{told}");
    }

    #[test]
    fn a_port_alone_means_every_address() {
        assert_eq!(parse_address(":9100"), parse_address("0.0.0.0:9100"));
        assert!(parse_address("[::1]:9100").is_ok() && parse_address("9100").is_err());
    }
}
