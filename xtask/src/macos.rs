//! `cargo xtask check-macos`: type-checks the `starling` binary and its library for macOS.
//!
//! Invariants: it needs only the Rust standard library for the target. No C code is compiled and nothing is linked or
//! run. A warning fails the check.

use crate::run;
use anyhow::{Result, ensure};
use std::path::{Path, PathBuf};

const TARGET: &str = "aarch64-apple-darwin";
/// The `links` keys of the crates whose build scripts compile C, which would need Apple's SDK. Cargo skips a build
/// script whose output the configuration provides.
const NATIVE_LIBRARIES: [&str; 2] = ["jemalloc", "ring_core_0_17_14_"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Use DIR/bin/rustc, such as that of a conda environment, instead of the current toolchain.
    #[arg(long, value_name = "DIR")]
    toolchain: Option<PathBuf>,
}

pub(crate) fn command(options: &Options) -> Result<bool> {
    let rustc =
        options.toolchain.as_ref().map_or(Ok("rustc".into()), |dir| std::path::absolute(dir.join("bin/rustc")))?;
    let libraries = run::output(run::command(&rustc).args(["--print", "target-libdir", "--target", TARGET]))?;
    ensure!(
        Path::new(libraries.trim()).is_dir(),
        "the standard library for {TARGET} is not installed: run `rustup target add {TARGET}`, or run \
         `micromamba create -p DIR -c conda-forge rust rust-std-{TARGET}` and pass `--toolchain DIR`"
    );
    let mut cargo = run::cargo(&["check", "--locked", "-p", "node", "--target", TARGET]);
    for library in NATIVE_LIBRARIES {
        cargo.arg("--config").arg(format!("target.{TARGET}.{library}.rustc-link-lib=[]"));
    }
    // A separate directory keeps another compiler from invalidating the usual build.
    cargo.arg("--target-dir").arg(run::target().join("macos"));
    run::check(cargo.env("RUSTC", &rustc).env("RUSTFLAGS", "-D warnings"))?;
    println!("check-macos: starling type-checks for {TARGET}");
    Ok(true)
}
