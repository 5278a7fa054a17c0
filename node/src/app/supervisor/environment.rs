//! Builds the application's command: its directory and its variables.
//!
//! Invariant: the directory and the Node.js package are looked up at each start, so that a reload finds a new release.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ffi::{OsStr, OsString},
    io::{self, IsTerminal},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use anyhow::{Context as _, anyhow};
use parking_lot::Mutex;
use tokio::process::Command;

use super::{directory, facts, own_processes, preload};
use crate::{
    config::{AdapterMode, CheckRun, Launch, NodeConfig, Role, SECRET_VARIABLES, read_api_key},
    net::reserved_port::ReservedPort,
    state::reloads::{Folders, Update},
};

/// pm2's number for a process. An application uses it to run a job only once.
const INSTANCE: &str = "NODE_APP_INSTANCE";
/// These connect the application to its service manager, so an update does not change them.
const MANAGER_VARIABLES: [&str; 4] = [INSTANCE, "NODE_CHANNEL_FD", "NODE_CHANNEL_SERIALIZATION_MODE", "NOTIFY_SOCKET"];
/// The worker packages refuse to run without this setting, which a supervisor older than 0.7.0 lacks.
const SETTINGS: &str = "placement";

/// What a deploy can change.
#[derive(Clone)]
pub(super) struct Source {
    folders: Folders,
    variables: BTreeMap<OsString, OsString>,
}

/// What is the same for all processes.
pub(super) struct Environment {
    launch: Launch,
    /// The directory of the first release.
    first: PathBuf,
    source: Mutex<Source>,
    omits_preload: AtomicBool,
    /// The name of the Unix socket through which a process can pass its listening socket to the node.
    transfer: Option<String>,
}

impl Environment {
    pub(super) fn new(launch: Launch, transfer: Option<String>) -> io::Result<Environment> {
        let first = env::current_dir()?;
        let aliases = directory::aliases(&first);
        let followed = directory::choose(&first, env::var_os("PWD").map(PathBuf::from), &aliases);
        let folders = Folders { followed, running: first.clone(), aliases };
        let is_ignored = |name: &OsStr| launch.check.is_some() && name.to_str().is_some_and(CheckRun::ignores_variable);
        let variables = env::vars_os().filter(|(name, _)| !is_ignored(name)).collect();
        let source = Mutex::new(Source { folders, variables });
        Ok(Environment { launch, first, source, omits_preload: AtomicBool::default(), transfer })
    }

    pub(super) fn processes(&self) -> u16 {
        self.launch.processes
    }

    pub(super) fn check_run(&self) -> Option<&CheckRun> {
        self.launch.check.as_ref()
    }

    pub(super) fn folders(&self) -> Folders {
        self.source.lock().folders.clone()
    }

    /// Begins a deploy. Returns the previous state.
    pub(super) fn update(&self, Update { directory, variables }: Update) -> Source {
        let mut source = self.source.lock();
        let before = source.clone();
        if let Some(variables) = variables {
            source.variables.retain(|name, _| is_of_manager(name));
            source.variables.extend(variables.into_iter().filter(|(name, _)| !is_of_manager(name)));
        }
        let followed = directory.unwrap_or_else(|| before.folders.followed.clone());
        source.folders.running = followed.canonicalize().unwrap_or_else(|_| followed.clone());
        source.folders.followed = followed;
        before
    }

    pub(super) fn restore(&self, before: Source) {
        *self.source.lock() = before;
    }

    /// The names of the variables that an update would remove.
    pub(super) fn removed_by(&self, update: &Update) -> Vec<String> {
        let Some(new) = &update.variables else { return Vec::new() };
        let is_removed = |name: &&OsString| !is_of_manager(name) && !new.iter().any(|(kept, _)| kept == *name);
        self.source.lock().variables.keys().filter(is_removed).map(|name| name.to_string_lossy().into_owned()).collect()
    }

    /// The value of a variable in the environment that the operator has provided for the application.
    pub(super) fn variable(&self, name: &str) -> Option<OsString> {
        self.source.lock().variables.get(OsStr::new(name)).cloned()
    }

    /// The value of the operator's variable `PORT`.
    pub(super) fn port(&self) -> Option<u16> {
        self.variable("PORT")?.to_str()?.parse().ok()
    }

