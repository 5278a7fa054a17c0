//! The settings of a run: its arguments and scenario, merged and validated against this machine's limits.
//!
//! Invalid settings are rejected with exit code 2 before any connection is opened.

pub(crate) mod args;
mod error;
mod journey;
mod limits;
mod target;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;

use self::args::RunArgs;
pub(crate) use self::error::UsageError;
use self::journey::JourneySettings;
use self::limits::{check_ports, local_ports, port_capacity, process_count, users_per_process};
use crate::client::{Compression, DEFAULT_PATH, Dialect, Endpoint};
use crate::scenario::behavior::{Content, Reconnect, Slow, Storm, TransportMix};
use crate::scenario::expect::{self, Expectation};
use crate::scenario::plan::{Pace, Plan};
use crate::scenario::{Load, SETTLE};

/// Maximum number of publishers. It is low enough that every publisher index fits in the payload's marker, and that
/// their connections fit alongside those of the members.
const PUBLISHERS_MAX: u16 = 10_000;
const MEMBERS: u32 = 1000;
const ARRIVALS: u32 = 1000;
const DURATION: Duration = Duration::from_secs(30);
const TRY_SETTLE: Duration = Duration::from_secs(2);
const RATE: f64 = 10.0;
const PAYLOAD: usize = 128;
const ROOM: &str = "loadtest";

/// The validated parameters of a run.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct Settings {
    /// The preset name or scenario file.
    pub(crate) preset: String,
    #[schemars(with = "Vec<String>")]
    pub(crate) targets: Vec<SocketAddr>,
    /// How to reach each of the targets.
    #[serde(skip)]
    pub(crate) endpoints: Vec<Endpoint>,
    /// The certificates of `--ca`, in DER.
    #[serde(skip)]
    pub(crate) authorities: Vec<Vec<u8>>,
    /// Whether any target uses TLS; omitted if none does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tls: bool,
    /// The first target's path of Engine.IO; omitted if it is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// The compression that clients offer: `on` or `no-context-takeover`; omitted if it is off.
    #[serde(default, skip_serializing_if = "Compression::is_off")]
    #[schemars(with = "String")]
    pub(crate) compression: Compression,
    /// `json`; omitted if payloads are padding.
    #[serde(default, skip_serializing_if = "Content::is_padding")]
    #[schemars(with = "String")]
    pub(crate) content: Content,
    /// Whether publishers join their rooms from the start; omitted if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) publishers_join: bool,
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "String")]
    pub(crate) plan: Plan,
    /// Whether the run stops at the first measurement that fails.
    pub(crate) stops_at_failure: bool,
    pub(crate) pace: Pace,
    pub(crate) publishers: u16,
    pub(crate) payload: usize,
    pub(crate) binary: bool,
    pub(crate) msgpack: bool,
    pub(crate) procs: u32,
    /// The most members that these processes and the local ports can hold.
    #[serde(skip)]
    pub(crate) capacity: u32,
    /// Omitted if the scenario has no journey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) journey: Option<JourneySettings>,
    /// Addresses of remote workers. If there are any, no local worker is started.
    #[schemars(with = "Vec<String>")]
    pub(crate) workers: Vec<SocketAddr>,
    #[serde(skip)]
    pub(crate) worker_key_file: Option<PathBuf>,
    #[schemars(with = "Vec<String>")]
    pub(crate) sources: Vec<IpAddr>,
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "String")]
    pub(crate) transport: TransportMix,
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "String")]
    pub(crate) dialect: Dialect,
    pub(crate) namespace: String,
    /// The clients' auth payload. Omitted from reports because it may contain a secret.
    #[serde(skip)]
    pub(crate) auth: String,
    pub(crate) room: String,
    pub(crate) rooms: u32,
    pub(crate) zipf: f64,
    pub(crate) history: u32,
    pub(crate) presence: bool,
    #[serde(serialize_with = "as_optional_text")]
    #[schemars(with = "Option<String>")]
    pub(crate) slow: Option<Slow>,
    /// Seconds that a member stays on average.
    pub(crate) churn_s: Option<f64>,
    #[serde(serialize_with = "as_optional_text")]
    #[schemars(with = "Option<String>")]
    pub(crate) storm: Option<Storm>,
    #[schemars(with = "String")]
    pub(crate) reconnect: Reconnect,
    #[serde(skip)]
    pub(crate) settle: Duration,
    #[serde(serialize_with = "as_texts")]
    #[schemars(with = "Vec<String>")]
    pub(crate) expectations: Vec<Expectation>,
    pub(crate) server_pids: Vec<i32>,
    #[schemars(with = "Vec<String>")]
    pub(crate) admins: Vec<SocketAddr>,
    #[serde(skip)]
    pub(crate) marks: Option<PathBuf>,
    #[serde(skip)]
    pub(crate) stepwise: bool,
}

