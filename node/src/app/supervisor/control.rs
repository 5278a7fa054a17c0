//! The control connections of the workers in the application's processes: lines of text on a loopback port.
//! `control.md` specifies these connections, and the requests on the same port that the modules `claims` and `site`
//! handle.
//!
//! Invariants:
//! - A connection presents the token of one execution (a run of the application's command), and belongs to that
//!   execution. A connection without a valid token is closed.
//! - A worker keeps its connection open until its process ends.

use std::{
    collections::HashMap,
    io,
    net::Ipv4Addr,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    time::{sleep, timeout},
};

use super::{
    adapter,
    adoption::{ServerOptions, adopt},
    claims, env_files, facts,
    members::{Handlers, Kind, Members, Requests},
    objections, own_processes,
    ports::{self, Ports},
    site::{self, Action, Site},
    stock, storage,
};
use crate::{
    links::vetting::Vetting,
    logging::log_limit::warn_limited,
    net::dual_stack::Binding,
    runtime::clock,
    shard::context::Context,
    state::application::{lingering::Load, sharing::AdapterUse},
};

const LINE_BYTES_MAX: u64 = 256 * 1024;
const CONNECTIONS_MAX: usize = 4_096;
const FIRST_LINE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a process whose worker has failed waits for its siblings to fail too. They must all leave the node's port.
const SIBLINGS_TIMEOUT: Duration = Duration::from_secs(15);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const TOO_OLD: &str = "the application's package starling-worker is older than 0.8.0: upgrade it";

#[derive(Deserialize)]
struct Announcement {
    token: String,
    /// The id under which it links.
    worker: String,
    /// Its process, if that should get the stop signal before the rest of the group.
    pid: Option<u32>,
    /// Whether the application is a plain single server: it has no adapter, and uses neither Node.js `cluster`, the
    /// worker package's own API nor `resume`.
    #[serde(default)]
    plain: bool,
    /// Whether the worker supports the request `isolate`, which limits its broadcasts to its own clients. Every `plain`
    /// worker does.
    #[serde(default)]
    isolates: bool,
    /// Whether the worker supports the requests `keep` and `linger`, with which it keeps serving its clients after a
    /// reload or SIGTERM. Only a package older than 0.8.0 does not.
    #[serde(default)]
    lingers: bool,
    /// Whether the application has loaded a Socket.IO adapter's package, and so may still set that adapter.
    #[serde(default)]
    expects_adapter: bool,
    /// How many processes the application's server, such as Gunicorn, is configured to run; 0 if unknown.
    #[serde(default)]
    processes: u32,
    #[serde(default)]
    settings: ServerOptions,
    /// The name and the version of its Socket.IO library.
    #[serde(default)]
    server: String,
    adapter: Option<AdapterUse>,
}

/// The listener, and the executions by their tokens.
pub(super) struct Control {
    context: Arc<Context>,
    listener: TcpListener,
    executions: Mutex<HashMap<String, Weak<Members>>>,
    /// Where the application last had a `connection` listener: `/` for the main namespace, `*` if only in another
    /// namespace, or `None`.
    connection_listener: Mutex<Option<&'static str>>,
}

impl Control {
    pub(super) async fn bind(context: Arc<Context>) -> io::Result<Control> {
        Ok(Control {
            context,
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
            executions: Mutex::default(),
            connection_listener: Mutex::default(),
        })
    }

    /// Adds an execution, and returns its `PORT:TOKEN`.
    pub(super) fn register(&self) -> anyhow::Result<(String, Arc<Members>)> {
        let mut random = [0; 16];
        getrandom::fill(&mut random)?;
        let (token, members) = (format!("{:032x}", u128::from_le_bytes(random)), Arc::default());
        let mut executions = self.executions.lock();
        executions.retain(|_, members| members.strong_count() > 0);
        executions.insert(token.clone(), Arc::downgrade(&members));
        drop(executions);
        self.review_isolation();
        Ok((format!("{}:{token}", self.listener.local_addr()?.port()), members))
    }

