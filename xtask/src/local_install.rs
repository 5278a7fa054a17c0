//! `cargo xtask install`: installs the server, both worker packages and, on Linux, `loadtest`.
//!
//! Invariant: the packages lie in `PREFIX/lib/starling`, where the server finds them.

use crate::{archive, bundle, install, run};
use anyhow::{Context, Result};
use clap::Args;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Options of `cargo xtask install`.
#[derive(Args)]
pub(crate) struct Options {
    /// Install into `bin` and `lib` of this folder [default: ~/.local].
    #[arg(long, value_name = "FOLDER")]
    prefix: Option<PathBuf>,
    /// Install this `starling`, and the `loadtest` beside it if there is one, instead of building them.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Neither build nor install `loadtest`.
    #[arg(long)]
    no_loadtest: bool,
}

/// Every failure is an error, so the result is never `Ok(false)`.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let prefix = options.prefix.clone().or_else(|| Some(std::env::home_dir()?.join(".local")));
    let prefix = std::path::absolute(prefix.context("there is no home directory: pass --prefix")?)?;
    let (bin, lib) = (prefix.join("bin"), prefix.join(bundle::FOLDER));
    for folder in [&bin, &lib] {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => {
            install::make()?;
            run::check(&mut run::cargo(&["build", "--release", "--locked"]))?;
            run::target().join("release/starling")
        }
    };
    let packages = bundle::of_tree()?;
    for earlier in ["node_modules", "python"] {
        run::empty_folder(&lib.join(earlier))?;
    }
    archive::copy_folder(packages.path(), &lib)?;
    replace(&binary, &bin.join("starling"))?;
    if cfg!(target_os = "linux") && !options.no_loadtest {
        if options.binary.is_none() {
            println!("starling is installed. Building loadtest, which --no-loadtest skips.");
            run::check(&mut run::cargo(&["build", "--release", "--locked", "-p", "loadtest"]))?;
        }
        let loadtest = binary.with_file_name("loadtest");
        if loadtest.is_file() {
            replace(&loadtest, &bin.join("loadtest"))?;
        }
    }
    println!("In your application's folder, run: {} start -- node server.js", bin.join("starling").display());
    Ok(true)
}

/// A running program cannot be overwritten, but it can be replaced.
fn replace(from: &Path, to: &Path) -> Result<()> {
    let staged = to.with_file_name(".starling.new");
    fs::copy(from, &staged).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(fs::rename(staged, to)?)
}
