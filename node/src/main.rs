//! The `starling` binary. It runs the command line, whose `serve` command starts a node.

use std::process::ExitCode;

fn main() -> ExitCode {
    starling::cli::run(starling::app::serve)
}
