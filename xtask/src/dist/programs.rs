//! The Linux programs of a release for one architecture: how they are built, and what they need to run.
//!
//! Invariant: the requirements are read from the files, so no package claims a system on which they cannot start.

use super::platform::{Architecture, Platform, System};
use crate::{archive, install, run};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};

const NAMES: [&str; 2] = ["starling", "loadtest"];

/// A folder with `starling` and `loadtest`, without symbols.
pub(super) struct Programs {
    folder: PathBuf,
    architecture: Architecture,
    /// The oldest glibc that loads them, or `None` if they are static.
    glibc: Option<(u32, u32)>,
}

impl Programs {
    /// Builds static programs for every architecture.
    pub(super) fn build_static() -> Result<Vec<Programs>> {
        check_targets()?;
        install::make()?;
        let mut path: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
        if run::which(&["cargo-zigbuild"]).is_none() {
            let python = install::environment("zig-venv", &run::root().join("packaging/requirements.txt"))?;
            path.insert(0, python.with_file_name(""));
        }
        let build = |architecture: Architecture| {
            let mut cargo = run::cargo(&["zigbuild", "--profile", "dist", "--locked", "-p", "node", "-p", "loadtest"]);
            cargo.args(["--bins", "--target", &static_target(architecture)]).env("PATH", std::env::join_paths(&path)?);
            // Zig would link at a fixed address, which prevents address randomization.
            cargo.env("RUSTFLAGS", "-Clink-arg=-pie").env("JEMALLOC_SYS_WITH_LG_PAGE", architecture.page_bits);
            // For musl, jemalloc's crate leaves out the thread that releases memory while the node is idle.
            let variable = "JEMALLOC_SYS_WITH_MALLOC_CONF";
            let configured = std::env::var(variable).map(|options| options + ",").unwrap_or_default();
            run::check(cargo.env(variable, configured + "background_thread:true"))?;
            Programs::inspect(run::target().join(static_target(architecture)).join("dist"), architecture)
        };
        Architecture::ALL.into_iter().map(build).collect()
    }

    /// Copies programs that were built for this machine into the folder `to`, and strips them.
    pub(super) fn of_host(from: &Path, to: &Path) -> Result<Programs> {
        let host = Architecture::ALL.into_iter().find(|it| it.name == std::env::consts::ARCH);
        let host = host.context("Starling is released only for x86-64 and arm64")?;
        for name in NAMES {
            run::check(run::command("strip").arg("-o").arg(to.join(name)).arg(from.join(name)))?;
        }
        Programs::inspect(to.to_owned(), host)
    }

    fn inspect(folder: PathBuf, architecture: Architecture) -> Result<Programs> {
        let mut readelf = run::command("readelf");
        let headers = run::output(readelf.args(["--version-info", "--notes"]).args(NAMES).current_dir(&folder))?;
        let glibc = newest_glibc(&headers);
        // Only glibc's start files have this note.
        ensure!(
            glibc.is_some() || !headers.contains("NT_GNU_ABI_TAG"),
            "glibc is linked statically, so a user could not replace it, as its licence requires"
        );
        Ok(Programs { folder, architecture, glibc })
    }

    pub(super) fn server(&self) -> PathBuf {
        self.folder.join("starling")
    }

    pub(super) fn architecture(&self) -> Architecture {
        self.architecture
    }

    pub(super) fn glibc(&self) -> Option<(u32, u32)> {
        self.glibc
    }

    pub(super) fn platform(&self) -> Platform {
        let system = self.glibc.map_or(System::StaticLinux, |(major, minor)| System::Glibc(major, minor));
        Platform { system, architecture: self.architecture }
    }

    pub(super) fn copy_to(&self, folder: &Path) -> Result<()> {
        NAMES.into_iter().try_for_each(|name| archive::copy(&self.folder.join(name), folder, name))
    }
}

fn static_target(architecture: Architecture) -> String {
    Platform { system: System::StaticLinux, architecture }.rust_target()
}

/// Fails before the first build unless Rust's standard library is installed for every target.
fn check_targets() -> Result<()> {
    let mut missing = Vec::new();
    for target in Architecture::ALL.map(static_target) {
        let folder = run::output(run::command("rustc").args(["--print", "target-libdir", "--target", &target]))?;
        if !Path::new(folder.trim()).is_dir() {
            missing.push(target);
        }
    }
    ensure!(
        missing.is_empty(),
        "the static programs need more Rust targets. Install them:\n  rustup target add {}\n\
         or build only for this machine's architecture and glibc:\n  cargo xtask dist --native",
        missing.join(" ")
    );
    Ok(())
}

/// The newest glibc symbol version in the output of `readelf`, which is the oldest glibc that can load the files.
fn newest_glibc(headers: &str) -> Option<(u32, u32)> {
    let version = |word: &str| {
        let mut numbers = word.strip_prefix("GLIBC_")?.split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    headers.split_whitespace().filter_map(version).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        assert_eq!(newest_glibc("07 GLIBC_2.9\n02 GLIBC_2.34\n03 GLIBC_2.2.5\nGLIBC_PRIVATE GCC_4.2.0"), Some((2, 34)));
        assert_eq!(newest_glibc("GCC_3.0"), None);
    }
}