    /// Makes all later processes start without Starling's Node.js preload script. Returns false if that was already
    /// set.
    pub(super) fn omit_preload(&self) -> bool {
        !self.omits_preload.swap(true, Relaxed)
    }

    pub(super) fn omits_preload(&self) -> bool {
        self.omits_preload.load(Relaxed)
    }

    pub(super) fn command_line(&self) -> Vec<String> {
        let words = std::iter::once(&self.launch.program).chain(&self.launch.arguments);
        words.map(|word| word.to_string_lossy().into_owned()).collect()
    }

    pub(super) fn program(&self) -> &Path {
        Path::new(&self.launch.program)
    }

    /// Builds the command for one application process, and reserves its private HTTP port if it needs one. `runner` is
    /// the process's index, and `control` is the value of `STARLING_RUN`.
    pub(super) fn command(
        &self,
        config: &NodeConfig,
        control: &str,
        runner: u16,
    ) -> anyhow::Result<(Command, Option<ReservedPort>)> {
        let (launch, admin) = (&self.launch, admin_address(config));
        let mut command = Command::new(&launch.program);
        let Source { folders: Folders { followed, .. }, mut variables } = self.source.lock().clone();
        let given: Vec<OsString> = variables.keys().cloned().collect();
        if config.secret().is_some() {
            variables.retain(|name, _| SECRET_VARIABLES.iter().all(|secret| name != secret));
        }
        let variable = |name: &str| variables.get(OsStr::new(name)).cloned();
        let directory = followed.canonicalize().with_context(|| format!("cannot enter {}", followed.display()))?;
        command.args(&launch.arguments).current_dir(&directory).env_clear().envs(&variables).env("PWD", &followed);
        command.envs(variable("PATH").and_then(|path| Some(("PATH", self.follow_path(&path, &directory)?))));
        let inherited = variable(INSTANCE).unwrap_or_else(|| "0".into());
        // node-config also allows a name there.
        if let Ok(number) = inherited.to_string_lossy().parse::<u16>()
            && launch.processes > 1
        {
            command.env(INSTANCE, (u32::from(number) * u32::from(launch.processes) + u32::from(runner)).to_string());
        }
        let options = [("STARLING_RECOVER", launch.recover), ("STARLING_RESUME", launch.resume)];
        command.env("STARLING_RUN", control).envs(options.iter().filter(|(_, is_on)| *is_on).map(|it| (it.0, "1")));
        for (name, value) in [("URL", format!("http://{admin}")), ("KEY", worker_key(config)?)] {
            command.env(format!("STARLING_{name}"), &value);
            // Under `starling check`, repeat the value in a variable that overrides all other settings. Otherwise a
            // script, an environment file or an emitter's options could connect the application to a real cluster.
            command.envs(launch.check.as_ref().map(|_| (format!("STARLING_RUN_CHECK_{name}"), value)));
        }
        command.env("STARLING_RUN_PROCESSES", launch.processes.to_string());
        command.envs(self.transfer.iter().map(|name| ("STARLING_RUN_TRANSFER", name)));
        add_settings(&mut command, config, launch);
        let port = config.workers.serve_http.then(ReservedPort::reserve).transpose().context("no port is free")?;
        if let Some(port) = &port {
            add_ports(&mut command, config, port.address());
        }
        // The output is a pipe, which would otherwise be buffered and lose its colours.
        let has_colour = launch.check.is_none() && io::stdout().is_terminal() && variable("NO_COLOR").is_none();
        let wanted = [("PYTHONUNBUFFERED", true), ("FORCE_COLOR", has_colour)];
        command.envs(wanted.iter().filter(|(name, is_on)| *is_on && variable(name).is_none()).map(|it| (it.0, "1")));
        if !self.omits_preload() {
            preload::add(&mut command, &directory, variable("NODE_OPTIONS"));
        }
        preload::add_python(&mut command, variable("PYTHONPATH"));
        add_names(&mut command, &given);
        Ok((command, port))
    }

    /// `npx` and a virtual environment put a folder of the first release into `PATH`.
    fn follow_path(&self, path: &OsStr, directory: &Path) -> Option<OsString> {
        let follow = |entry: PathBuf| {
            let moved = entry.strip_prefix(&self.first).ok().map(|rest| directory.join(rest));
            moved.filter(|moved| moved.is_dir()).unwrap_or(entry)
        };
        env::join_paths(env::split_paths(path).map(follow)).ok()
    }
}

