//! The command-line arguments of a run, before validation.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args;

use crate::scenario::Load;

/// Largest accepted range of source addresses; a larger one is probably a typo.
const SOURCES_MAX: u32 = 1024;

/// Arguments of `run`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunArgs {
    /// A preset (see `loadtest scenario`) or a scenario file.
    #[arg(value_name = "PRESET|FILE")]
    pub(crate) scenario: String,
    /// Server URL, such as http://127.0.0.1:3000 or https://chat.example.com (also ws:// and wss://); repeatable.
    /// Clients are spread over all targets and over all addresses of a host name.
    #[arg(long = "target", value_name = "URL", required = true)]
    pub(crate) targets: Vec<String>,
    /// PEM file with the authorities to trust for https:// targets, or a self-signed server certificate. Default: the
    /// system's authorities.
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) load: Load,
    /// Number of generator processes. Default: the fewest that the open-file limit allows.
    #[arg(long, value_name = "N", help_heading = "Generator")]
    pub(crate) procs: Option<u32>,
    /// Use remote workers instead of local processes, such as 10.0.0.5:7070,10.0.0.6:7070. Each runs `loadtest worker
    /// --listen` with the same key. Repeat an address to start several workers there.
    #[arg(long, value_name = "ADDRS", value_delimiter = ',', requires = "worker_key_file", help_heading = "Generator")]
    pub(crate) workers: Vec<SocketAddr>,
    /// File containing the key shared with the remote workers.
    #[arg(long, value_name = "FILE", help_heading = "Generator")]
    pub(crate) worker_key_file: Option<PathBuf>,
    /// Local addresses to connect from: a list, or ranges such as 127.0.0.2-9.
    #[arg(long, value_name = "ADDRS", value_parser = parse_sources, help_heading = "Generator")]
    pub(crate) source_ips: Option<Sources>,
    /// Allow targets that are not this machine.
    #[arg(long, help_heading = "Generator")]
    pub(crate) allow_remote: bool,
    /// Admin URL, such as http://127.0.0.1:3001, whose /metrics is scraped every second; repeatable. Default: each
    /// target's port plus one, if a Starling node responds there.
    #[arg(long = "admin", value_name = "URL", help_heading = "Servers")]
    pub(crate) admins: Vec<String>,
    /// A local server process whose CPU and memory use is measured; repeatable.
    #[arg(long = "server-pid", value_name = "PID", help_heading = "Servers")]
    pub(crate) server_pids: Vec<i32>,
    /// Every line that is appended to this file during the run becomes a marker in the report.
    #[arg(long, value_name = "FILE", help_heading = "Servers")]
    pub(crate) marks: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
    /// Print one line per second instead of showing the live view.
    #[arg(long, help_heading = "Output")]
    pub(crate) plain: bool,
    /// Pause `run` after each ramp and hold until a line is entered, so that a script can alternate between servers.
    #[arg(long, requires = "plain", help_heading = "Generator")]
    pub(crate) stepwise: bool,
    /// Serve live Prometheus metrics at this address: 127.0.0.1:9100, or :9100 for all interfaces.
    #[arg(long, value_name = "ADDR", value_parser = parse_address, help_heading = "Output")]
    pub(crate) prometheus: Option<SocketAddr>,
}

/// Report files to write.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Outputs {
    /// Write the full report as JSON; `-` is stdout (the text report then goes to stderr).
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) json: Option<PathBuf>,
    /// Write a self-contained HTML page with plots.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) html: Option<PathBuf>,
    /// Write a CSV file with one row per second.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) csv: Option<PathBuf>,
    /// Write a Markdown table, for a pull request.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) md: Option<PathBuf>,
    /// Write the delivery latencies of the last step in HdrHistogram's plot format, in milliseconds.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    pub(crate) hgrm: Option<PathBuf>,
}

impl Outputs {
    /// Whether the JSON report goes to stdout, so that all text must go to stderr.
    pub(crate) fn is_json_on_stdout(&self) -> bool {
        self.json.as_ref().is_some_and(|path| path.as_os_str() == "-")
    }
}

/// Source addresses. A newtype, so that clap parses one option value into many addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sources(pub(crate) Vec<IpAddr>);

fn parse_sources(text: &str) -> Result<Sources, String> {
    let mut sources = Vec::new();
    for piece in text.split(',').map(str::trim) {
        let (first, last) = piece.split_once('-').unwrap_or((piece, piece));
        if let Some((first, last)) = range(first, last) {
            let (first, last) = (u32::from(first), u32::from(last));
            if last < first || last - first >= SOURCES_MAX {
                return Err(format!("`{piece}` is not a range of 1 to {SOURCES_MAX} addresses"));
            }
            sources.extend((first..=last).map(|address| IpAddr::V4(address.into())));
        } else {
            sources.push(piece.parse().map_err(|_| format!("`{piece}` is not an address"))?);
        }
    }
    Ok(Sources(sources))
}

/// Parses the ends of an IPv4 range. `last` may be only the final octet.
fn range(first: &str, last: &str) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let first: Ipv4Addr = first.parse().ok()?;
    let [a, b, c, _] = first.octets();
    Some((first, last.parse().map(|d| Ipv4Addr::new(a, b, c, d)).or_else(|_| last.parse()).ok()?))
}

/// Parses the value of `--prometheus`: an address, or `:PORT` for all interfaces.
fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let address = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.to_owned() };
    address.parse().map_err(|_| format!("`{text}` is not an address like 127.0.0.1:9100 or :9100"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_addresses_are_lists_and_ranges() {
        let addresses = |text| parse_sources(text).map(|sources| sources.0.len());
        assert_eq!(addresses("127.0.0.2"), Ok(1));
        assert_eq!(addresses("127.0.0.2-127.0.0.9"), Ok(8));
        assert_eq!(parse_sources("127.0.0.2-50"), parse_sources("127.0.0.2-127.0.0.50"));
        assert_eq!(addresses("127.0.0.2-127.0.0.3, 127.0.0.9, ::1"), Ok(4));
        for bad in ["", "127.0.0.2-256", "127.0.0.9-127.0.0.2", "0.0.0.0-255.255.255.255", "here"] {
            assert!(addresses(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_port_alone_means_every_address() {
        assert_eq!(parse_address(":9100"), parse_address("0.0.0.0:9100"));
        assert!(parse_address("[::1]:9100").is_ok() && parse_address("9100").is_err());
    }
}
