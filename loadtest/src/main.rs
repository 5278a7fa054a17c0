//! `loadtest`: a load generator for Socket.IO servers.
//!
//! The schedule is an open loop, latency is measured from each message's intended send time, and every message is
//! accounted for at every member. If the generator itself falls behind, the run is reported as invalid.
//!
//! A *member* is a client that joins a room, and a *publisher* is a client that publishes to one. A *plan* consists of
//! *ramps*, which change the number of members, and *holds*, which publish and measure. A worker executes a hold as a
//! *phase*, and its merged result is a *step*. With a *journey*, each member is a *user* that follows the steps of the
//! scenario file, and there are no publishers.
//!
//! Each module imports only from those listed before it:
//!
//! | Module | Responsibility |
//! |---|---|
//! | `util` | clock, histograms, input parsing and number formatting |
//! | `client` | a sans-I/O Socket.IO and NATS client |
//! | `scenario` | the load to generate and the expectations to check |
//! | `worker` | the processes that hold the connections, and their control messages |
//! | `monitor` | resource usage of the servers, and a description of this machine |
//! | `settings` | the arguments of a run and their validation |
//! | `results` | steps, the per-second timeline and the verdict |
//! | `report` | text, JSON and HTML reports, and comparisons |
//! | `view` | progress output during a run |
//! | `coordinator` | drives the workers through a plan or a rate search |
//! | `trial` | self-contained checks of specific server guarantees |
//! | `cli` | the subcommands |

mod cli;
mod client;
mod coordinator;
mod monitor;
mod report;
mod results;
mod scenario;
mod settings;
mod trial;
mod util;
mod view;
mod worker;

use std::net::TcpListener;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use cli::{Cli, Command};
use coordinator::{RunError, find};
use monitor::server;
use report::{Document, JsonReport, compare};
use results::outcome::{Found, Run, Verdict};
use settings::args::{Outputs, RunArgs};
use settings::{Settings, UsageError};
use view::{View, exporter};
use worker::remote;

/// Exit code: the tool itself failed, for example because a worker died or a file could not be written.
const EXIT_FAILED: u8 = 1;
/// Exit code: the command line or scenario is invalid.
const EXIT_USAGE: u8 = 2;
/// Exit code: no client could connect.
const EXIT_NO_CONNECTION: u8 = 3;
/// Exit code: a trial or comparison failed. `run` uses the same code for a failed expectation.
const EXIT_CHECK_FAILED: u8 = 99;

fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Worker(args) => worker(&args).map(|()| 0),
        Command::Run(args) => run(&args, |open_files| args.clone().check(open_files), None),
        Command::Try(args) => run(&args, |open_files| args.clone().check_try(open_files), None),
        Command::Plan(args) => plan(*args),
        Command::Find(args) => {
            let search = (args.each, args.within);
            run(&args.run, |open_files| args.clone().check(open_files), Some(search))
        }
        Command::Compare(args) => compare::command(&args).map(verdict),
        Command::Report { file, outputs } => {
            JsonReport::read(&file).and_then(|report| report::write(&report, &outputs)).map(|()| 0).map_err(Into::into)
        }
        Command::Scenario { name } => scenario(name.as_deref()),
        Command::Schema => report::write_all(&mut std::io::stdout(), &report::schema()).map(|()| 0).map_err(Into::into),
        Command::Joins(args) => trial::run(trial::joins::run(&args)).map(verdict),
        Command::Stalled(args) => trial::run(trial::stalled::run(&args)).map(verdict),
        Command::Waiting(args) => trial::run(trial::waiting::run(&args)).map(verdict),
        Command::Overload(args) => trial::run(trial::overload::run(&args)).map(verdict),
    };
    ExitCode::from(outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        match error.downcast_ref::<RunError>() {
            Some(RunError::NoConnection(_)) => EXIT_NO_CONNECTION,
            Some(RunError::Server(_)) => EXIT_USAGE,
            None if error.is::<UsageError>() => EXIT_USAGE,
            Some(RunError::Fleet(_) | RunError::Remote(_)) | None => EXIT_FAILED,
        }
    }))
}

fn worker(args: &remote::WorkerArgs) -> anyhow::Result<()> {
    let Some((address, key)) = args.listener()? else { return worker::run() };
    raise_open_files()?;
    remote::serve(address, &key)
}