/// Sets the environment variables that describe the supervisor's capabilities and requirements to the worker package.
fn add_settings(command: &mut Command, config: &NodeConfig, launch: &Launch) {
    let need = if facts::feature_that_needs_a_worker(config).is_some() { ",needs_worker" } else { "" };
    let limit = if own_processes::is_undecided(config) { ",one_process" } else { "" };
    command.env("STARLING_RUN_SETTINGS", format!("{SETTINGS}{need}{limit}"));
    command.env("STARLING_RUN_LOCAL_SERVERS", launch.local_servers.join(","));
    command.env("STARLING_RUN_ADAPTER", launch.adapter.map_or("auto", AdapterMode::as_str));
}

/// Sets `STARLING_RUN_VARIABLES` to the names of the `STARLING_` variables in `command` and `given`. The process can
/// then tell which other such variables came from an environment file or a script.
fn add_names(command: &mut Command, given: &[OsString]) {
    let names = command.as_std().get_envs().map(|(name, _)| name).chain(given.iter().map(OsString::as_os_str));
    let is_listed = |name: &&str| name.to_ascii_uppercase().starts_with("STARLING_");
    let names: BTreeSet<&str> = names.filter_map(OsStr::to_str).filter(is_listed).collect();
    let list = names.into_iter().collect::<Vec<_>>().join(",");
    command.env("STARLING_RUN_VARIABLES", list);
}

/// Sets the environment variables with the private `address` to which the node forwards HTTP requests, and with the
/// node's client port if that is public.
fn add_ports(command: &mut Command, config: &NodeConfig, address: SocketAddr) {
    command.env("STARLING_HTTP_HOST", address.ip().to_string()).env("STARLING_HTTP_PORT", address.port().to_string());
    if config.has_public_client_port() {
        command.env("STARLING_RUN_NODE_PORT", config.server.listen.port().to_string());
    }
}

fn is_of_manager(name: &OsStr) -> bool {
    MANAGER_VARIABLES.iter().any(|known| name == *known)
}

/// The address at which a process on this machine reaches the admin port.
pub(super) fn admin_address(config: &NodeConfig) -> SocketAddr {
    let listener = config.server.admin_listen;
    if listener.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, listener.port()).into() } else { listener }
}

/// The key with which the application links; empty if the node needs none. It never gets a key with more rights.
fn worker_key(config: &NodeConfig) -> anyhow::Result<String> {
    if let Some([used, _]) = config.secret().map(|secret| secret.keys(Role::Worker)) {
        return Ok(used.text);
    }
    let rows = &config.admin.keys;
    // Other nodes know a configured key, but not a generated one.
    let row = rows.iter().find(|row| row.role == Role::Worker);
    if let (None, Some(key)) = (row, config.held_key(Role::Worker)) {
        return Ok(key.to_owned());
    }
    if rows.is_empty() && config.server.admin_listen.ip().is_loopback() {
        return Ok(String::new());
    }
    let row = row.context("the application needs a key: add one with the role \"worker\" to [[admin.keys]]")?;
    Ok(String::from_utf8(read_api_key(&row.key_file).map_err(|why| anyhow!(why))?)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, commands};

    /// The value that the environment variable `name` gets in an application that runs `processes` processes.
    fn variable(processes: u16, name: &str) -> String {
        let launch = Launch { program: "true".into(), processes, ..Launch::default() };
        let addresses = ["127.0.0.1:1", "127.0.0.1:2"];
        let config = commands::load_start(launch.clone(), addresses, &mut Sources::of_text(None), "").unwrap();
        let (command, _port) = Environment::new(launch, None).unwrap().command(&config, "1:token", 0).unwrap();
        let (_, value) = command.as_std().get_envs().find(|(found, _)| *found == name).unwrap();
        value.unwrap().to_str().unwrap().to_owned()
    }

    #[test]
    fn a_process_gets_the_settings_that_its_package_reads() {
        let settings = "placement";
        assert_eq!(variable(1, "STARLING_RUN_SETTINGS"), format!("{settings},one_process"));
        assert_eq!(variable(2, "STARLING_RUN_SETTINGS"), format!("{settings},needs_worker"));
    }
}