impl Settings {
    /// Whether the command is `loadtest try`.
    pub(crate) fn is_try(&self) -> bool {
        self.journey.as_ref().is_some_and(|journey| journey.source.is_try)
    }
}

/// The clients at the peak of a run.
struct Clients {
    members: u32,
    publishers: u16,
    /// The number of members that must be in the same process.
    group: u32,
    /// The connections of each client.
    sockets: u32,
}

impl RunArgs {
    /// Merges the arguments with their scenario and validates the result. `open_files` is the per-process limit.
    ///
    /// # Errors
    /// The error names the option or scenario key to change.
    pub(crate) fn check(self, open_files: u64) -> Result<Settings, UsageError> {
        let mut load = self.merged_load()?;
        let plan = plan(&load);
        let journey = JourneySettings::read(&self.scenario, &mut load, plan.peak())?;
        let rooms = load.rooms.unwrap_or(1);
        let publishers = load.publishers.unwrap_or(u16::try_from(rooms).unwrap_or(u16::MAX));
        check_numbers(&load, rooms, publishers, self.procs)?;
        let (endpoints, authorities) = self.endpoints(&load)?;
        let targets: Vec<SocketAddr> = endpoints.iter().map(|endpoint| endpoint.address).collect();
        let admins = self.admins.iter().map(|url| target::admins(url)).collect::<Result<Vec<_>, _>>()?.concat();
        let compression = load.compression.unwrap_or_default();
        let stops_at_failure = load.members.as_ref().is_some_and(|steps| steps.members.len() > 1);

        let publishers = if journey.is_some() { 0 } else { publishers };
        let transport = load.transport.unwrap_or_default();
        let sockets = transport.sockets() + u32::from(journey.as_ref().is_some_and(|it| it.requests_while_connected()));
        let clients = Clients { members: plan.peak(), publishers, group: load.group.unwrap_or(1), sockets };
        let (procs, capacity) = self.fit(&clients, targets.len(), open_files)?;
        let dialect = load.dialect.unwrap_or(Dialect::Room);
        Ok(Settings {
            preset: self.scenario,
            targets,
            tls: endpoints.iter().any(|endpoint| endpoint.tls_name.is_some()),
            path: endpoints.first().map(|endpoint| endpoint.path.clone()).filter(|path| path != DEFAULT_PATH),
            endpoints,
            authorities,
            compression,
            // Padding compresses far better than real data.
            content: load.content.unwrap_or(if compression.is_off() { Content::Padding } else { Content::Json }),
            publishers_join: load.publishers_join.unwrap_or(false),
            plan,
            stops_at_failure,
            pace: match load.outstanding {
                Some(outstanding) => Pace::Closed { outstanding },
                None => Pace::Open { per_second: load.rate.unwrap_or(RATE) },
            },
            publishers,
            payload: load.payload.unwrap_or(PAYLOAD),
            binary: load.binary.unwrap_or(false),
            msgpack: load.msgpack.unwrap_or(false),
            procs,
            capacity,
            journey,
            workers: self.workers,
            worker_key_file: self.worker_key_file,
            sources: self.source_ips.map(|it| it.0).unwrap_or_default(),
            transport,
            expectations: expect::with_implied(&dialect, load.expect),
            dialect,
            namespace: load.namespace.unwrap_or_else(|| "/".to_owned()),
            auth: load.auth.map(|auth| auth.0).unwrap_or_default(),
            room: load.room.unwrap_or_else(|| ROOM.to_owned()),
            rooms,
            zipf: load.zipf.unwrap_or(0.0),
            history: load.history.unwrap_or(0),
            presence: load.presence.unwrap_or(false),
            slow: load.slow,
            churn_s: load.churn.map(|stay| stay.as_secs_f64()),
            storm: load.storm,
            reconnect: load.reconnect.unwrap_or_default(),
            settle: load.settle.unwrap_or(SETTLE),
            server_pids: self.server_pids,
            admins,
            marks: self.marks,
            stepwise: self.stepwise,
        })
    }

