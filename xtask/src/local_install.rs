//! `cargo xtask install`: installs what `starling run` needs, the server and the worker package for Node.js.
//!
//! Invariant: the package lies in `PREFIX/lib/starling`, where `starling run` finds it if the application has none.

use crate::{install, run};
use anyhow::{Context, Result};
use clap::Args;
use std::{fs, path::PathBuf};

/// Options of `cargo xtask install`.
#[derive(Args)]
pub(crate) struct Options {
    /// Install into `bin` and `lib` of this folder [default: ~/.local].
    #[arg(long, value_name = "FOLDER")]
    prefix: Option<PathBuf>,
    /// Install this `starling` instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Every failure is an error, so the result is never `Ok(false)`.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let prefix = options.prefix.clone().or_else(|| Some(std::env::home_dir()?.join(".local")));
    let prefix = std::path::absolute(prefix.context("there is no home directory: pass --prefix")?)?;
    let (bin, lib) = (prefix.join("bin"), prefix.join("lib/starling"));
    for folder in [&bin, &lib] {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => {
            install::make()?;
            // Another profile or a further package would not reuse the build of `cargo run --release`.
            run::check(&mut run::cargo(&["build", "--release", "--locked"]))?;
            run::target().join("release/starling")
        }
    };
    let (source, packed) = (install::worker_js()?, tempfile::tempdir()?);
    let mut pack = run::command("npm");
    pack.args(["pack", "--ignore-scripts", "--loglevel=warn", "--pack-destination"]).arg(packed.path());
    run::check(pack.current_dir(source))?;
    // An application that imports the package copies this archive. Its name has no version, so that pages can name it.
    let archive = lib.join("starling-worker.tgz");
    fs::copy(run::list(packed.path())?.first().context("npm has packed nothing")?, &archive)?;
    // The application brings its own socket.io.
    let mut add = run::command("npm");
    add.args(["install", "--no-save", "--no-audit", "--no-fund", "--legacy-peer-deps", "--prefix"]).arg(&lib);
    run::check(add.arg(archive))?;
    // A running program cannot be overwritten, but it can be replaced.
    let staged = bin.join(".starling.new");
    fs::copy(&binary, &staged).with_context(|| format!("cannot copy {}", binary.display()))?;
    fs::rename(staged, bin.join("starling"))?;
    println!("In your application's folder, run: {} run -- node server.js", bin.join("starling").display());
    Ok(true)
}
