//! A node whose program fixes some configuration keys. The operator sets all others as usual.
//!
//! `cargo run -p node --example overrides -- config show --origin` prints where each value comes from.

use std::process::ExitCode;

use starling::{app, cli};

const OVERRIDES: &str = r#"
compression = { enabled = true, threshold = "256B" }

[[namespace]]
name = "/"
allow_join = "anonymous"
"#;

fn main() -> ExitCode {
    cli::run_with(OVERRIDES, app::serve)
}
