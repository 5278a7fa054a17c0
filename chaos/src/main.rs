//! The `chaos` binary. The library holds all of its code.

use std::process::ExitCode;

fn main() -> ExitCode {
    chaos::main()
}
