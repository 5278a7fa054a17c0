//! The control connections of the workers in the application's processes: lines of text on a loopback port.
//!
//! | Line | Sender | Meaning |
//! |---|---|---|
//! | An [`Announcement`] as JSON | worker | First, and again when its options change |
//! | `accepted` | supervisor | The node has adopted those options |
//! | `drain MILLISECONDS` | supervisor | Close within this window |
//! | `drained` | worker | It has closed |
//!
//! Invariants:
//! - A connection belongs to the instance whose token it presents. Any other is closed.
//! - A worker keeps its connection open until its process ends.

use std::{
    collections::{BTreeMap, HashMap},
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
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    adoption::{ServerOptions, adopt},
    claims::{self, Claims},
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
    settings: ServerOptions,
}

/// A worker with an open control connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) pid: Option<u32>,
    pub(super) options: ServerOptions,
    pub(super) drained: bool,
}

/// The workers of one instance. A server such as Gunicorn has several.
#[derive(Default)]
pub(super) struct Members {
    claims: Claims,
    by_id: watch::Sender<BTreeMap<String, Member>>,
    drain: watch::Sender<Option<Duration>>,
}

impl Members {
    pub(super) fn claims(&self) -> &Claims {
        &self.claims
    }

    pub(super) fn all(&self) -> BTreeMap<String, Member> {
        self.by_id.borrow().clone()
    }

    /// Requests that every worker closes, also one that connects later.
    pub(super) fn drain(&self, window: Duration) {
        self.drain.send_replace(Some(window));
    }

    /// Completes when `condition` holds for every worker that is left.
    pub(super) async fn until_all(&self, condition: impl Fn(&Member) -> bool) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.by_id.subscribe().wait_for(|members| members.values().all(&condition)).await;
    }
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
            grant = members.claims.replace(&self.context, grant, request, !members.all().is_empty());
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
        let (id, mut drain, mut announced) = (first.worker.clone(), members.drain.subscribe(), Some(first));
        drain.mark_changed();
        loop {
            // A write fails only if the process has ended, which the next read reports.
            if let Some(Announcement { pid, settings: options, .. }) = announced.take() {
                adopt(&self.context, &options);
                members.by_id.send_modify(|all| _ = all.insert(id.clone(), Member { pid, options, drained: false }));
                let _ = writer.write_all(b"accepted\n").await;
            }
            tokio::select! {
                line = lines.next() => match line {
                    Some(line) if line.trim_ascii() == b"drained" => {
                        members.by_id.send_modify(|all| _ = all.entry(id.clone()).and_modify(|it| it.drained = true));
                    }
                    Some(line) => announced = serde_json::from_slice(&line).ok(),
                    None => break,
                },
                Ok(()) = drain.changed() => {
                    let window = *drain.borrow_and_update();
                    if let Some(window) = window {
                        let _ = writer.write_all(format!("drain {}\n", window.as_millis()).as_bytes()).await;
                    }
                }
            }
        }
        members.by_id.send_modify(|all| _ = all.remove(&id));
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
