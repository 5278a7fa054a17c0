//! The command line: the commands that run a node, and those of its operators.
//!
//! Each command has a module of its name. `target` finds a running node, and `admin_client` calls it. `sources`
//! collects the configuration, `fatal` formats the reason why a node failed, and `archive` is the file format of
//! `starling history`.
//!
//! Invariants:
//! - Exit codes are those of [`Exit`], except that `start` passes on the application's.
//! - A command's result goes to standard output, and everything else to standard error.
//! - A closed pipe ends the output but is not an error.

mod admin_client;
pub(crate) mod archive;
mod bootstrap;
mod check;
mod config;
mod console;
mod copy;
mod dev;
mod doctor;
mod drain;
mod explain;
mod fatal;
mod help;
mod history;
mod lingering;
mod publish;
mod rebalance;
mod reload;
mod resolve;
mod rooms;
mod sockets;
mod sources;
mod start;
mod status;
mod tap;
mod target;
mod token;
mod top;
mod trace;
mod workers;

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use self::admin_client::AdminArgs;
use crate::app::ApplicationExit;
use crate::config::{NodeConfig, Problem, check_path};

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Ok = 0,
    /// The command failed.
    Failed = 1,
    /// The arguments are invalid.
    Usage = 2,
    /// The node could not be reached.
    Unreachable = 3,
    /// The node reported a problem.
    Unhealthy = 4,
    /// The configuration is invalid or unsafe.
    BadConfig = 78,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

#[derive(Debug, Parser)]
#[command(name = "starling", version, about = "Scales Socket.IO without Redis and without sticky sessions.")]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: ServeArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run only a node. Without a configuration file it serves development defaults on loopback.
    Serve(ServeArgs),
    /// Run a Socket.IO application with its own ports, headers and adapter, as in `starling start -- node server.js`.
    Start(start::StartArgs),
    /// Try an application on two processes and through one deploy, with its real page; exits 4 at a fault.
    Check(check::CheckArgs),
    /// Deploy: stop the application and start it again, while requests wait; exits 0 if it serves.
    Restart(reload::ReloadArgs),
    /// Deploy an application that can run twice: start its new processes while the old ones serve.
    Reload {
        #[command(flatten)]
        linger: reload::LingerArgs,
        #[command(flatten)]
        deploy: reload::ReloadArgs,
    },
    /// Run a cluster of several nodes on this machine, with a demo page that can kill them.
    Dev(DevArgs),
    /// Check, print or create the configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Show the cluster's health; exits 0 if healthy, 4 if not, 3 if the node is unreachable.
    Status(AdminArgs),
    /// Print the address of the console, with its key.
    Console(AdminArgs),
    /// Watch the cluster: nodes, rates, links, the largest rooms and problems. Press q to quit.
    Top(top::TopArgs),
    /// Show a room's owner, replica and witness, or whether a client may use the room and which rule decides.
    Explain(ExplainArgs),
    /// Publish an event to a room, on all nodes.
    Publish(publish::PublishArgs),
    /// Print a room's events as they are published.
    Tap(tap::TapArgs),
    /// Print why clients were refused or disconnected, or follow their events.
    Trace(trace::TraceArgs),
    /// List the rooms that have members.
    Rooms(rooms::RoomsArgs),
    /// List sockets.
    Sockets(sockets::SocketsArgs),
    /// Stop a running node gracefully, as SIGTERM does: disconnect its clients gradually and hand over its slots.
    Drain(DrainArgs),
    /// Make a node serve without waiting for its peers, and stop hiding old events that they may have erased. Run it on
    /// one node, if the others are lost for good.
    Bootstrap(AdminArgs),
    /// Move connections from overloaded nodes to the others, for example after adding nodes.
    Rebalance(RebalanceArgs),
    /// Check this folder's instance, or whether this machine can run the configured node; exits 1 at a fault.
    Doctor(DoctorArgs),
    /// List, erase, back up or restore the history of a running cluster; export or import that of a stopped node.
    #[command(subcommand)]
    History(HistoryCommand),
    /// Create and inspect client tokens.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Copy this program and its worker packages into a folder, for example in an init container.
    Copy {
        /// The folder that gets bin/starling and lib/starling.
        #[arg(value_parser = directory())]
        folder: PathBuf,
    },
    /// Print a shell completion script.
    Completions {
        /// The shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Print the version.
    Version {
        /// Print the version as JSON.
        #[arg(long)]
        json: bool,
    },
}

