//! Decides for each HTTP server of the application whether the node listens in its place. The preloads and `unloaded`
//! only report facts.
//!
//! Invariants:
//! - [`place`] has no I/O, and `placement/table.txt` has its outcomes.
//! - A server that may be for health checks or metrics is refused only on evidence, or if a probe would reach it.

use serde::Deserialize;

/// The servers that usually run a whole application. Werkzeug also runs tools beside one.
const APPLICATION_SERVERS: [&str; 2] = ["Uvicorn", "Gunicorn"];
const WERKZEUG: &str = "Werkzeug";
const NO_SOCKET_IO: &str = "its HTTP server leads to no Socket.IO server";
const SEVERAL: &str = "it has several Socket.IO servers: pass one to use_starling";

/// An HTTP server that listens, or is about to.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Server {
    /// Its TCP ports, where 0 stands for any. A Unix socket or an inherited socket has none.
    pub(super) ports: Vec<u16>,
    /// The variable `PORT` of its process.
    pub(super) port_variable: Option<u16>,
    pub(super) library: Option<String>,
    pub(super) hooks: Hooks,
    pub(super) socket_io: SocketIo,
    /// Why it cannot run as a worker. This completes "the application serves as a stock server, because".
    pub(super) obstacle: Option<String>,
    /// Present if it routes requests to further Socket.IO servers.
    pub(super) further: Option<Further>,
    /// Whether the preload can watch it, and make it a worker later, while it runs.
    pub(super) can_wait: bool,
    /// Whether it runs on another thread than the main one.
    pub(super) is_in_thread: bool,
    /// Whether the node already serves another HTTP server of the command.
    pub(super) is_beside_worker: bool,
    /// Whether a process that shares its socket already waits for Socket.IO.
    pub(super) follows_sibling: bool,
    /// Whether the command runs no other program. The supervisor finds that out itself.
    #[serde(skip)]
    pub(super) is_alone: bool,
}

