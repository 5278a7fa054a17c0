//! `chaos clients`: the client load and the history checks, for a program that manages the cluster itself.
//!
//! The program writes one [`Request`] per line to standard input. Each request gets one line of JSON on standard
//! output; the other lines are the report for a person.
//!
//! Invariant: a request that fails ends the process, because the state of the clients is then unknown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytesize::ByteSize;
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::load::Load;
use crate::operations::StoredHistory;
use crate::pause::percentile;
use crate::reconnects::{disconnected_since, outages, peak_per_second, reconnect_times};
use crate::round::{Fault, Round, Rounds};
use crate::round_state::{Backoff, Endpoint};
use crate::tls::Trust;

/// The target number of subscribers per room.
const CLIENTS_PER_ROOM: usize = 15;
const ROOMS_MIN: usize = 10;
/// With more rooms, a room would get no message for seconds even without a fault.
const ROOMS_MAX: usize = 50;
/// The server name that a trusted certificate must have.
const SERVER_NAME: &str = "starling";

/// Options of `chaos clients`.
#[derive(Args)]
pub(crate) struct ClientsArgs {
    /// Number of subscribers.
    #[arg(long)]
    clients: usize,
    /// Messages a second, over all rooms.
    #[arg(long)]
    rate: u64,
    /// Maximum p99 delivery pause of a room, in milliseconds.
    #[arg(long)]
    pause_max: u64,
    /// The file for the clients' observations.
    #[arg(long, value_name = "FILE")]
    record: PathBuf,
    /// The address of the HTTP API.
    #[arg(long, value_name = "ADDR")]
    api: SocketAddr,
    /// The file with a key for the HTTP API.
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Total size of the message bodies that the `fill` request publishes.
    #[arg(long)]
    history: ByteSize,
}

/// A client port: of a node, or of a load balancer.
#[derive(Deserialize)]
struct Port {
    name: String,
    address: SocketAddr,
    /// The only certificate that clients trust, if the port uses TLS.
    certificate: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(tag = "request", rename_all = "snake_case", deny_unknown_fields)]
enum Request {
    /// Publishes the initial history.
    Fill,
    /// Keeps adding to that history until the next `Read`.
    Publish,
    /// Reads all of that history and compares it with what was acknowledged.
    Read,
    /// Begins a round. The endpoint named `isolated` will be partitioned, and publishes to every second room.
    Begin { endpoints: Vec<Port>, isolated: Option<String> },
    /// Makes every second subscriber leave.
    Leave,
    /// Ends the round and checks it, reading its messages through each of `nodes`.
    End { fault: String, nodes: Vec<Port>, healed_ms: u64 },
}

struct Clients {
    subscribers_per_room: usize,
    rounds: Rounds,
    round: Option<(Round, Fault)>,
    history: StoredHistory,
}

/// Serves requests until standard input ends.
pub(crate) async fn run(args: ClientsArgs) -> Result<bool> {
    let rooms = (args.clients / CLIENTS_PER_ROOM).clamp(ROOMS_MIN, ROOMS_MAX);
    let load =
        Load { rooms, rate: args.rate, publishers: 4, crowd: 1, rooms_per_subscriber: 1, official: 2, python: 1 };
    let key = std::fs::read_to_string(&args.key_file).with_context(|| format!("cannot read {:?}", args.key_file))?;
    let mut clients = Clients {
        subscribers_per_room: args.clients / rooms,
        rounds: Rounds::new(load, Backoff::Official, args.pause_max, &args.record)?,
        round: None,
        history: StoredHistory::new(args.api, key.trim(), usize::try_from(args.history.as_u64())?),
    };
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.blocking_send(line)));
    while let Some(line) = lines.recv().await {
        let request = serde_json::from_str(&line?).context("invalid request")?;
        println!("{}", clients.serve(request).await?);
    }
    Ok(true)
}

impl Clients {
    async fn serve(&mut self, request: Request) -> Result<Value> {
        match request {
            Request::Fill => self.history.fill().await?,
            Request::Publish => self.history.keep_publishing(),
            Request::Read => {
                let (messages, findings) = self.history.read().await?;
                return Ok(json!({ "messages": messages, "findings": findings }));
            }
            Request::Begin { endpoints, isolated } => self.begin(resolve(endpoints)?, isolated).await?,
            Request::Leave => self.round.as_ref().context("no round has begun")?.0.state.leave_signal.cancel(),
            Request::End { fault, nodes, healed_ms } => {
                return self.end(fault, &resolve(nodes)?, Duration::from_millis(healed_ms)).await;
            }
        }
        Ok(json!({}))
    }

    async fn begin(&mut self, endpoints: Vec<Endpoint>, isolated: Option<String>) -> Result<()> {
        let rooms = self.rounds.rooms();
        let minority = endpoints.iter().position(|endpoint| Some(&endpoint.name) == isolated.as_ref());
        let split: BTreeSet<String> = rooms.iter().step_by(2).filter(|_| minority.is_some()).cloned().collect();
        self.rounds.set_crowd((self.subscribers_per_room / endpoints.len().max(1)).max(1));
        let publishes = |endpoint, room: &str| Some(endpoint) != minority || split.contains(room);
        let round = self.rounds.begin(endpoints, publishes).await?;
        self.round = Some((round, Fault { split, apart: isolated, ..Fault::now("", &rooms) }));
        Ok(())
    }

    async fn end(&mut self, what: String, nodes: &[Endpoint], healed: Duration) -> Result<Value> {
        let (round, fault) = self.round.take().context("no round has begun")?;
        let (began, not_clean) = (fault.at, self.rounds.not_clean());
        let entries = self.rounds.end(round, Fault { what, ..fault }, nodes, healed).await?;
        Ok(json!({
            "clean": self.rounds.not_clean() < not_clean,
            "disconnected": disconnected_since(&entries, began),
            "peak": peak_per_second(&reconnect_times(&entries)),
            "outage": percentile(&outages(&entries), 99),
        }))
    }
}

fn resolve(ports: Vec<Port>) -> Result<Vec<Endpoint>> {
    let endpoint = |Port { name, address, certificate }| {
        let trust = certificate.map(|file| Trust::read(&file, SERVER_NAME)).transpose()?;
        Ok(Endpoint { name, address, trust })
    };
    ports.into_iter().map(endpoint).collect()
}
