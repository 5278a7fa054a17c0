//! What `starling start` and `starling run` share: the application's command, and the search for free ports.

use std::{
    ffi::OsString,
    net::{Ipv4Addr, TcpListener},
    path::PathBuf,
};

use clap::Args;

use super::{ServeArgs, sources};
use crate::config::{Code, Launch, Problem, Sources, commands};

#[derive(Debug, Args)]
pub(super) struct LaunchArgs {
    /// Number of processes of the application.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    workers: u16,
    /// Clients that reconnect miss no event (the worker option `recover`).
    #[arg(long)]
    recover: bool,
    /// Clients stay connected during a reload (the worker option `resume`).
    #[arg(long)]
    resume: bool,
    /// Configuration file of the node (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The command that starts the application, such as `node server.js`.
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

impl LaunchArgs {
    /// Gathers the application and the sources of the configuration. `name` is shown as the origin of the defaults.
    pub(super) fn gather(self, name: &'static str) -> (Launch, ServeArgs, Sources) {
        let LaunchArgs { workers: processes, recover, resume, config, command } = self;
        let mut command = command.into_iter();
        let (program, arguments) = (command.next().unwrap_or_default(), command.collect());
        let mut launch = Launch { program, arguments, processes, recover, resume, ..Launch::default() };
        let serve = ServeArgs { config, ..ServeArgs::default() };
        let mut sources = sources::gather(&serve);
        commands::add_shared_defaults(name, &mut launch, &mut sources);
        (launch, serve, sources)
    }
}

/// Finds a free address on loopback for each port. That is any port for 0, and for one that is taken.
pub(super) fn free_addresses<const N: usize>(ports: [u16; N]) -> Result<[String; N], Problem> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let failed = |error| Problem::new(Code::Value, format!("no port on loopback is free: {error}"));
    // The listeners stay open until all ports are found, so that these differ.
    let (mut addresses, mut listeners) = (ports.map(|_| String::new()), Vec::new());
    for (address, port) in addresses.iter_mut().zip(ports) {
        let listener = bind(port).or_else(|_| bind(0)).map_err(failed)?;
        *address = listener.local_addr().map_err(failed)?.to_string();
        listeners.push(listener);
    }
    Ok(addresses)
}
