//! Decides for each HTTP server of the application whether the node listens on that server's address instead.
//! Starling's preload code in the application, and the module `unloaded`, only report facts.
//!
//! Invariants:
//! - [`place`] has no I/O, and `placement/table.txt` has its outcomes.
//! - A server might exist only for health checks or metrics. So it is refused only if there is evidence that it is the
//!   main application, or if a readiness probe would reach it.

use serde::Deserialize;

/// The Python HTTP servers that usually serve the main application. Werkzeug is not listed, because it also serves
/// auxiliary tools.
const APPLICATION_SERVERS: [&str; 2] = ["Uvicorn", "Gunicorn"];
const WERKZEUG: &str = "Werkzeug";
const NO_SOCKET_IO: &str = "its HTTP server leads to no Socket.IO server";
const SEVERAL: &str = "it has several Socket.IO servers: pass one to use_starling";

/// One of the application's HTTP servers, which listens or is about to.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Server {
    /// The server's TCP ports, where 0 stands for any port. Empty for a Unix socket or an inherited socket.
    pub(super) ports: Vec<u16>,
    /// The environment variable `PORT` of the server's process.
    pub(super) port_variable: Option<u16>,
    pub(super) library: Option<String>,
    pub(super) hooks: Hooks,
    pub(super) socket_io: SocketIo,
    /// Why the server cannot run as a Starling worker. The text completes "the application serves as a stock server,
    /// because".
    pub(super) obstacle: Option<String>,
    /// Present if this HTTP server routes requests to more than one Socket.IO server.
    pub(super) further: Option<Further>,
    /// Whether Starling's preload code can watch the running server, and make it a worker once Socket.IO is attached.
    pub(super) can_wait: bool,
    /// Whether the server runs on a thread other than the main thread.
    pub(super) is_in_thread: bool,
    /// Whether the node already listens in place of another HTTP server of the application.
    pub(super) is_beside_worker: bool,
    /// Whether another process that shares this server's listening socket is already waiting for Socket.IO to be
    /// attached.
    pub(super) follows_sibling: bool,
    /// Whether the application's command runs no program besides this server. The supervisor determines this itself.
    #[serde(skip)]
    pub(super) is_alone: bool,
}

/// Whether Starling's preload code, which is injected into the application's processes, can intercept a server's calls,
/// or why not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Hooks {
    #[default]
    Installed,
    /// The process has loaded Starling's preload code, which cannot intercept this kind of server.
    Unsupported,
    /// The process should have loaded Starling's preload code, but the variable that loads it was overwritten.
    Lost,
    /// The process runs Node.js or Python without Starling's preload code. It may be an auxiliary tool.
    Missing,
    /// The process's runtime (Bun) can run Socket.IO, but not Starling's preload code.
    Unloadable,
    /// The process is any other program, such as a proxy or a database.
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SocketIo {
    #[default]
    Absent,
    /// The process has mounted a Socket.IO server, but it is unknown whether this HTTP server routes requests to it.
    Hidden,
    /// The server uses a bundled copy of socket.io that Starling's preload code cannot intercept. The application may
    /// still pass its Socket.IO server to Starling explicitly.
    Bundled,
    Visible,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Further {
    /// Each of the additional Socket.IO servers has a message queue to other processes, or is declared with
    /// `--local-server`.
    Shared,
    Local,
}

/// The inputs from the node for deciding whether it listens in a server's place: the operator's options, and the ports
/// that it holds.
#[derive(Clone, Debug, Default)]
pub(super) struct Command {
    /// What requires the application to run as a Starling worker, if anything: a flag, a setting, or "a cluster".
    pub(super) needs_worker: Option<&'static str>,
    pub(super) is_in_cluster: bool,
    /// The application's port, if the operator has given it with `--port`.
    pub(super) port: Option<u16>,
    /// The ports that the node holds for the application.
    pub(super) held: Vec<u16>,
}

impl Command {
    /// The port given with `--port`, if the application must run as a worker. No other server may then listen there.
    pub(super) fn port_for_worker(&self) -> Option<u16> {
        self.needs_worker.and(self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// The node listens on the server's address, and the application runs as a worker.
    Worker,
    /// The node listens on the server's address, and forwards HTTP requests to it until the application attaches
    /// Socket.IO.
    AwaitSocketIo,
    /// The server keeps its own listening socket, because it does not seem to be the application's main server.
    Aside,
    /// The server listens by itself, and gets a test request that shows whether it serves Socket.IO.
    Test,
    /// The application serves as it would without Starling, for this reason.
    Stock(String),
    /// The application must not serve, for this reason.
    Refuse(String),
}

/// Whether a server is the application's main one, to which clients connect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The server listens on the application's port.
    Main,
    /// Nothing specifies the application's port, so any server may be the main one.
    Unknown,
    Other,
}

pub(super) fn place(server: &Server, command: &Command) -> Placement {
    let role = role(server, command);
    // In strict mode, a server that cannot become a worker may be tested or refused instead of being left alone. That
    // applies if a cluster's readiness probe could reach it, or if `--port` identifies it as the application.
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
        // The server wants a port that the node holds. Run it as a plain Socket.IO server, which makes the node release
        // that port.
        (_, Hooks::Installed) if server.has_one_of(&command.held) => stock(),
        _ if role == Role::Other || command.needs_worker.is_none() => Placement::Aside,
        (SocketIo::Hidden, Hooks::Installed) => test_if(server.ports.iter().any(|port| *port != 0)),
        (SocketIo::Absent, Hooks::Installed) => Placement::Aside,
        _ if !is_strict => Placement::Aside,
        // Send the Engine.IO test request only to the application's port or to a known HTTP library. Any other port may
        // belong to a debugger.
        (SocketIo::Hidden, Hooks::Unsupported) => test_if(role == Role::Main || server.library.is_some()),
        (SocketIo::Absent, Hooks::Unsupported) => test_if(role == Role::Main && server.library.is_some()),
        (_, Hooks::Lost) => stock(),
        (_, Hooks::Missing) if role == Role::Main => stock(),
        (_, Hooks::Unloadable) if role == Role::Main && server.is_alone => stock(),
        (_, Hooks::Missing | Hooks::Unloadable) => Placement::Test,
        (_, Hooks::Unknown) => test_if(role == Role::Main || server.is_alone),
    }
}

/// The outcome for a Socket.IO server that cannot run as a worker because of `reason`: it serves as a stock server, or
/// is refused if a worker is required.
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
/// server gets its port back when another server becomes the worker.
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
