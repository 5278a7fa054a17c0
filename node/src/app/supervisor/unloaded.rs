//! Finds the application's servers that listen without Starling's preload code, and stops the application if
//! `placement` refuses such a server.
//!
//! In a cluster, such a server would reply to the readiness probe itself, and then serve rooms of its own.
//!
//! Invariants:
//! - A process that does not listen, such as a migration, is left alone.
//! - The supervisor binds `PORT`, to keep such a server off it, only after it has found that the command's first
//!   process lacks the preload code. It does not bind it in advance, because a start script may run a proxy there.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use socket2::Type;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{
    environment::Environment,
    exclusive::INSPECTOR_PORT,
    facts,
    group::Processes,
    members::Members,
    placement::{Command, Hooks, Placement, Server, SocketIo, place},
    preload::{self, Absence},
    stock,
    workers::Workers,
};
use crate::{
    platform::{self, OpenFile},
    state::NodeState,
};

/// The pause between two checks is this share of the execution's age, because some applications never get a worker.
const AGE_PER_PAUSE: u32 = 200;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often in one pause the supervisor reads which program the command's own process runs.
const STEPS_PER_PAUSE: u32 = 10;
const SHELLS: [&str; 4] = ["sh", "dash", "bash", "busybox"];

/// A request that every Engine.IO server refuses without opening a session, and the texts of those refusals.
const TEST_REQUEST: &[u8] = b"GET /socket.io/?EIO=4&transport=starling HTTP/1.0\r\nHost: localhost\r\n\r\n";
const TEST_REFUSALS: [&str; 2] = ["\"Transport unknown\"", "\"Invalid transport\""];
const TEST_REPLY_BYTES: u64 = 16 << 10;
const TEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Completes when the execution has a worker, or has been refused. `command` is the id of its first process.
pub(super) async fn watch(
    node: &NodeState,
    environment: &Environment,
    (command, processes): (u32, Processes),
    workers: Workers<'_>,
) {
    let (members, start, port) = (workers.members(), Instant::now(), environment.port());
    let (site, mut program, mut tests) = (members.site(), None, Tests::default());
    let is_undecided = || members.all().is_empty() && site.bindings().is_empty();
    let requested = facts::command(node);
    let is_guarded = requested.is_in_cluster || requested.port_for_worker().is_some();
    while is_guarded && is_undecided() {
        pause((start.elapsed() / AGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX), command, &mut program).await;
        let loaded = site.loaded();
        let reports = loaded.len();
        let is_current = || site.loaded().len() == reports && is_undecided();
        let Survey { lacking, has_others, programs } = processes.inspect(move |pids| Survey::of(pids, &loaded)).await;
        match lacking.iter().find(|(pid, absence)| *pid == command && !absence.may_be_launcher) {
            // With several executions, one's reservation could keep another's worker from the port.
            Some((_, absence)) if !has_others && is_current() => {
                let is_free = environment.processes() == 1 && requested.port.is_none();
                members.reservation().hold(&absence.reason, port.filter(|_| is_free));
            }
            // The command has just ended, perhaps because of the reservation, whose reason the runner still needs.
            None if !has_others && platform::program_of(command).is_none() => {}
            Some(_) | None => members.reservation().release(false),
        }
        let is_alone = programs == 1 && lacking.iter().any(|(pid, _)| *pid == command);
        let common = Server { port_variable: port, is_alone, ..Server::default() };
        if !lacking.is_empty()
            && let listeners = processes.inspect(move |_| listeners(&lacking)).await
            && let Some(reason) = find_refusal(listeners, &common, &requested, &mut tests).await
            && is_current()
        {
            site.refuse(stock::refusal_at(node, &reason));
            return;
        }
    }
    members.reservation().release(true);
}

/// If the node has blocked the application's port because the worker package was not loaded, returns that reason. It
/// explains why the application has exited with "address in use".
pub(super) fn reason_for_taken_port(node: &NodeState, environment: &Environment, members: &Members) -> Option<String> {
    let is_silent = !members.reservation().has_ended() && members.site().loaded().is_empty();
    let of_named_port = node.application.ports().reserved_port().filter(|_| is_silent).map(|port| {
        format!(
            "Starling has not loaded in the process that `{}` has started for port {port}: run it on Node.js or Python, \
             and keep NODE_OPTIONS and PYTHONPATH",
            environment.program().display()
        )
    });
    members.reservation().reason().or(of_named_port)
}

/// Ends early when the process `pid` runs another `program`, as after the `exec` of an entry script.
async fn pause(time: Duration, pid: u32, program: &mut Option<PathBuf>) {
    for _ in 0..STEPS_PER_PAUSE {
        sleep(time / STEPS_PER_PAUSE).await;
        if std::mem::replace(program, platform::program_of(pid)) != *program {
            return;
        }
    }
}