    /// The environment variable that makes a new process hold back its clients until it has registered a `connection`
    /// listener, as the previous process had.
    pub(super) fn expected_listener(&self) -> Option<(&'static str, &'static str)> {
        self.connection_listener.lock().map(|it| ("STARLING_RUN_LISTENER", it))
    }

    fn note_listener(&self, namespace: Option<&'static str>) {
        *self.connection_listener.lock() = namespace;
    }

    /// Makes the node use the options and the certificate of the newest worker that takes clients.
    pub(super) fn restore_options(&self) {
        let running = self.running();
        let find = |id: &str| running.iter().find_map(|members| Some((members.all().remove(id)?, members.site())));
        let mut serving = self.context.workers.links().into_iter().rev().filter(|link| link.takes_new_clients());
        if let Some((member, site)) = serving.find_map(|link| find(&link.hello().id)) {
            ports::apply_certificate(&self.context, site, &site.bindings());
            adopt(&self.context, &member.options);
            member.adapter.iter().for_each(|adapter| _ = self.context.application.sharing().set_adapter(adapter));
        }
    }

    pub(super) fn ports(&self) -> Ports<'_> {
        Ports::new(&self.context, self.running().iter().flat_map(|members| members.site().bindings()).collect())
    }

    pub(super) fn review_isolation(&self) {
        Members::review_isolation(&self.running());
    }

    pub(super) fn running(&self) -> Vec<Arc<Members>> {
        self.executions.lock().values().filter_map(Weak::upgrade).collect()
    }

    pub(super) async fn serve(&self) -> ! {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream)),
                    Err(error) => {
                        warn_limited!(%error, "cannot accept a control connection of the application");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(result) = connections.next() => {
                    if let Err(reason) = result {
                        warn_limited!(reason, "refused a control connection");
                    }
                }
            }
        }
    }

    pub(super) fn execution(&self, token: &str) -> Result<Arc<Members>, &'static str> {
        let executions = self.executions.lock();
        executions.get(token).and_then(Weak::upgrade).ok_or("its token is unknown")
    }

    async fn serve_claims(
        &self,
        mut request: claims::Request,
        mut lines: Lines,
        mut writer: OwnedWriteHalf,
    ) -> Result<(), &'static str> {
        let members = self.execution(&request.token)?;
        let mut grant = None;
        loop {
            grant = members.claims().replace(&self.context, members.site(), grant, &request, !members.all().is_empty());
            let _ = writer.write_all(if grant.is_some() { b"granted\n" } else { b"taken\n" }).await;
            let Some(line) = lines.next().await else { return Ok(()) };
            request = serde_json::from_slice(&line).map_err(|_| "its claim is malformed")?;
        }
    }

    /// Performs a request about an execution's site. Returns the reply, or the reason for refusing the execution.
    async fn perform(&self, members: &Members, request: site::Request) -> Result<String, String> {
        let (node, site, site::Request { action, replace, failed, .. }) = (&self.context, members.site(), request);
        // The supervisor may have bound `PORT`, to keep a server without the worker package from listening there. Free
        // it now. After `Loaded`, `Place` or `Variables` it may be bound again: a migration script also sends those,
        // and the server that starts after the script may lack the package.
        members.reservation().release(!matches!(action, Action::Loaded(_) | Action::Place(_) | Action::Variables(_)));
        if let (Action::Stock(reason), true) = (&action, failed) {
            if timeout(SIBLINGS_TIMEOUT, members.until_all(|_| false)).await.is_err() {
                tracing::error!(reason, "a process cannot be a worker like the others, so it ends");
                return Ok("taken\n".to_owned());
            }
            site.note_failure();
        }
        match action {
            Action::Place(report) => return Ok(facts::reply(node, members.processes(), report).await),
            Action::Certificate(credentials) => match credentials.parse() {
                Ok(certificate) => {
                    site.set_certificate(Some(certificate));
                    ports::apply_certificate(node, site, &site.bindings());
                }
                Err(why) => return Ok(format!("failed 0 {why}\n")),
            },
            Action::Listen(addresses) => return self.listen(site, addresses, replace).await,
            Action::Holds(port) => return Ok(format!("{}\n", self.ports().describe(site, port).await)),
            Action::Release(port) => {
                site.remove_port(port);
                self.ports().release(port).await;
                return Ok(format!("{}\n", self.ports().describe(site, port).await));
            }
            // Another process of the command is the application.
            Action::Stock(_) if !members.all().is_empty() => {}
            Action::Stock(reason) => {
                let reason = site.failure().unwrap_or_else(|| reason.replace(char::is_control, " "));
                if node.reloads.report(None).is_some_and(|it| it.running)
                    && self.running().iter().any(|other| !other.all().is_empty())
                {
                    return Err(stock::refusal("`starling reload`", &reason));
                }
                stock::check(node, &reason)?;
                // The port closes first, or a probe that follows the log message would take the node for the application.
                site.clear_bindings();
                self.ports().close_unused().await;
                stock::accept(node, members, &reason)?;
            }
            Action::Loaded(pid) => site.note_loaded(pid),
            Action::Inspector(is_open) => site.set_inspector(is_open.then(|| node.application.open_inspector())),
            Action::Variables(names) => env_files::check_loaded(node, members, &names)?,
            Action::Objection(reason) => objections::raise(node, members, &reason)?,
            Action::FurtherServer(path) => site.note_further_server(&node.application, &path),
            Action::Admit(_) => own_processes::admit(node, members).await,
        }
        Ok("accepted\n".to_owned())
    }

    async fn listen(&self, site: &Site, addresses: Vec<site::Address>, replace: bool) -> Result<String, String> {
        let node = &self.context;
        // If the process has failed to start as a Starling worker, tell it to serve as a plain Socket.IO server. Skip
        // that if the node has a public client port, because the node then forwards requests to the process.
        if let Some(reason) = site.failure().filter(|_| !node.settings().config.has_public_client_port()) {
            return Ok(format!("failed stock {reason}\n"));
        }
        match site::certificate_of(&addresses) {
            Ok(certificate) => site.set_certificate(certificate),
            Err(why) => return Ok(format!("failed 0 {why}\n")),
        }
        let bindings: Vec<Binding> = addresses.into_iter().map(Binding::from).collect();
        bindings.iter().try_for_each(|binding| ports::check_admin_port(node, binding.address))?;
        let numbers = Vec::from_iter(bindings.iter().map(|binding| binding.address.port()));
        storage::check_ports(node, &numbers)?;
        if replace {
            site.clear_bindings();
        }
        if let Err(error) = self.ports().listen(site, &bindings).await {
            return Ok(format!("failed {} {error}\n", error.raw_os_error().unwrap_or_default()));
        }
        storage::record_ports(node, &numbers);
        if replace {
            self.ports().close_unused().await;
        }
        Ok("listening\n".to_owned())
    }

    /// Applies an announcement. Returns the reply, or the reason for refusing the execution.
    fn accept(&self, members: &Members, id: &str, announcement: Announcement) -> Result<String, String> {
        let Announcement {
            pid, plain, isolates, lingers, expects_adapter, processes, settings, server, adapter, ..
        } = announcement;
        let node = &self.context;
        let adapter = adapter.filter(|_| lingers).ok_or(TOO_OLD)?;
        adapter::check(&node.settings().config, &adapter)?;
        own_processes::check(node, members, adapter.name.is_some(), processes)?;
        // Ignore the options of a server that a reload has replaced: it may restart one of its children, which
        // announces the old options.
        if !members.is_replaced() {
            adopt(node, &settings);
            adapter::report(node, &server, &adapter);
        }
        members.site().set_stock(None);
        let kind = match (plain, isolates) {
            (true, _) => Kind::Plain,
            (false, true) => Kind::Isolable,
            (false, false) => Kind::Shared,
        };
        members.update(id, |it| {
            (it.pid, it.kind, it.expects_adapter) = (pid, kind, expects_adapter);
            it.options = settings;
            it.adapter = Some(adapter);
        });
        self.divide_if_undecided(members);
        node.application.add_worker(id);
        // A Python process can link before it knows that it is no job.
        if node.workers.links().iter().any(|link| link.is_foreign() && link.hello().id == id) {
            Vetting(node).review();
        }
        Ok("accepted\n".to_owned())
    }

    fn divide_if_undecided(&self, members: &Members) {
        if own_processes::is_undecided(&self.context.settings().config) {
            members.divide();
        }
    }

    fn report_rooms(&self, members: &Members, table: &str) {
        adapter::report_local_rooms(&self.context, table, members.all().len());
    }

    async fn serve_connection(&self, stream: TcpStream) -> Result<(), &'static str> {
        let (reader, mut writer) = stream.into_split();
        let mut lines = Lines { reader: BufReader::new(reader), line: Vec::new() };
        let first = timeout(FIRST_LINE_TIMEOUT, lines.next()).await.ok().flatten().ok_or("it sent nothing")?;
        if let Ok(request) = serde_json::from_slice(&first) {
            return self.serve_claims(request, lines, writer).await;
        }
        if let Ok(request) = serde_json::from_slice::<site::Request>(&first) {
            let members = self.execution(&request.token)?;
            let reply = self.perform(&members, request).await.unwrap_or_else(|reason| members.site().refuse(reason));
            // A write fails only if the process has ended.
            let _ = writer.write_all(reply.as_bytes()).await;
            return Ok(());
        }
        let first: Announcement = serde_json::from_slice(&first).map_err(|_| "its first line is malformed")?;
        let members = self.execution(&first.token)?;
        let id = first.worker.clone();
        let mut announced = Some(first);
        let (mut requests, mut sent) = (members.requests(), Requests::default());
        loop {
            let mut text = String::new();
            if let Some(announcement) = announced.take() {
                text = self.accept(&members, &id, announcement).unwrap_or_else(|reason| members.site().refuse(reason));
            }
            text += &sent.advance(*requests.borrow_and_update());
            // A write fails only if the process has ended, which the next read reports.
            let _ = writer.write_all(text.as_bytes()).await;
            tokio::select! {
                line = lines.next() => match line.as_deref().map(<[u8]>::trim_ascii) {
                    Some(b"drained") => members.update(&id, |member| member.drained = true),
                    Some(b"settled") => members.update(&id, |member| member.settled = Some(true)),
                    Some(b"declined") => members.update(&id, |member| member.settled = Some(false)),
                    Some(b"reads adapter.rooms") => self.report_rooms(&members, "adapter.rooms"),
                    Some(b"reads manager.rooms") => self.report_rooms(&members, "manager.rooms"),
                    Some(b"listener /") => self.note_listener(Some("/")),
                    Some(b"listener *") => self.note_listener(Some("*")),
                    Some(b"listener none") => self.note_listener(None),
                    Some(line) if let Some([messages]) = numbers_after("received", line) => {
                        self.context.application.sharing().note_received(messages, clock::now());
                    }
                    Some(line) if let Some(flags) = numbers_after("handles", line) => {
                        members.update(&id, |member| member.handlers = Handlers::from_flags(flags));
                    }
                    Some(line) if let Some([clients, keys]) = numbers_after("lingering", line) => {
                        members.update(&id, |member| member.load = Some(Load { clients, keys }));
                    }
                    Some(line) => announced = serde_json::from_slice(line).ok(),
                    None => break,
                },
                Ok(()) = requests.changed() => {}
            }
        }
        members.remove(&id);
        self.divide_if_undecided(&members);
        self.context.application.remove_worker(&id);
        Ok(())
    }
}

fn numbers_after<const N: usize>(verb: &str, line: &[u8]) -> Option<[u64; N]> {
    let words = str::from_utf8(line).ok()?.strip_prefix(verb)?.strip_prefix(' ')?.split(' ');
    words.map(|word| word.parse().ok()).collect::<Option<Vec<u64>>>()?.try_into().ok()
}

struct Lines {
    reader: BufReader<OwnedReadHalf>,
    line: Vec<u8>,
}

impl Lines {
    /// `None` at the end of the connection, and for a line that is too long. Cancel safe.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let room = LINE_BYTES_MAX.saturating_sub(self.line.len() as u64);
        (&mut self.reader).take(room).read_until(b'\n', &mut self.line).await.ok()?;
        self.line.ends_with(b"\n").then(|| std::mem::take(&mut self.line))
    }
}
