//! Resource usage of the servers under test: CPU time and memory from `/proc`, and counters from `/metrics`.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use procfs::process::Process;

/// Connect, read and write timeout of a `/metrics` scrape.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes read from a `/metrics` response.
const SCRAPE_BYTES_MAX: u64 = 8 << 20;

/// Resource usage summed over all monitored processes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    /// CPU time since the processes started.
    pub(crate) cpu_seconds: f64,
    pub(crate) rss_bytes: u64,
    pub(crate) rss_peak_bytes: u64,
    pub(crate) threads: u64,
}

/// The monitored servers, by process id and admin address.
#[derive(Debug)]
pub(crate) struct Servers {
    pids: Vec<i32>,
    admins: Vec<SocketAddr>,
}

/// A failure to monitor a server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerError {
    /// No such process, or it ended.
    #[error("cannot read the resource usage of process {pid}: {error}")]
    Process { pid: i32, error: procfs::ProcError },
    #[error("cannot read http://{address}/metrics: {error}")]
    Metrics { address: SocketAddr, error: io::Error },
}

/// Metric samples, keyed by name and labels as in the exposition format, and summed over servers.
pub(crate) type Metrics = BTreeMap<String, f64>;

impl Servers {
    /// Monitors the given processes and admin ports; both lists may be empty.
    pub(crate) fn new(pids: Vec<i32>, admins: Vec<SocketAddr>) -> Servers {
        Servers { pids, admins }
    }

    /// Current usage from `/proc`, or from the servers' process metrics if no pids were given. `None` if neither is
    /// available.
    ///
    /// # Errors
    /// A server cannot be read; a partial sum would be misleading.
    pub(crate) fn usage(&self) -> Result<Option<Usage>, ServerError> {
        if self.pids.is_empty() {
            return Ok(usage_from_metrics(&self.metrics()?));
        }
        let mut total = Usage::default();
        for pid in &self.pids {
            let usage = usage_of(*pid).map_err(|error| ServerError::Process { pid: *pid, error })?;
            total.cpu_seconds += usage.cpu_seconds;
            total.rss_bytes += usage.rss_bytes;
            total.rss_peak_bytes += usage.rss_peak_bytes;
            total.threads += usage.threads;
        }
        Ok(Some(total))
    }

    /// Scrapes all admin ports and sums their metrics.
    pub(crate) fn metrics(&self) -> Result<Metrics, ServerError> {
        let mut total = Metrics::new();
        for address in &self.admins {
            for (name, value) in scrape_one(*address)? {
                *total.entry(name).or_default() += value;
            }
        }
        Ok(total)
    }
}

/// Finds Starling admin ports by probing each target's port plus one, which is the default layout.
pub(crate) fn discover(targets: &[SocketAddr]) -> Vec<SocketAddr> {
    let next = targets.iter().filter_map(|target| Some(SocketAddr::new(target.ip(), target.port().checked_add(1)?)));
    let is_starling = |metrics: Metrics| metrics.keys().any(|name| name.starts_with("starling_build_info"));
    next.filter(|admin| scrape_one(*admin).is_ok_and(is_starling)).collect()
}

/// Derives usage from the standard `process_*` metrics.
fn usage_from_metrics(metrics: &Metrics) -> Option<Usage> {
    let rounded = |name| metrics.get(name).map(|value| value.round());
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturation is intended")]
    let count = |name| rounded(name).map_or(0, |value| value as u64);
    let rss_bytes = count("process_resident_memory_bytes");
    Some(Usage {
        cpu_seconds: *metrics.get("process_cpu_seconds_total")?,
        rss_bytes,
        rss_peak_bytes: rss_bytes,
        threads: count("process_threads"),
    })
}

/// Scrapes and parses the metrics of one admin port.
///
/// # Errors
/// The request fails or the status is not 200.
pub(crate) fn scrape_one(address: SocketAddr) -> Result<Metrics, ServerError> {
    let text = scrape(address).map_err(|error| ServerError::Metrics { address, error })?;
    Ok(parse(&text).collect())
}

/// The difference between two scrapes: the increase of each counter, and the latest value of every other metric.
pub(crate) fn change(before: &Metrics, after: &Metrics) -> Metrics {
    let is_counter = |name: &str| name.split('{').next().is_some_and(|name| name.ends_with("_total"));
    let changed = after.iter().map(|(name, now)| {
        let then = before.get(name).copied().filter(|_| is_counter(name)).unwrap_or(0.0);
        (name.clone(), now - then)
    });
    changed.collect()
}