    /// The settings of `loadtest try`: one group, whatever the scenario's plan, faults and expectations are.
    pub(crate) fn check_try(mut self, open_files: u64) -> Result<Settings, UsageError> {
        let scenario = Load::read(&self.scenario)?;
        let group = self.load.group.or(scenario.group).unwrap_or(1);
        self.load.settle = self.load.settle.or(scenario.settle).or(Some(TRY_SETTLE));
        self.load.plan = Some(Plan::stairs(&[group], ARRIVALS, self.load.duration.take().unwrap_or(DURATION)));
        self.load.members = None;
        let mut settings = self.check(open_files)?;
        let journey =
            settings.journey.as_mut().ok_or(UsageError::Invalid("`try` needs a scenario with a `journey`"))?;
        journey.source.is_try = true;
        let expectations = expect::with_implied(&settings.dialect, Vec::new());
        Ok(Settings { churn_s: None, storm: None, reconnect: Reconnect::Never, expectations, ..settings })
    }

    /// The number of processes for these clients, and the most members that they can hold.
    fn fit(&self, clients: &Clients, targets: usize, open_files: u64) -> Result<(u32, u32), UsageError> {
        let Clients { members, publishers, group, sockets } = *clients;
        let (sources, ports) = (self.source_ips.as_ref().map_or(0, |it| it.0.len()), local_ports());
        check_ports(members, sockets, targets, sources, ports)?;
        let each = users_per_process(group, sockets, open_files);
        if each == 0 {
            return Err(UsageError::Invalid(
                "the open-file limit of a process is too low for one group; raise `ulimit -n`",
            ));
        }
        let requested = u32::try_from(self.workers.len()).ok().filter(|workers| *workers > 0).or(self.procs);
        let needed = members.div_ceil(each);
        let procs = process_count(members, publishers, sockets, open_files, requested)?;
        if procs < needed && requested.is_some() {
            return Err(UsageError::Descriptors { members, procs, limit: open_files, needed });
        }
        let procs = procs.max(needed);
        Ok((procs, each.saturating_mul(procs).min(port_capacity(sockets, targets, sources, ports))))
    }

    /// The scenario, overridden by the command line.
    fn merged_load(&self) -> Result<Load, UsageError> {
        let base = Load::read(&self.scenario)?;
        if base.plan.is_some() && (self.load.members.is_some() || self.load.duration.is_some()) {
            return Err(UsageError::Invalid("this scenario has a plan; use --plan instead of --members or --duration"));
        }
        let load = self.load.clone().over(base);
        if let Some(steps) = load.members.as_ref().filter(|steps| steps.ambiguous) {
            eprintln!(
                "warning: members `{steps}` is read as two steps; write one number without a comma, \
                 or two with a space after it"
            );
        }
        Ok(load)
    }

