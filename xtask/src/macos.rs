//! `cargo xtask check-macos`: checks on Linux the code that macOS uses.
//!
//! Invariants: the type check needs only the Rust standard library for the target. It compiles no C code and links
//! nothing. A warning fails it.

use crate::{binaries, dist, run};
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
    /// Instead of the type check, build for Linux with the fallbacks of macOS, and run the test of the packages.
    #[arg(long, conflicts_with = "toolchain")]
    portable: bool,
}

pub(crate) fn command(options: &Options) -> Result<bool> {
    if options.portable {
        let mut cargo =
            run::cargo(&["build", "--locked", "--workspace", "--bin=starling", "--bin=loadtest", "--examples"]);
        run::check(cargo.args(["--features", "node/portable"]))?;
        return Ok(dist::test_packages_of(&binaries::folder())?.success);
    }
    let rustc =
        options.toolchain.as_ref().map_or(Ok("rustc".into()), |dir| std::path::absolute(dir.join("bin/rustc")))?;
    let libraries = run::output(run::command(&rustc).args(["--print", "target-libdir", "--target", TARGET]))?;
    ensure!(
        Path::new(libraries.trim()).is_dir(),
        "the standard library for {TARGET} is not installed: run `rustup target add {TARGET}`, or run \
         `micromamba create -p DIR -c conda-forge rust rust-std-{TARGET}` and pass `--toolchain DIR`"
    );
    let mut cargo = run::cargo(&["check", "--locked", "-p", "node", "-p", "xtask", "--target", TARGET]);
    for library in NATIVE_LIBRARIES {
        cargo.arg("--config").arg(format!("target.{TARGET}.{library}.rustc-link-lib=[]"));
    }
    // A separate directory keeps another compiler from invalidating the usual build.
    cargo.arg("--target-dir").arg(run::target().join("macos"));
    run::check(cargo.env("RUSTC", &rustc).env("RUSTFLAGS", "-D warnings"))?;
    println!("check-macos: starling and xtask type-check for {TARGET}");
    Ok(true)
}