fn usage_of(pid: i32) -> procfs::ProcResult<Usage> {
    let process = Process::new(pid)?;
    let (stat, status) = (process.stat()?, process.status()?);
    Ok(Usage {
        cpu_seconds: (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64,
        rss_bytes: status.vmrss.unwrap_or(0) * 1024,
        rss_peak_bytes: status.vmhwm.unwrap_or(0) * 1024,
        threads: status.threads,
    })
}

fn scrape(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, SCRAPE_TIMEOUT)?;
    stream.set_read_timeout(Some(SCRAPE_TIMEOUT))?;
    stream.set_write_timeout(Some(SCRAPE_TIMEOUT))?;
    // With HTTP/1.0 the server ends the response by closing, so there is no chunked encoding. The request is a single
    // write: a server that responds to a partial request and closes would reset the connection.
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.take(SCRAPE_BYTES_MAX).read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split_whitespace().nth(1) == Some("200") => Ok(body.to_owned()),
        Some((head, _)) => Err(io::Error::other(head.lines().next().unwrap_or_default().to_owned())),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Parses Prometheus text into the name (with labels) and value of each sample. Other lines are skipped.
pub(crate) fn parse(text: &str) -> impl Iterator<Item = (String, f64)> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        // A label value may contain spaces, so the name ends at the closing brace.
        let end = line.rfind('}').map_or_else(|| line.find(' '), |brace| Some(brace + 1))?;
        let value = line[end..].split_whitespace().next()?.parse().ok()?;
        Some((line[..end].to_owned(), value))
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn samples_are_read_with_their_labels_and_comments_are_not() {
        let text =
            "# HELP a b\n# TYPE a counter\na_total 3\nb{x=\"1 2\",y=\"}\"} 4.5 1700000000\nc NaN\nbroken\n# EOF\n";
        let samples: Vec<_> = parse(text).filter(|(_, value)| !value.is_nan()).collect();
        assert_eq!(samples, [("a_total".to_owned(), 3.0), ("b{x=\"1 2\",y=\"}\"}".to_owned(), 4.5)]);
    }

    #[test]
    fn counters_report_their_rise_and_gauges_their_value() {
        let metrics = |samples: [(&str, f64); 2]| samples.map(|(name, value)| (name.to_owned(), value)).into();
        let before = metrics([("sent_total{a=\"b\"}", 10.0), ("connections", 5.0)]);
        let after = metrics([("sent_total{a=\"b\"}", 12.0), ("connections", 7.0)]);
        assert_eq!(change(&before, &after), metrics([("sent_total{a=\"b\"}", 2.0), ("connections", 7.0)]));
    }

    #[test]
    fn usage_can_be_derived_from_process_metrics() {
        let metrics = |text| parse(text).collect();
        let text = "process_cpu_seconds_total 1.5\nprocess_resident_memory_bytes 2048\nprocess_threads 4\n";
        let usage = usage_from_metrics(&metrics(text)).unwrap();
        assert_eq!((usage.rss_bytes, usage.threads), (2048, 4));
        assert!((usage.cpu_seconds - 1.5).abs() < 1e-9);
        assert_eq!(usage_from_metrics(&metrics("requests_total 1\n")), None);
    }

    #[test]
    fn discovery_finds_only_starling_admin_ports() {
        let serve = |metrics: &'static str| {
            // Bind two consecutive ports. Only the second one has to respond.
            let pair = std::iter::repeat_with(|| {
                let client = TcpListener::bind("127.0.0.1:0").unwrap();
                let next = client.local_addr().unwrap().port().checked_add(1)?;
                Some((client, TcpListener::bind(("127.0.0.1", next)).ok()?))
            });
            let (client, admin) = pair.flatten().next().unwrap();
            std::thread::spawn(move || {
                let (mut stream, _) = admin.accept().unwrap();
                let _ = stream.read(&mut [0; 1024]);
                let _ = stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{metrics}").as_bytes());
            });
            client
        };
        let (ours, other) = (serve("starling_build_info{version=\"1\"} 1\n"), serve("requests_total 1\n"));
        let targets = [&ours, &other].map(|client| client.local_addr().unwrap());
        let found = discover(&targets);
        assert_eq!(found, [SocketAddr::new(targets[0].ip(), targets[0].port() + 1)]);
    }

    #[test]
    fn this_process_uses_memory_and_a_missing_one_is_an_error() {
        let own = i32::try_from(std::process::id()).unwrap();
        let usage = Servers::new(vec![own], Vec::new()).usage().unwrap().unwrap();
        assert!(usage.rss_bytes > 0 && usage.rss_peak_bytes >= usage.rss_bytes && usage.threads > 0);
        assert!(Servers::new(vec![own, -1], Vec::new()).usage().is_err());
        assert_eq!(Servers::new(Vec::new(), Vec::new()).usage().unwrap(), None);
    }
}
