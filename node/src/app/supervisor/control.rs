//! The control connections of the workers in the application's processes: lines of text on a loopback port.
//!
//! | Line | Sender | Meaning |
//! |---|---|---|
//! | An [`Announcement`] as JSON | worker | First, and again when its options change |
//! | `accepted` | supervisor | The node has adopted those options |
//! | `drain WINDOW RESPONSES` | supervisor | Close within the window, and wait so long for HTTP responses |
//! | `drained` | worker | It has closed |
//! | `settle RESPONSES NEEDS_HANDLER` | supervisor | Finish the work in progress, and keep the clients |
//! | `settled`, `declined` | worker | It is ready for its signal, or must be drained first |
//! | `isolate FLAG` | supervisor | Whether another generation runs, whose clients a plain process must not reach |
//! | `leaving FLAG` | supervisor | Whether the node may be closing the worker's connections |
//!
//! Times are in milliseconds, and flags are 0 or 1. A worker before revision 2 gets only `accepted` and `drain WINDOW`.
//!
//! Invariants:
//! - A connection belongs to the instance whose token it presents. Any other is closed.
//! - A worker keeps its connection open until its process ends.

use std::{
    collections::HashMap,
    convert::Infallible,
    io,
    net::Ipv4Addr,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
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
    adoption::{ServerOptions, adopt},
    claims,
    members::{Members, Requests},
};
use crate::{logging::log_limit::warn_limited, shard::context::Context};

const LINE_BYTES_MAX: u64 = 256 * 1024;
const CONNECTIONS_MAX: usize = 4_096;
const FIRST_LINE_TIMEOUT: Duration = Duration::from_secs(60);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
struct Announcement {
    token: String,
    /// The id under which it links.
    worker: String,
    /// Its process, if that should get the stop signal before the rest of the group.
    pid: Option<u32>,
    #[serde(default)]
    revision: u8,
    /// Whether the application has no adapter, is no `cluster`, and uses neither the package nor its options.
    #[serde(default)]
    plain: bool,
    #[serde(default)]
    settings: ServerOptions,
}

/// The listener, and the instances by their tokens.
pub(super) struct Control {
    context: Arc<Context>,
    listener: TcpListener,
    instances: Mutex<HashMap<String, Weak<Members>>>,
}

impl Control {
    pub(super) async fn bind(context: Arc<Context>) -> io::Result<Control> {
        Ok(Control {
            context,
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
            instances: Mutex::default(),
        })
    }

    /// Adds an instance, and returns its `PORT:TOKEN`.
    pub(super) fn register(&self) -> anyhow::Result<(String, Arc<Members>)> {
        let mut random = [0; 16];
        getrandom::fill(&mut random)?;
        let (token, members) = (format!("{:032x}", u128::from_le_bytes(random)), Arc::default());
        let mut instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.retain(|_, members| members.strong_count() > 0);
        instances.insert(token.clone(), Arc::downgrade(&members));
        Ok((format!("{}:{token}", self.listener.local_addr()?.port()), members))
    }

    pub(super) fn has_plain_instance(&self) -> bool {
        self.running().iter().any(|members| members.is_plain())
    }

    /// Makes the node use the options of the newest worker that takes clients.
    pub(super) fn restore_options(&self) {
        let members: HashMap<_, _> = self.running().iter().flat_map(|members| members.all()).collect();
        let mut serving = self.context.workers.links().into_iter().rev().filter(|link| link.takes_clients());
        if let Some(member) = serving.find_map(|link| members.get(&link.hello().id)) {
            adopt(&self.context, &member.options);
        }
    }

    fn running(&self) -> Vec<Arc<Members>> {
        self.instances.lock().unwrap_or_else(PoisonError::into_inner).values().filter_map(Weak::upgrade).collect()
    }

    pub(super) async fn serve(&self) -> Infallible {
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

    fn instance(&self, token: &str) -> Result<Arc<Members>, &'static str> {
        let instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.get(token).and_then(Weak::upgrade).ok_or("its token is unknown")
    }

    async fn serve_claims(
        &self,
        mut request: claims::Request,
        mut lines: Lines,
        mut writer: OwnedWriteHalf,
    ) -> Result<(), &'static str> {
        let members = self.instance(&request.token)?;
        let mut grant = None;
        loop {
            grant = members.claims().replace(&self.context, grant, request, !members.all().is_empty());
            let _ = writer.write_all(if grant.is_some() { b"granted\n" } else { b"taken\n" }).await;
            let Some(line) = lines.next().await else { return Ok(()) };
            request = serde_json::from_slice(&line).map_err(|_| "its claim is malformed")?;
        }
    }

    async fn serve_connection(&self, stream: TcpStream) -> Result<(), &'static str> {
        let (reader, mut writer) = stream.into_split();
        let mut lines = Lines { reader: BufReader::new(reader), line: Vec::new() };
        let first = timeout(FIRST_LINE_TIMEOUT, lines.next()).await.ok().flatten().ok_or("it sent nothing")?;
        if let Ok(request) = serde_json::from_slice(&first) {
            return self.serve_claims(request, lines, writer).await;
        }
        let first: Announcement = serde_json::from_slice(&first).map_err(|_| "its first line is malformed")?;
        let members = self.instance(&first.token)?;
        let (id, is_revised, mut announced) = (first.worker.clone(), first.revision >= 2, Some(first));
        let (mut requests, mut sent) = (members.requests(), Requests::default());
        loop {
            let mut text = String::new();
            if let Some(Announcement { pid, plain, settings, .. }) = announced.take() {
                adopt(&self.context, &settings);
                members.update(&id, |member| (member.pid, member.is_plain, member.options) = (pid, plain, settings));
                text += "accepted\n";
            }
            text += &sent.advance(*requests.borrow_and_update(), is_revised);
            // A write fails only if the process has ended, which the next read reports.
            let _ = writer.write_all(text.as_bytes()).await;
            tokio::select! {
                line = lines.next() => match line.as_deref().map(<[u8]>::trim_ascii) {
                    Some(b"drained") => members.update(&id, |member| member.drained = true),
                    Some(b"settled") => members.update(&id, |member| member.settled = Some(true)),
                    Some(b"declined") => members.update(&id, |member| member.settled = Some(false)),
                    Some(line) => announced = serde_json::from_slice(line).ok(),
                    None => break,
                },
                Ok(()) = requests.changed() => {}
            }
        }
        members.remove(&id);
        Ok(())
    }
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
