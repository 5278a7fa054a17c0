//! Builds the application's command: its directory and its variables.
//!
//! Invariant: the directory and the Node.js package are looked up at each start, so that a reload finds a new release.

use std::{
    env,
    ffi::OsString,
    io::{self, IsTerminal},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, anyhow};
use tokio::process::Command;

use crate::config::{KeyRole, KeyRow, Launch, NodeConfig, read_api_key};

const PRELOAD: &str = "node_modules/starling-worker/dist/cjs/preload.js";
/// The npm package with the `starling` command, which depends on the package with the preload.
const COMMAND_PACKAGE: &str = "node_modules/starling-gateway";
/// The commands that certainly start a Node.js application.
const NODE_COMMANDS: [&str; 6] = ["node", "npm", "npx", "pnpm", "yarn", "tsx"];

/// What stays the same for all processes.
pub(super) struct Environment {
    launch: Launch,
    directory: PathBuf,
}

impl Environment {
    pub(super) fn new(launch: Launch) -> io::Result<Environment> {
        // The shell's name for the directory keeps a symbolic link such as `current`, which a deploy may move.
        let (resolved, named) = (env::current_dir()?, env::var_os("PWD").map(PathBuf::from));
        let named = named.filter(|named| named.is_absolute() && named.canonicalize().is_ok_and(|it| it == resolved));
        Ok(Environment { launch, directory: named.unwrap_or(resolved) })
    }

    pub(super) fn program(&self) -> &Path {
        Path::new(&self.launch.program)
    }

    /// The command for one process. `control` is the value of `STARLING_RUN`.
    pub(super) fn command(&self, config: &NodeConfig, control: &str) -> anyhow::Result<Command> {
        let (launch, admin) = (&self.launch, admin_address(config));
        let mut command = Command::new(&launch.program);
        command.args(&launch.arguments).current_dir(&self.directory).stdin(Stdio::null());
        let options = [("STARLING_RECOVER", launch.recover), ("STARLING_RESUME", launch.resume)];
        command.env("STARLING_RUN", control).envs(options.iter().filter(|(_, is_on)| *is_on).map(|it| (it.0, "1")));
        command.env("STARLING_RUN_REVISION", "2");
        command.env("STARLING_URL", format!("http://{admin}")).env("STARLING_KEY", worker_key(config)?);
        if config.workers.serve_http {
            // Other nodes connect to the address from which the worker has linked to them.
            let host = config.cluster.key_file.as_ref().map_or(admin.ip(), |_| wildcard(config.cluster.mesh_listen));
            let port = TcpListener::bind((host, 0)).and_then(|free| free.local_addr()).context("no port is free")?;
            let names = ["PORT", "STARLING_HTTP_PORT", "UVICORN_PORT", "FLASK_RUN_PORT"];
            command.envs(names.map(|name| (name, port.port().to_string())));
            command.envs(["STARLING_HTTP_HOST", "UVICORN_HOST", "FLASK_RUN_HOST"].map(|name| (name, host.to_string())));
            let address = SocketAddr::new(host, port.port());
            command.env("GUNICORN_CMD_ARGS", gunicorn_options(address, env::var_os("GUNICORN_CMD_ARGS")));
            command.env("STARLING_RUN_NODE_PORT", config.server.listen.port().to_string());
        }
        // The output is a pipe, which would otherwise be buffered and lose its colours.
        let has_colour = io::stdout().is_terminal() && env::var_os("NO_COLOR").is_none();
        let wanted = [("PYTHONUNBUFFERED", true), ("FORCE_COLOR", has_colour)];
        command.envs(wanted.iter().filter(|(name, is_on)| *is_on && env::var_os(name).is_none()).map(|it| (it.0, "1")));
        match self.preload() {
            Some(preload) => _ = command.env("NODE_OPTIONS", node_options(&preload, env::var_os("NODE_OPTIONS"))),
            None if NODE_COMMANDS.iter().any(|name| self.program().ends_with(name)) => tracing::warn!(
                "the package starling-worker is missing or too old: install it in the application, unless it is bundled"
            ),
            None => {}
        }
        Ok(command)
    }

    fn preload(&self) -> Option<PathBuf> {
        find_preload(&self.directory.canonicalize().ok()?, &env::current_exe().unwrap_or_default())
    }
}

/// Prefers the application's packages to those that npm or `cargo xtask install` has installed with this `program`.
fn find_preload(directory: &Path, program: &Path) -> Option<PathBuf> {
    let among_packages = |from: &Path| {
        // pnpm shows the dependencies of a package only from that package's real directory.
        resolve(from, PRELOAD).or_else(|| resolve(&resolve(from, COMMAND_PACKAGE)?.canonicalize().ok()?, PRELOAD))
    };
    among_packages(directory).or_else(|| {
        if program.iter().any(|name| name == "node_modules") {
            return among_packages(program);
        }
        Some(program.parent()?.parent()?.join("lib/starling").join(PRELOAD)).filter(|file| file.is_file())
    })
}

/// Searches upwards, as Node.js does.
fn resolve(from: &Path, path: &str) -> Option<PathBuf> {
    from.ancestors().map(|folder| folder.join(path)).find(|found| found.exists())
}

/// The address at which a process on this machine reaches the admin port.
fn admin_address(config: &NodeConfig) -> SocketAddr {
    let listener = config.server.admin_listen;
    if listener.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, listener.port()).into() } else { listener }
}

fn wildcard(family_of: SocketAddr) -> IpAddr {
    if family_of.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// The key with which the application links; empty if the node needs none. It never gets a key with more rights.
fn worker_key(config: &NodeConfig) -> anyhow::Result<String> {
    let rows = KeyRow::of(config);
    if rows.is_empty() && config.server.admin_listen.ip().is_loopback() {
        return Ok(String::new());
    }
    let row = rows.iter().find(|row| row.role == KeyRole::Worker);
    let row = row.context("the application needs a key: add one with the role \"worker\" to [[admin.keys]]")?;
    Ok(String::from_utf8(read_api_key(&row.key_file).map_err(|why| anyhow!(why))?)?)
}

/// The preload comes first, so that it also sees what the user's own preloads load.
fn node_options(preload: &Path, existing: Option<OsString>) -> OsString {
    let quoted = preload.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"");
    let mut options = OsString::from(format!("--require \"{quoted}\" "));
    options.push(existing.unwrap_or_default());
    options
}

/// Gunicorn has no variable for its host, and with `PORT` it would listen on every interface.
fn gunicorn_options(address: SocketAddr, existing: Option<OsString>) -> OsString {
    let mut options = existing.unwrap_or_default();
    if !options.to_string_lossy().split_whitespace().any(|word| word.starts_with("-b") || word.starts_with("--bind")) {
        options.push(format!(" --bind {address}"));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gunicorn_is_bound_to_the_address_unless_the_user_has_chosen_one() {
        let options = |existing: &str| gunicorn_options((Ipv6Addr::LOCALHOST, 8).into(), Some(existing.into()));
        assert_eq!(options("--backlog 9"), "--backlog 9 --bind [::1]:8");
        assert_eq!([options("-b :7"), options("--bind=:7")], ["-b :7", "--bind=:7"]);
    }

    #[test]
    fn the_preload_is_quoted_and_keeps_the_options_of_the_user() {
        let options = node_options(Path::new(r#"/my "app"/a\b.js"#), Some("--trace-warnings".into()));
        assert_eq!(options, r#"--require "/my \"app\"/a\\b.js" --trace-warnings"#);
    }
}