/// The flags of `serve`. Each overrides the environment and the file.
#[derive(Debug, Default, PartialEq, Eq, Args)]
struct ServeArgs {
    /// Configuration file (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Client port [server.listen].
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Admin port [server.admin_listen].
    #[arg(long, value_name = "ADDR")]
    admin_listen: Option<String>,
    /// UDP address for traffic between nodes [cluster.mesh_listen].
    #[arg(long, value_name = "ADDR")]
    mesh_listen: Option<String>,
    /// Address at which other nodes reach this node [cluster.advertise].
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// Name of this node; a trailing -N is its ordinal [cluster.node].
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Number of this node, unique in the cluster [cluster.ordinal].
    #[arg(long, value_name = "N")]
    ordinal: Option<String>,
    /// A node to join; repeatable [cluster.seeds].
    #[arg(long = "seed", value_name = "HOST:PORT")]
    seeds: Vec<String>,
    /// Directory of the store [store.dir].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// File with the cluster key [cluster.key_file].
    #[arg(long, value_name = "FILE")]
    cluster_key_file: Option<String>,
    /// Threads that serve clients [server.shards].
    #[arg(long, value_name = "N")]
    shards: Option<String>,
    /// Log format, text or json [log.format].
    #[arg(long, value_name = "FORMAT")]
    log: Option<String>,
}