    /// The servers behind all targets, and the certificates of `--ca`.
    fn endpoints(&self, load: &Load) -> Result<(Vec<Endpoint>, Vec<Vec<u8>>), UsageError> {
        let of_url = |url: &String| target::endpoints(url, load.path.as_deref(), load.compression.unwrap_or_default());
        let endpoints = self.targets.iter().map(of_url).collect::<Result<Vec<_>, _>>()?.concat();
        if let Some(remote) = endpoints.iter().find(|it| !self.allow_remote && !it.address.ip().is_loopback()) {
            return Err(UsageError::Remote(remote.address));
        }
        let tls = endpoints.iter().any(|endpoint| endpoint.tls_name.is_some());
        if self.ca.is_some() && !tls {
            return Err(UsageError::Invalid("--ca needs a target that begins with https:// or wss://"));
        }
        let needs_http = |it: &Endpoint| it.path != DEFAULT_PATH || !it.compression.is_off();
        if load.dialect.as_ref().is_some_and(Dialect::is_nats) && (tls || endpoints.iter().any(needs_http)) {
            return Err(UsageError::Invalid("the nats dialect supports neither TLS nor --path nor --compression"));
        }
        Ok((endpoints, self.ca.as_deref().map(target::authorities).transpose()?.unwrap_or_default()))
    }
}

/// The explicit plan, or a stepped plan built from `members`, `arrivals` and `duration`.
fn plan(load: &Load) -> Plan {
    if let Some(plan) = &load.plan {
        return plan.clone();
    }
    let members = load.members.as_ref().map_or(&[MEMBERS][..], |steps| &steps.members);
    Plan::stairs(members, load.arrivals.unwrap_or(ARRIVALS), load.duration.unwrap_or(DURATION))
}

fn check_numbers(load: &Load, rooms: u32, publishers: u16, procs: Option<u32>) -> Result<(), UsageError> {
    let namespace = load.namespace.as_deref().unwrap_or("/");
    let message = if rooms == 0 || load.arrivals == Some(0) {
        "rooms and arrivals must be at least 1"
    } else if !load.rate.is_none_or(|rate| rate >= 0.0 && rate.is_finite()) {
        "the rate must not be below 0"
    } else if publishers == 0 || load.outstanding == Some(0) || procs == Some(0) {
        "publishers, outstanding and procs must be at least 1"
    } else if publishers > PUBLISHERS_MAX || rooms > u32::from(PUBLISHERS_MAX) {
        "at most 10000 publishers and rooms"
    } else if !load.zipf.is_none_or(|exponent| (0.0..=10.0).contains(&exponent)) {
        "zipf must be from 0 to 10"
    } else if load.churn.is_some_and(|stay| stay.is_zero()) {
        "churn must be longer than 0"
    } else if !namespace.starts_with('/') || namespace.contains([',', '?']) {
        "a namespace must begin with / and contain neither comma nor question mark"
    } else if load.dialect.as_ref().is_some_and(Dialect::is_nats) && (load.transport.is_some() || load.auth.is_some()) {
        "the nats dialect supports neither --transport nor --auth"
    } else if load.dialect.as_ref().is_some_and(Dialect::is_nats) && load.msgpack == Some(true) {
        "the nats dialect does not support --msgpack"
    } else if matches!(load.dialect, Some(Dialect::Send { .. })) && rooms > 1 {
        "with the send dialect the server chooses the room; use --rooms 1"
    } else {
        return Ok(());
    };
    Err(UsageError::Invalid(message))
}

fn as_text<T: std::fmt::Display, S: serde::Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn as_optional_text<T: std::fmt::Display, S: serde::Serializer>(
    value: &Option<T>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match value {
        Some(value) => serializer.collect_str(value),
        None => serializer.serialize_none(),
    }
}

fn as_texts<T: std::fmt::Display, S: serde::Serializer>(values: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().map(ToString::to_string))
}

#[cfg(test)]
pub(crate) mod tests;
