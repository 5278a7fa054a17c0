//! `cargo xtask trial autobahn`: runs the WebSocket cases of the Autobahn suite against the client port.
//!
//! Invariants: the server is the `echo` example, which has no code specific to the suite; the server is always stopped
//! afterwards. The driver and its pinned packages are in `tests/autobahn`.

use crate::ports::free_port;
use crate::server::Server;
use crate::{binaries, install, run};
use anyhow::Result;
use clap::Args;

#[derive(Args)]
pub(crate) struct Options {
    /// Cases such as `6.4.1` or `9.*` [default: all].
    cases: Vec<String>,
    /// Messages per compression case (12 and 13). The suite's own number is 1000, which takes hours in a debug build.
    #[arg(long, default_value_t = 10)]
    messages: u32,
}

/// Runs the cases. Returns true if every case conforms to RFC 6455 and RFC 7692.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let folder = run::root().join("tests/autobahn");
    let python = install::environment("autobahn", &folder.join("requirements.txt"))?;
    binaries::build()?;
    let port = free_port()?;
    let mut echo = run::command(run::target().join("debug/examples/echo"));
    let _server = Server::start(echo.args(["--engine", "--large", &port.to_string()]), port)?;
    let mut driver = run::command(python);
    // `-B` keeps Python from writing bytecode files into the tree.
    driver.arg("-B").arg(folder.join("run.py"));
    driver.arg(format!("ws://127.0.0.1:{port}/engine.io/?EIO=4&transport=websocket"));
    driver.arg(options.messages.to_string()).args(&options.cases);
    Ok(run::tee(&mut driver)?.success)
}