/// The processes of an execution at one time.
#[derive(Default)]
struct Survey {
    /// The pid of each process that has not loaded the worker package, with the reason. Shells are left out.
    lacking: Vec<(u32, Absence)>,
    /// Whether any process has the worker package or is an unknown program, and so may need the application's port.
    has_others: bool,
    /// The number of processes that are not shells.
    programs: usize,
}

impl Survey {
    /// `loaded` are the processes that have the package whatever their variables are.
    fn of(pids: &[u32], loaded: &[u32]) -> Survey {
        // A forked child of Python has the package of its parent, and sends no report.
        let (may_be_forked, mut survey) = (pids.iter().any(|pid| loaded.contains(pid)), Survey::default());
        for &pid in pids.iter().filter(|pid| is_program(**pid)) {
            let absence = preload::absence_in(pid);
            let absence = absence.filter(|it| !(loaded.contains(&pid) || (it.is_python && may_be_forked)));
            survey.programs += 1;
            survey.has_others |= absence.as_ref().is_none_or(|it| it.hooks == Hooks::Unknown);
            survey.lacking.extend(absence.map(|absence| (pid, absence)));
        }
        survey
    }
}

/// Whether a process runs a program other than a shell. If its executable cannot be read, the process counts only if it
/// belongs to another user, because otherwise it has ended.
fn is_program(pid: u32) -> bool {
    platform::program_of(pid).map_or_else(
        || platform::user_of(pid).is_some_and(|user| user != rustix::process::geteuid().as_raw()),
        |program| !SHELLS.iter().any(|name| program.ends_with(name)),
    )
}

fn listeners(lacking: &[(u32, Absence)]) -> Vec<(SocketAddr, Absence)> {
    let address_of = |file| match file {
        OpenFile::Socket(address, kind) => (kind == Type::STREAM).then_some(address),
        OpenFile::SharedListener(address) => Some(address),
        OpenFile::Locked(_) => None,
    };
    let mut listeners = Vec::new();
    for (pid, absence) in lacking {
        let addresses = platform::open_files(&[*pid]).into_iter().filter_map(address_of);
        listeners.extend(addresses.map(|address| (address, absence.clone())));
    }
    listeners
}

/// Checks each server that listens without the worker package, and returns the reason why the first unacceptable one
/// must not serve. `common` has the facts that hold for all `listeners`.
async fn find_refusal(
    listeners: Vec<(SocketAddr, Absence)>,
    common: &Server,
    command: &Command,
    tests: &mut Tests,
) -> Option<String> {
    tests.0.retain(|tested, _| listeners.iter().any(|(address, _)| address == tested));
    for (address, Absence { reason, hooks, .. }) in listeners {
        if is_private(address) && common.port_variable != Some(address.port()) {
            continue;
        }
        let mut server = Server { ports: vec![address.port()], hooks, obstacle: Some(reason), ..common.clone() };
        if place(&server, command) == Placement::Test && tests.finds_engine_io(address).await {
            server.socket_io = SocketIo::Visible;
        }
        if let Placement::Refuse(reason) = place(&server, command) {
            return Some(reason);
        }
    }
    None
}

/// Whether this is an inspector, or may be the port that a bundled worker package has opened for the node.
fn is_private(address: SocketAddr) -> bool {
    let is_assigned = platform::ephemeral_ports().is_some_and(|ports| ports.contains(&address.port()));
    address.port() == INSPECTOR_PORT || (is_assigned && address.ip().to_canonical().is_loopback())
}

/// Distinguishes a Socket.IO server from a tool's server. Each address has the times of its first and its next test.
#[derive(Default)]
struct Tests(HashMap<SocketAddr, (Instant, Instant)>);

impl Tests {
    /// A server may attach Socket.IO later, so it gets the request again, at intervals that double.
    async fn finds_engine_io(&mut self, address: SocketAddr) -> bool {
        let now = Instant::now();
        let (first, next) = self.0.entry(address).or_insert((now, now));
        if now < *next {
            return false;
        }
        *next = now + TEST_TIMEOUT.max(now - *first);
        let mut reply = Vec::new();
        // A reply that breaks off, or whose connection stays open, still counts.
        let _ = timeout(TEST_TIMEOUT, send_test(address, &mut reply)).await;
        TEST_REFUSALS.iter().any(|text| String::from_utf8_lossy(&reply).contains(text))
    }
}

async fn send_test(address: SocketAddr, reply: &mut Vec<u8>) -> io::Result<usize> {
    let loopback: [SocketAddr; 2] =
        [(Ipv4Addr::LOCALHOST, address.port()).into(), (Ipv6Addr::LOCALHOST, address.port()).into()];
    let addresses = if address.ip().is_unspecified() { &loopback[..] } else { std::slice::from_ref(&address) };
    let mut stream = TcpStream::connect(addresses).await?;
    stream.write_all(TEST_REQUEST).await?;
    stream.take(TEST_REPLY_BYTES).read_to_end(reply).await
}