#[derive(Debug, Args)]
struct DevArgs {
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=20))]
    nodes: u16,
    /// Client port of the first node; admin is +1, mesh +2, the demo +3, the next node +10.
    #[arg(long, value_name = "PORT", default_value_t = 3000, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
    /// Directory for the nodes' data.
    #[arg(long, value_name = "DIR", default_value = "./starling-data/dev", value_parser = directory())]
    data_dir: PathBuf,
    /// Run in worker mode: your own Socket.IO application serves the clients. Rooms named chat:* have a history.
    #[arg(long)]
    workers: bool,
    /// Forward all other requests to your application, such as `http://127.0.0.1:8080`.
    #[arg(long, value_name = "URL")]
    upstream: Option<crate::config::Url>,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check the configuration: file, environment and flags.
    Check {
        /// Print the problems as JSON, to standard output.
        #[arg(long)]
        json: bool,
        /// Check the configuration for `starling start` instead of `starling serve`.
        #[arg(long)]
        start: bool,
        #[command(flatten)]
        serve: ServeArgs,
    },
    /// Print the effective configuration.
    Show {
        /// Show where each value came from.
        #[arg(long)]
        origin: bool,
        /// Print the configuration as JSON, with origins.
        #[arg(long)]
        json: bool,
        /// Use the defaults of `starling start` instead of those of `starling serve`.
        #[arg(long)]
        start: bool,
        #[command(flatten)]
        serve: ServeArgs,
    },
    /// Write an example file with the usual keys, to FILE or to standard output.
    Init {
        /// File to create; an existing file is not overwritten.
        file: Option<PathBuf>,
    },
    /// List the environment variables that set configuration keys.
    Env {
        /// Print the list as JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Args)]
struct DoctorArgs {
    /// Print the findings as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

#[derive(Debug, Subcommand)]
enum HistoryCommand {
    /// List the rooms for which a running cluster has stored events.
    List(history::stored::ListArgs),
    /// Erase the stored events of a room or of a whole namespace.
    Erase(history::stored::EraseArgs),
    /// Write the history of a running cluster to one file.
    Backup(history::FileArgs),
    /// Add the messages of a backup or an export to a running cluster. Safe to repeat.
    Restore(history::FileArgs),
    /// Write all history in a data directory as JSON Lines.
    Export {
        /// File to create; standard output if left out.
        file: Option<PathBuf>,
        #[command(flatten)]
        dir: HistoryArgs,
    },
    /// Load a file written by `export` into a data directory, all or nothing.
    Import {
        /// File that `export` wrote; `-` for standard input.
        file: PathBuf,
        #[command(flatten)]
        dir: HistoryArgs,
    },
}

#[derive(Debug, Args)]
struct HistoryArgs {
    /// Data directory of the node [store.dir].
    #[arg(long, value_name = "DIR", default_value = "./starling-data", value_parser = directory())]
    data_dir: PathBuf,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct DrainArgs {
    /// Close the remaining connections immediately.
    #[arg(long)]
    now: bool,
    /// Wait until the node has exited, and print progress every second.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    ask: AdminArgs,
}

#[derive(Debug, Args)]
struct RebalanceArgs {
    /// Maximum connections to move across all nodes; by default, rounds follow until the nodes are even.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Seconds over which to spread the first round; by default the drain window of the contacted node.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(0..=3600))]
    over: Option<u32>,
    /// Print the plan without moving connections.
    #[arg(long, conflicts_with_all = ["stop", "status"])]
    dry_run: bool,
    /// Stop a running rebalance.
    #[arg(long, conflicts_with = "status")]
    stop: bool,
    /// Print the progress without starting a rebalance.
    #[arg(long, alias = "look")]
    status: bool,
    /// Wait until the rebalance has ended, and print progress every second.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    ask: AdminArgs,
}

#[derive(Debug, Args)]
struct ExplainArgs {
    /// The room.
    room: String,
    /// The room's namespace.
    #[arg(long, value_name = "NAME", default_value = "/")]
    namespace: String,
    #[command(flatten)]
    rights: explain::RightsArgs,
    #[command(flatten)]
    ask: AdminArgs,
}

/// Runs the command given on this process's command line. Usage errors exit with code 2.
///
/// The subcommands `serve` and `start` pass their configuration to the function `serve`, which runs the node until it
/// stops.
pub fn run(serve: impl FnOnce(NodeConfig) -> anyhow::Result<()>) -> ExitCode {
    run_with("", serve)
}

/// Like [`run`], with configuration keys that the program sets. Every command that loads the configuration applies
/// `overrides`, as [`NodeConfig::load`] describes.
pub fn run_with(overrides: &str, serve: impl FnOnce(NodeConfig) -> anyhow::Result<()>) -> ExitCode {
    let cli = Cli::from_arg_matches(&help::grouped(Cli::command()).get_matches()).unwrap_or_else(|error| error.exit());
    match cli.command.unwrap_or(Command::Serve(cli.serve)) {
        Command::Serve(arguments) => {
            return run_serve(sources::load(&arguments, overrides).and_then(NodeConfig::refuse_split), serve);
        }
        Command::Start(arguments) => return run_serve(start::load(arguments, None, overrides), serve),
        Command::Check(arguments) => check::run(arguments, overrides, serve),
        Command::Restart(arguments) => reload::run(arguments, reload::LingerArgs::default(), true),
        Command::Reload { linger, deploy } => reload::run(deploy, linger, false),
        Command::Dev(arguments) => dev::run(arguments).unwrap_or_else(|error| fail(format_args!("{error:#}"))),
        Command::Config(command) => config::run(&command, overrides),
        Command::Status(node) => node.exit_code(status::run(&node)),
        Command::Console(node) => node.exit_code(console::run(&node)),
        Command::Top(arguments) => arguments.ask.exit_code(top::run(&arguments)),
        Command::Explain(arguments) => arguments.ask.exit_code(explain::run(&arguments)),
        Command::Publish(arguments) => arguments.ask.exit_code(publish::run(&arguments)),
        Command::Tap(arguments) => arguments.ask.exit_code(tap::run(&arguments)),
        Command::Trace(arguments) => arguments.node.exit_code(trace::run(&arguments)),
        Command::Rooms(arguments) => arguments.ask.exit_code(rooms::run(&arguments)),
        Command::Sockets(arguments) => arguments.ask.exit_code(sockets::run(&arguments)),
        Command::Drain(arguments) => arguments.ask.exit_code(drain::run(&arguments)),
        Command::Bootstrap(node) => node.exit_code(bootstrap::run(&node)),
        Command::Rebalance(arguments) => arguments.ask.exit_code(rebalance::run(&arguments)),
        Command::Doctor(arguments) => doctor::run(&arguments, overrides),
        Command::History(command) => history::run(&command),
        Command::Token(command) => token::run(&command, overrides),
        Command::Copy { folder } => copy::run(&folder).unwrap_or_else(|error| fail(format_args!("{error:#}"))),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "starling", &mut script);
            print_line(String::from_utf8_lossy(&script).trim_end());
            Exit::Ok
        }
        Command::Version { json: true } => {
            print_line(serde_json::json!({ "name": "starling", "version": env!("CARGO_PKG_VERSION") }));
            Exit::Ok
        }
        Command::Version { json: false } => {
            print_line(format_args!("starling {}", env!("CARGO_PKG_VERSION")));
            Exit::Ok
        }
    }
    .into()
}

/// Parses `--data-dir` with the same checks as `store.dir`, which catch a `~` that the shell did not expand, as in
/// `--data-dir=~/data`.
fn directory() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| check_path(&path).map(|()| path))
}

fn run_serve(
    loaded: Result<NodeConfig, Vec<Problem>>,
    serve: impl FnOnce(NodeConfig) -> anyhow::Result<()>,
) -> ExitCode {
    let loaded = match loaded {
        Ok(loaded) => loaded,
        Err(problems) => {
            print_error(fatal::problems(&problems));
            return Exit::BadConfig.into();
        }
    };
    loaded.warnings.iter().for_each(print_error);
    match serve(loaded) {
        Ok(()) => Exit::Ok.into(),
        Err(error) => {
            print_error(fatal::error(&error));
            error.downcast_ref().map_or(Exit::Failed.into(), ApplicationExit::code)
        }
    }
}

/// Prints configuration problems, one per line.
fn report(problems: &[Problem]) -> Exit {
    for problem in problems {
        print_error(problem);
    }
    Exit::BadConfig
}

/// Prints why a command failed.
fn fail(why: impl Display) -> Exit {
    print_error(format_args!("error: {why}"));
    Exit::Failed
}

/// Writes a line to standard output. A closed pipe is ignored.
fn print_line(line: impl Display) {
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}

/// Writes a line to standard error.
fn print_error(line: impl Display) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}
