//! Fault injection on real node processes: kill, suspend, partition, scale and restart them, then check what clients
//! saw.
//!
//! Reading order: `record` (client observations), `check` (the guarantees), `round` (load, fault, recovery, check),
//! `harness` (rounds on a cluster of processes), and the scenarios `kill`, `partition`, `scale`, `roll` and
//! `sessions`. `load` starts the clients in `publisher`, `subscriber` and `official`, and `early` those of a starting
//! node; `cluster` and `network` manage the processes.
//!
//! `operations` is a separate trial that checks stored history through the HTTP API.
//!
//! `cargo xtask chaos` builds and runs the program. `cargo xtask k8s`, which manages its own nodes, uses `clients`.
//!
//! Invariants: the exit code is 0 if every guarantee held, 1 if one was violated or the run failed, and 77 if this
//! machine cannot inject the fault; server logs never affect the verdict.

mod balancer;
mod check;
mod clients;
mod clock;
mod cluster;
mod connection;
mod early;
mod final_history;
mod harness;
mod http;
mod kill;
mod load;
mod network;
mod official;
mod operations;
mod packet;
mod partition;
mod pause;
mod ports;
mod publisher;
mod reconnects;
mod record;
mod roll;
mod round;
mod round_state;
mod scale;
mod sessions;
mod status;
mod subscriber;
mod tls;

use std::process::ExitCode;

use clap::Parser;
use harness::Skipped;

/// The exit code that test runners interpret as "skipped".
const EXIT_SKIPPED: u8 = 77;

/// Injects faults into real node processes and checks what clients see.
#[derive(Parser)]
#[command(name = "chaos")]
enum Command {
    /// Form clusters of three and five nodes, and check that all clients see the same order.
    Form(scale::FormArgs),
    /// Kill an owner, a replica or a witness during a burst of acked publishes.
    Kill(kill::KillArgs),
    /// Suspend a node for some seconds, then resume it.
    Stop(kill::StopArgs),
    /// Partition one node from the other two, then restore the network. Needs root.
    Cut(partition::PartitionArgs),
    /// Drop packets between nodes. Needs root.
    Loss(partition::LossArgs),
    /// Scale from three nodes to five and then to two, under load.
    Scale(harness::Options),
    /// Restart every node in turn behind a load balancer, under load.
    Roll(roll::RollArgs),
    /// Kill the node that serves hundreds of official clients, which must recover their sessions on other nodes.
    Sessions(sessions::SessionsArgs),
    /// Restarts, crashes, new disks, scaling and full stops under load; all history is read back after every step.
    Operations(operations::OperationsArgs),
    /// An upgrade from an older binary, a rollback and another upgrade under load; all history is read back after every node.
    Upgrade(operations::UpgradeArgs),
    /// Run the clients and the checks for `cargo xtask k8s`, which sends requests to standard input.
    #[command(hide = true)]
    Clients(clients::ClientsArgs),
}

fn main() -> ExitCode {
    match prepare(Command::parse()).and_then(run) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) if error.is::<Skipped>() => {
            println!("SKIPPED: {error}; nothing was tested");
            ExitCode::from(EXIT_SKIPPED)
        }
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Re-executes the program in new Linux namespaces if the scenario needs a virtual network.
fn prepare(command: Command) -> anyhow::Result<Command> {
    if matches!(command, Command::Cut(_) | Command::Loss(_)) {
        if let Some(why) = network::unsupported_reason() {
            return Err(Skipped(why).into());
        }
        network::enter()?;
    }
    Ok(command)
}

fn run(command: Command) -> anyhow::Result<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        match command {
            Command::Form(args) => scale::form(args).await,
            Command::Kill(args) => kill::run(args).await,
            Command::Stop(args) => kill::stop(args).await,
            Command::Cut(args) => partition::run(args).await,
            Command::Loss(args) => partition::loss(args).await,
            Command::Scale(args) => scale::run(args).await,
            Command::Roll(args) => roll::run(args).await,
            Command::Sessions(args) => sessions::run(args).await,
            Command::Operations(args) => operations::run(args).await,
            Command::Upgrade(args) => operations::upgrade(args).await,
            Command::Clients(args) => clients::run(args).await,
        }
    })
}
