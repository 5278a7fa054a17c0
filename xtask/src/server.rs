//! A server process that runs for the duration of a measurement.
//!
//! Invariants: dropping the value kills the process; its standard error goes to the terminal.

use crate::ports::free_port;
use crate::{clock, run};
use anyhow::{Context, Result, bail, ensure};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// How long the server may take to start listening.
const START_LIMIT: Duration = Duration::from_secs(20);

/// A running server.
pub(crate) struct Server {
    child: Child,
    port: u16,
}

impl Server {
    /// Starts a command that listens on `port`, and waits until it does.
    pub(crate) fn start(command: &mut Command, port: u16) -> Result<Server> {
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().context("cannot start the server")?;
        let mut server = Server { child, port };
        let start = clock::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            if let Some(status) = server.child.try_wait()? {
                bail!("the server exited during startup: {status}");
            }
            ensure!(start.elapsed() <= START_LIMIT, "the server does not listen after {} s", START_LIMIT.as_secs());
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(server)
    }

    /// Starts the `dist` build of Starling on free ports, on one core, with these settings; history lives in memory.
    pub(crate) fn starling(core: &str, settings: Vec<(&str, String)>, data: &Path) -> Result<Server> {
        let port = free_port()?;
        let mut command = run::command("taskset");
        command.args(["-c", core]).arg(run::dist_binaries().join("starling"));
        command.args(["--listen", &format!("127.0.0.1:{port}"), "--data-dir"]).arg(data);
        for flag in ["--admin-listen", "--mesh-listen"] {
            command.args([flag, &format!("127.0.0.1:{}", free_port()?)]);
        }
        command.env("STARLING_STORE__KIND", "memory").env("STARLING_LOG__FILTER", "warn");
        Server::start(command.envs(settings), port)
    }

    /// The address of the client port.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The process id.
    pub(crate) fn pid(&self) -> String {
        self.child.id().to_string()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Killing fails if the process has already exited. `wait` reaps it in either case.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Sends a GET to a local port and returns the raw response, including its headers.
pub(crate) fn get(port: u16, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    // Write the request at once: a server that replies to a partial request and closes would reset the connection.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Reads one sample from the metrics of the node with this admin port. `sample` is the name with its labels.
pub(crate) fn metric(port: u16, sample: &str) -> Result<f64> {
    let metrics = get(port, "/metrics")?;
    let value = metrics.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("the node's metrics lack {sample}"))?.trim().parse()?)
}
