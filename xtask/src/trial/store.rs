//! `cargo xtask trial store-burst`: builds and runs the `burst` example of `persistence`, which drives a store
//! directly.

use crate::run;
use anyhow::Result;
use clap::Args;

/// Options of `cargo xtask trial store-burst`.
#[derive(Args)]
pub(crate) struct Burst {
    /// Gigabytes to write in bursts. The store that is reopened holds as much, up to 2.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    gigabytes: u32,

    /// Run only this part.
    #[arg(long, value_parser = ["bursts", "share", "restart"])]
    only: Option<String>,
}

/// Writes bursts into a store as fast as possible. Returns true if the store never hung and its files stayed within
/// their size limit.
pub(crate) fn burst(options: &Burst) -> Result<bool> {
    let mut cargo = run::cargo(&["run", "--profile=dist", "--locked", "-p", "persistence", "--example", "burst", "--"]);
    cargo
        .arg("--gigabytes")
        .arg(options.gigabytes.to_string())
        .args(options.only.iter().flat_map(|part| ["--only", part]));
    Ok(run::tee(&mut cargo)?.success)
}
