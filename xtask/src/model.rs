//! `cargo xtask model`: model-checks the replication protocol of one slot, as it is and with one injected bug at a
//! time.
//!
//! Invariant: it uses a `dist` build, because a debug build would explore only a tenth of the states in the same time.

use crate::{released, run};
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask model`.
#[derive(Args)]
pub(crate) struct Options {
    /// Seconds that each search may take.
    #[arg(long, default_value_t = 120)]
    seconds: u32,
    /// Millions of states that each search may hold; ten million take about 3 GB.
    #[arg(long, default_value_t = 20)]
    millions: u32,
    /// Run only if the model has changed since the latest release. It uses none of the product's code.
    #[arg(long)]
    changed: bool,
}

/// Builds and runs the model. Returns true if every invariant held and every injected bug was found.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let sources = run::root().join("mesh/model");
    if options.changed && !released::changed_files()?.iter().any(|file| file.starts_with(&sources)) {
        println!("The model was not run, because it has not changed since {}.", released::LATEST);
        return Ok(true);
    }
    run::check(&mut run::cargo(&["build", "--profile=dist", "--locked", "-p", "model"]))?;
    let mut model = run::command(run::target().join("dist/model"));
    model.args(["--seconds", &options.seconds.to_string(), "--millions", &options.millions.to_string()]);
    Ok(run::tee(&mut model)?.success)
}