/// Whether the preload can intercept a server's calls, or why not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Hooks {
    #[default]
    Installed,
    /// The process has the preload, but that has no hooks for this server.
    Unsupported,
    /// The process was certainly meant to have the preload, but lacks it.
    Lost,
    /// It is a Node.js or Python process without the preload, and may be a tool.
    Missing,
    /// Its runtime can run Socket.IO, but not the preload.
    Unloadable,
    /// It is any other program, such as a proxy or a database.
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SocketIo {
    #[default]
    Absent,
    /// The process has mounted a Socket.IO server, but it is unknown whether this server routes requests to that.
    Hidden,
    /// The server has a copy of socket.io that the preload cannot reach. The application may still pass it on.
    Bundled,
    Visible,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Further {
    /// Each has a client manager that reaches other processes.
    Shared,
    Local,
}

/// What the operator has requested, and what the node has from earlier processes.
#[derive(Clone, Debug, Default)]
pub(super) struct Command {
    /// The flag or setting that needs a worker, or "a cluster".
    pub(super) needs_worker: Option<&'static str>,
    pub(super) is_in_cluster: bool,
    /// `--port`
    pub(super) port: Option<u16>,
    /// The ports that the node holds for the application.
    pub(super) held: Vec<u16>,
}

impl Command {
    /// The port of `--port`, if only a worker may serve there.
    pub(super) fn port_for_worker(&self) -> Option<u16> {
        self.needs_worker.and(self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// The node listens in its place.
    Worker,
    /// The node listens in its place, and forwards its pages until the application attaches Socket.IO.
    AwaitSocketIo,
    /// It listens by itself, and is not the application's main server.
    Aside,
    /// It listens by itself, and the supervisor sends it a request that shows whether it serves Socket.IO.
    Test,
    /// The application serves as it would without Starling, for this reason.
    Stock(String),
    /// The application must not serve, for this reason.
    Refuse(String),
}

/// Whether a server is the application's main one, to which clients connect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It has the application's port.
    Main,
    /// No port is named.
    Unknown,
    Other,
}

pub(super) fn place(server: &Server, command: &Command) -> Placement {
    let role = role(server, command);
    // Be strict if a readiness probe could reach this server, or if `--port` states that it is the application.
    let is_strict = command.is_in_cluster || server.has(command.port_for_worker());
    let stock = || as_stock(server.obstacle.as_deref().unwrap_or(NO_SOCKET_IO), command);
    match (server.socket_io, server.hooks) {
        (SocketIo::Visible, _) if server.obstacle.is_some() => stock(),
        (SocketIo::Visible, _) => match (server.further, command.needs_worker) {
            (None, _) | (Some(Further::Shared), Some(_)) => Placement::Worker,
            (Some(_), _) => as_stock(SEVERAL, command),
        },
        _ if server.is_beside_worker => Placement::Aside,
        (SocketIo::Bundled, _) if is_strict => stock(),
        (SocketIo::Bundled, _) => Placement::Aside,
        (SocketIo::Hidden, Hooks::Installed) if is_strict && is_evidently_main(server, role) => stock(),
        (_, Hooks::Installed) if may_wait(server, command, role) => Placement::AwaitSocketIo,
        // The node must give up the port, or the server could not listen.
        (_, Hooks::Installed) if server.has_one_of(&command.held) => stock(),
        _ if role == Role::Other || command.needs_worker.is_none() => Placement::Aside,
        (SocketIo::Hidden, Hooks::Installed) => test_if(server.ports.iter().any(|port| *port != 0)),
        (SocketIo::Absent, Hooks::Installed) => Placement::Aside,
        _ if !is_strict => Placement::Aside,
        // A port of a library that is not known may be a debugger's.
        (SocketIo::Hidden, Hooks::Unsupported) => test_if(role == Role::Main || server.library.is_some()),
        (SocketIo::Absent, Hooks::Unsupported) => test_if(role == Role::Main && server.library.is_some()),
        (_, Hooks::Lost) => stock(),
        (_, Hooks::Missing) if role == Role::Main => stock(),
        (_, Hooks::Unloadable) if role == Role::Main && server.is_alone => stock(),
        (_, Hooks::Missing | Hooks::Unloadable) => Placement::Test,
        (_, Hooks::Unknown) => test_if(role == Role::Main || server.is_alone),
    }
}

/// The placement of the application's Socket.IO server, if that cannot be a worker for this reason.
pub(super) fn as_stock(reason: &str, command: &Command) -> Placement {
    let placement = if command.needs_worker.is_some() { Placement::Refuse } else { Placement::Stock };
    placement(reason.to_owned())
}

fn role(server: &Server, command: &Command) -> Role {
    let named = command.port.or(server.port_variable);
    if server.has(named) || server.has_one_of(&command.held) {
        return Role::Main;
    }
    if named.is_some() { Role::Other } else { Role::Unknown }
}

fn is_evidently_main(server: &Server, role: Role) -> bool {
    let is_whole_command = role == Role::Unknown && server.is_alone && server.is_of(&APPLICATION_SERVERS);
    !server.is_in_thread && (role == Role::Main || is_whole_command)
}

/// Whether the node may take the port of a server that has no Socket.IO yet. A wrong guess costs little, because the
/// server gets its port back when another one becomes the worker.
fn may_wait(server: &Server, command: &Command, role: Role) -> bool {
    let is_likely_main = match role {
        _ if !command.held.is_empty() => server.has_one_of(&command.held),
        Role::Main => true,
        Role::Unknown => server.is_of(&APPLICATION_SERVERS) || server.is_of(&[WERKZEUG]),
        Role::Other => false,
    };
    let has_no_rival = server.is_alone || server.has(command.port);
    let has_fixed_ports = !server.ports.is_empty() && !server.ports.contains(&0);
    let is_able = server.can_wait && !server.is_in_thread && has_fixed_ports;
    let is_chosen = server.follows_sibling || (has_no_rival && server.socket_io == SocketIo::Absent);
    command.needs_worker.is_some() && is_able && is_likely_main && is_chosen
}

fn test_if(condition: bool) -> Placement {
    if condition { Placement::Test } else { Placement::Aside }
}

impl Server {
    fn has(&self, port: Option<u16>) -> bool {
        self.has_one_of(port.as_slice())
    }

    fn has_one_of(&self, ports: &[u16]) -> bool {
        self.ports.iter().any(|port| ports.contains(port))
    }

    fn is_of(&self, libraries: &[&str]) -> bool {
        self.library.as_deref().is_some_and(|name| libraries.contains(&name))
    }
}

#[cfg(test)]
mod tests;
