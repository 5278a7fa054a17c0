//! `cargo xtask COMMAND`: every command that a developer or CI runs on this repository.
//!
//! Invariants: a failing command exits non-zero, and its last lines state what failed and what to do; the product
//! builds and runs without this crate.

mod advisories;
mod apps;
mod archive;
mod bench;
mod binaries;
mod bundle;
mod chaos;
mod clock;
mod compat;
mod counts;
mod dist;
mod docs;
mod fuzz;
mod image;
mod inject;
mod install;
mod instructions;
mod k8s;
mod kube;
mod lanes;
mod local_install;
mod macos;
mod markdown;
mod model;
mod notices;
#[path = "../../chaos/src/ports.rs"]
mod ports;
mod release_checks;
mod released;
mod run;
mod server;
mod sim;
mod steps;
mod tidy;
mod timed;
mod trial;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use std::process::ExitCode;
use trial::Trial;

/// Developer commands of Starling.
#[derive(Parser)]
#[command(name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the quick tests, a folder or file of tests, or with --all everything; the last line counts them.
    Test(steps::Options),
    /// Check the format and the conventions, and run the linters and the type checkers.
    Lint,
    /// Run what a release needs beyond CI: the long part, all comparisons, upgrades, the model and injected bugs.
    ReleaseChecks(release_checks::Options),
    /// Run a program, and record the CPU time of all its processes.
    #[command(hide = true)]
    Timed(timed::Options),
    /// Run one of the long trials with real processes; without a name, list them.
    #[command(subcommand)]
    Trial(Trial),
    /// A trial by its name alone.
    #[command(flatten)]
    TrialAlias(Trial),
    /// Check the repository conventions.
    Tidy,
    /// Build the manual as a web site with search and diagrams, in target/site.
    Docs(docs::Options),
    /// Check that nothing of the latest release is gone: routes, keys, flags, metrics, chart values, exports, Rust examples.
    Compat(compat::Options),
    /// Check the Rust, npm and Python dependencies for security advisories; fails if a database is unavailable.
    Advisories(advisories::Options),
    /// Type-check the `starling` binary for macOS, without building or running it.
    CheckMacos(macos::Options),
    /// Build the container image: target/image.tar, and the folder that the Dockerfile copies.
    Image(image::Options),
    /// Build the files of a release in target/artifacts: archives, image, npm packages, wheels, chart and checksums.
    Dist(dist::Options),
    /// Build and install the server, with the worker packages for Node.js and Python.
    Install(local_install::Options),
    /// Benchmark Starling against other servers; writes docs/benchmarks.md.
    Bench(bench::Options),
    /// Count the instructions of the hot functions; fails if a count is 10 % above its baseline.
    Instructions(instructions::Options),
    /// Time the hot functions in a release build.
    Micro,
    /// Kill, suspend, partition and scale real nodes under load, and check what clients saw.
    Chaos(chaos::Options),
    /// Install, scale, update and disrupt Starling on a real Kubernetes under load, and check what clients saw.
    K8s(Box<k8s::Options>),
    /// Points to `k8s`.
    #[command(hide = true, disable_help_flag = true)]
    Localset {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        ignored: Vec<String>,
    },
    /// Model-check the replication protocol of one slot, and check that every injected bug is found.
    Model(model::Options),
    /// Simulate parts of the cluster in virtual time, with more nodes and faults than real processes allow.
    Sim(sim::Options),
    /// Inject the bugs of node/bugs and worker/bugs into a copy of the tree, one at a time; each one's test must fail.
    Plant(inject::Selection),
    /// Fuzz every decoder of untrusted input, one target after another; fails on a crash.
    Fuzz(fuzz::Options),
}

/// The command line, whose help lists the trials only under `trial`.
fn command_line() -> clap::Command {
    Cli::command()
        .mut_subcommands(|command| if Trial::has_subcommand(command.get_name()) { command.hide(true) } else { command })
}

fn main() -> ExitCode {
    let cli = Cli::from_arg_matches(&command_line().get_matches()).unwrap_or_else(|error| error.exit());
    let outcome = match cli.command {
        Command::Test(options) => steps::test(&options),
        Command::Lint => steps::test(&steps::Options::linters()),
        Command::ReleaseChecks(options) => release_checks::command(&options),
        Command::Timed(options) => timed::command(&options),
        Command::Trial(trial) | Command::TrialAlias(trial) => trial::command(&trial),
        Command::Tidy => tidy::command(),
        Command::Docs(options) => docs::command(&options),
        Command::Compat(options) => compat::command(&options),
        Command::Advisories(options) => advisories::command(&options),
        Command::CheckMacos(options) => macos::command(&options),
        Command::Image(options) => image::command(&options),
        Command::Dist(options) => dist::command(&options),
        Command::Install(options) => local_install::command(&options),
        Command::Bench(options) => bench::command(&options),
        Command::Instructions(options) => instructions::command(&options),
        Command::Micro => instructions::time(),
        Command::Chaos(options) => chaos::command(&options),
        Command::K8s(options) => k8s::command(&options),
        Command::Localset { .. } => Err(anyhow::anyhow!("use `cargo xtask k8s`: see tests/docs/kubernetes.md")),
        Command::Model(options) => model::command(&options),
        Command::Sim(options) => sim::command(&options),
        Command::Plant(options) => inject::command(&options),
        Command::Fuzz(options) => fuzz::command(&options),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_of_a_release_is_a_command() {
        use release_checks::plan::{Extent, GROUPS};
        let commands = |group| [Extent::All.commands(group), Extent::Selection.commands(group)].concat();
        for line in GROUPS.into_iter().flat_map(commands) {
            assert!(command_line().try_get_matches_from(format!("xtask {line}").split(' ')).is_ok(), "{line}");
        }
    }

    #[test]
    fn the_name_of_a_trial_is_a_hidden_command() {
        let parse =
            |line: &str| Cli::from_arg_matches(&command_line().get_matches_from(line.split(' '))).unwrap().command;
        assert!(matches!(parse("xtask trial kill-store --rounds 2"), Command::Trial(Trial::KillStore(_))));
        assert!(matches!(parse("xtask kill-store --rounds 2"), Command::TrialAlias(Trial::KillStore(_))));
        assert!(!command_line().render_help().to_string().contains("kill-store"));
    }
}