/// The exit code for a trial or comparison.
fn verdict(passed: bool) -> u8 {
    if passed { 0 } else { EXIT_CHECK_FAILED }
}

fn scenario(name: Option<&str>) -> anyhow::Result<u8> {
    let mut out = String::new();
    for (preset, text) in scenario::PRESETS {
        match name {
            Some(name) if name == preset => out = text.to_owned(),
            Some(_) => {}
            None => {
                let about = scenario::Load::read(preset)?.about.unwrap_or_default();
                out += &format!("{preset:<10} {about}\n");
            }
        }
    }
    if out.is_empty() {
        eprintln!("error: unknown preset; the presets are {}", scenario::names());
        return Ok(EXIT_USAGE);
    }
    report::write_all(&mut std::io::stdout(), &out)?;
    Ok(0)
}

/// Raises the open-file limit, which worker processes inherit, and returns it.
fn raise_open_files() -> anyhow::Result<u64> {
    rlimit::increase_nofile_limit(u64::MAX).context("cannot raise the open-file limit")
}

fn plan(args: RunArgs) -> anyhow::Result<u8> {
    let settings = args.check(raise_open_files()?)?;
    report::write_all(&mut std::io::stdout(), &report::preview(&settings))?;
    Ok(0)
}

/// Runs the scenario, or a rate search if `search` gives the duration per rate and the precision.
/// `check` returns the settings for a limit of open files.
fn run(
    args: &RunArgs,
    check: impl FnOnce(u64) -> Result<Settings, UsageError>,
    search: Option<(Duration, f64)>,
) -> anyhow::Result<u8> {
    let mut settings = check(raise_open_files()?)?;
    let listener = match args.prometheus.map(TcpListener::bind).transpose() {
        Ok(listener) => listener,
        Err(error) => {
            eprintln!("error: cannot listen on the --prometheus address: {error}");
            return Ok(EXIT_USAGE);
        }
    };
    if settings.admins.is_empty() && settings.server_pids.is_empty() && settings.dialect.is_starling() {
        settings.admins = server::discover(&settings.targets);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("runtime")?;
    let (run, found) = runtime.block_on(measure(&settings, args, listener, search))?;
    let verdict = Verdict::of(&run, found.as_ref());
    write_reports(&settings, &run, found.as_ref(), verdict, &args.outputs)?;
    Ok(verdict.code())
}

/// Runs to completion, or until SIGINT or SIGTERM, which ends the run with partial results.
async fn measure(
    settings: &Settings,
    args: &RunArgs,
    prometheus: Option<TcpListener>,
    search: Option<(Duration, f64)>,
) -> anyhow::Result<(Run, Option<Found>)> {
    let mut int = signal(SignalKind::interrupt()).context("runtime")?;
    let mut term = signal(SignalKind::terminate()).context("runtime")?;
    let interrupt = CancellationToken::new();
    let tasks = TaskTracker::new();
    let on_signal = interrupt.clone();
    tasks.spawn(async move {
        tokio::select! {
            _ = int.recv() => {}
            _ = term.recv() => {}
        }
        on_signal.cancel();
    });
    let mut view = View::open(settings, args.plain, args.outputs.is_json_on_stdout());
    if let Some(listener) = prometheus {
        tasks.spawn(exporter::serve(listener, view.seconds()).context("runtime")?);
    }
    let Some((each, within)) = search else {
        return Ok((coordinator::run(settings, interrupt, &tasks, &mut view).await?, None));
    };
    let (run, found) = find::search(settings, each, within, interrupt, &tasks, &mut view).await?;
    Ok((run, Some(found)))
}

/// Prints the text report and writes the report files. With `--json -`, the text goes to stderr.
fn write_reports(
    settings: &Settings,
    run: &Run,
    found: Option<&Found>,
    verdict: Verdict,
    outputs: &Outputs,
) -> anyhow::Result<()> {
    let text = report::report(settings, run, found, verdict);
    // Print the text first, so that a full disk does not lose the results.
    if outputs.is_json_on_stdout() {
        report::write_all(&mut std::io::stderr(), &text)?;
    } else {
        report::write_all(&mut std::io::stdout(), &text)?;
    }
    let text = serde_json::to_string_pretty(&Document::new(settings, run, found, verdict))? + "\n";
    // Parse the JSON again, so that `loadtest report` later produces identical files.
    let written = JsonReport::parse(text).map_err(anyhow::Error::msg)?;
    Ok(report::write(&written, outputs)?)
}
