//! Runs the `starling` binary on free loopback ports, with a temporary data directory.
//!
//! Standard error goes to a file, so that the process never blocks on a pipe and a failure can print it. The process is
//! killed on drop, however the test ends.

use std::{
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Child, Command, Stdio},
    sync::Mutex,
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{
    ports::free_port,
    row::{Outcome, unexpected},
    wire,
};

/// The node's timeout for joining a namespace, short enough for a test to wait for it.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(6);
const START_ATTEMPTS: u32 = 600;
const PAUSE: Duration = Duration::from_millis(50);

/// A running `starling` process.
pub(crate) struct Node {
    pub(crate) clients: SocketAddr,
    pub(crate) admin: SocketAddr,
    child: Mutex<Child>,
    dir: TempDir,
}

impl Node {
    /// Starts a node with these environment variables and waits until it is ready.
    pub(crate) fn start_with(settings: &[(&str, &str)]) -> Node {
        Node::start(program(), None, settings)
    }

    /// Like `start_with`, with a configuration file. Settings that the file omits have their strict production
    /// defaults.
    pub(crate) fn start_with_file(file: &str, settings: &[(&str, &str)]) -> Node {
        Node::start(program(), Some(file), settings)
    }

    /// Like `start_with`, for a program from `node/examples` that embeds a node.
    pub(crate) fn start_example(name: &str, settings: &[(&str, &str)]) -> Node {
        let starling = program();
        let path = Path::new(starling.get_program()).with_file_name("examples").join(name);
        assert!(path.is_file(), "{} is built by `cargo build -p node --examples`", path.display());
        Node::start(without_settings(path), None, settings)
    }

    /// Like `start_with`, with a limit on open file descriptors.
    pub(crate) fn start_short_of_descriptors(descriptors: u32, settings: &[(&str, &str)]) -> Node {
        let mut shell = without_settings("sh");
        shell.args(["-c", &format!("ulimit -n {descriptors}; exec \"$0\" \"$@\""), env!("CARGO_BIN_EXE_starling")]);
        Node::start(shell, None, settings)
    }

    fn start(mut command: Command, file: Option<&str>, settings: &[(&str, &str)]) -> Node {
        let dir = tempfile::tempdir().unwrap();
        if let Some(file) = file {
            fs::write(dir.path().join("starling.toml"), file).unwrap();
            command.args(["--config", "starling.toml"]);
        }
        let (clients, admin) = (free_address(), free_address());
        command
            .args(["--listen", &clients.to_string(), "--admin-listen", &admin.to_string(), "--data-dir"])
            .arg(dir.path().join("data"))
            .env("STARLING_SOCKETIO__CONNECT_TIMEOUT", format!("{}s", CONNECT_TIMEOUT.as_secs()))
            .envs(settings.iter().copied())
            .current_dir(dir.path())
            .stdout(Stdio::null())
            .stderr(fs::File::create(dir.path().join("stderr")).unwrap());
        let node = Node { clients, admin, child: Mutex::new(command.spawn().unwrap()), dir };
        for _ in 0..START_ATTEMPTS {
            node.check_process().expect("the node ended while it started");
            let ready = wire::fetch(admin, "/readyz");
            if ready.is_some_and(|response| response.status == 200) {
                return node;
            }
            thread::sleep(PAUSE);
        }
        panic!("the node did not become ready:\n{}", node.stderr());
    }

    /// Checks that the process is running and that `/livez` succeeds.
    pub(crate) fn check(&self) -> Outcome {
        self.check_process()?;
        match wire::fetch(self.admin, "/livez") {
            Some(response) if response.status == 200 => Ok(()),
            other => unexpected("/livez 200", other),
        }
    }

    /// Sends SIGTERM, and checks that the process exits cleanly without a panic.
    pub(crate) fn stop(&self) -> Outcome {
        let sent = kill_process(Pid::from_child(&self.child.lock().unwrap()), Signal::TERM);
        assert_eq!(sent, Ok(()), "SIGTERM could not be sent");
        for _ in 0..START_ATTEMPTS {
            let ended = self.child.lock().unwrap().try_wait().unwrap();
            if let Some(status) = ended {
                let stderr = self.stderr();
                return match (status.code(), stderr.contains("panicked")) {
                    (Some(0), false) => Ok(()),
                    seen => unexpected("a clean exit without a panic", (seen, stderr)),
                };
            }
            thread::sleep(PAUSE);
        }
        Err("the node did not stop within 30 s of SIGTERM".to_owned())
    }

    /// The targets of the process's file descriptors, one per line.
    pub(crate) fn open_files(&self) -> String {
        let of = format!("/proc/{}/fd", self.child.lock().unwrap().id());
        let names = fs::read_dir(of).unwrap().filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        names.map(|name| format!("{}\n", name.display())).collect()
    }

    fn check_process(&self) -> Outcome {
        let ended = self.child.lock().unwrap().try_wait().unwrap();
        match ended {
            None => Ok(()),
            Some(status) => Err(format!("the process ended with {status}:\n{}", self.stderr())),
        }
    }

    fn stderr(&self) -> String {
        let text = fs::read_to_string(self.dir.path().join("stderr")).unwrap_or_default();
        let tail = text.len().saturating_sub(4000);
        text.get(tail..).unwrap_or(&text).to_owned()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Ok(child) = self.child.get_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A command for the `starling` binary, without the `STARLING_` variables of the test environment.
pub(crate) fn program() -> Command {
    without_settings(env!("CARGO_BIN_EXE_starling"))
}

fn without_settings(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("STARLING_")) {
        command.env_remove(name);
    }
    command
}

fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port().unwrap()).into()
}
