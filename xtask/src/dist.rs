//! `cargo xtask dist`: the files of a release, in `target/artifacts`.
//!
//! Invariants: all files for one architecture contain the same server; the same sources and binaries give the same
//! bytes; `SHA256SUMS` is written last, so a failed run leaves none.

mod gateway;
mod mach_o;
mod packages;
mod platform;
mod programs;

use crate::archive::{self, Owner};
use crate::image::{self, Libraries};
use crate::run::{self, Finished};
use crate::{binaries, bundle, install, notices};
use anyhow::{Context, Result, ensure};
use gateway::Server;
use platform::{Architecture, Platform, System};
use programs::Programs;
use std::path::{Path, PathBuf};

/// The size limit of the shipped server, a tenth above its size, so that a large new dependency is noticed.
/// Half of the code is the crate `node`. Optimizing the crates that have `opt-level = 0` could save only a part of their
/// 1.8 MiB, and would slow every build.
const SERVER_BYTES_MAX: u64 = 32 << 20;
const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];
/// The tracked files that the archive contains: the manual and the compose example.
const MANUAL: [&str; 9] = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "docs",
    "tests/docs",
    "client/README.md",
    "worker/*/README.md",
    "compose",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Pack this machine's `starling` and `loadtest` from this folder instead of building static ones.
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
    /// Build only for this machine's architecture and glibc, which needs no other Rust target.
    #[arg(long, conflicts_with = "binaries")]
    native: bool,
    /// Also pack these `starling` programs, which were built on a Mac, for npm and pip.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    macos: Vec<PathBuf>,
    /// Build nothing, and test the packages in this folder on this machine.
    #[arg(long, value_name = "FOLDER", exclusive = true)]
    test: Option<PathBuf>,
}

/// Writes the files of a release, or tests them.
pub(crate) fn command(options: &Options) -> Result<bool> {
    if let Some(folder) = &options.test {
        return Ok(run::tee(gateway::test(&std::path::absolute(folder)?)?.env("ONLY_THIS_PLATFORM", "1"))?.success);
    }
    ensure!(cfg!(target_os = "linux"), "a release is packed on Linux. To use Starling here, run `cargo xtask install`");
    let mut servers = options.macos.iter().map(|file| macos_server(file)).collect::<Result<Vec<_>>>()?;
    let (out, stripped) = (run::target().join("artifacts"), tempfile::tempdir()?);
    run::empty_folder(&out)?;
    let builds = match &options.binaries {
        Some(folder) => vec![Programs::of_host(&std::path::absolute(folder)?, stripped.path())?],
        None if options.native => vec![Programs::of_host(&run::build_dist()?, stripped.path())?],
        None => Programs::build_static()?,
    };
    packages::write(&out)?;
    let workers = bundle::with_package(&out.join(concat!("starling-worker-", env!("CARGO_PKG_VERSION"), ".tgz")))?;
    for programs in &builds {
        let server_bytes = programs.server().metadata()?.len();
        check_size(server_bytes)?;
        let architecture = programs.architecture().name;
        println!("The server for {architecture} has {:.1} MiB.", mib(server_bytes));
        let name = format!("starling-{}-linux-{architecture}", env!("CARGO_PKG_VERSION"));
        write_archive(programs, workers.path(), &name, &out)?;
        servers.push(Server::new(programs.server(), programs.platform()));
        if architecture == std::env::consts::ARCH {
            write_image(programs, workers.path(), &name, &out)?;
        } else {
            install::programs(&[(&format!("qemu-{architecture}"), "qemu-user")])?;
        }
    }
    gateway::write(&servers, &out)?;
    ensure!(run::tee(&mut gateway::test(&out)?)?.success, "the packages failed their test");
    write_checksums(&out)?;
    println!("{} is ready.", out.display());
    Ok(true)
}

/// Packs the development build as a release is packed, and runs the test of the npm packages and the wheels.
pub(crate) fn test_packages() -> Result<Finished> {
    binaries::build()?;
    test_packages_of(&binaries::folder())
}

/// The same for the programs in this folder.
pub(crate) fn test_packages_of(folder: &Path) -> Result<Finished> {
    let (out, stripped) = (tempfile::tempdir()?, tempfile::tempdir()?);
    packages::workers(out.path())?;
    let host = Programs::of_host(folder, stripped.path())?;
    // As in a release, the installers must select among several platforms. The test never starts this file.
    let placeholder = tempfile::NamedTempFile::new()?;
    let mac = Platform { system: System::MacOs(11, 0), architecture: Architecture::ARM64 };
    let servers = [Server::new(host.server(), host.platform()), Server::new(placeholder.path().to_owned(), mac)];
    gateway::write(&servers, out.path())?;
    run::tee(&mut gateway::test(out.path())?)
}

fn macos_server(file: &Path) -> Result<Server> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let platform = mach_o::platform(&bytes)
        .with_context(|| format!("{} is not a macOS program for either x86-64 or arm64", file.display()))?;
    check_size(bytes.len() as u64)?;
    Ok(Server::new(file.to_owned(), platform))
}

fn check_size(server_bytes: u64) -> Result<()> {
    let (size, limit) = (mib(server_bytes), mib(SERVER_BYTES_MAX));
    ensure!(server_bytes <= SERVER_BYTES_MAX, "the stripped server has {size:.2} MiB, and the limit is {limit} MiB");
    Ok(())
}

/// Packs the programs with the worker packages, the manual, the licences and the system requirements.
fn write_archive(programs: &Programs, workers: &Path, name: &str, out: &Path) -> Result<()> {
    let work = tempfile::tempdir()?;
    let folder = work.path().join(name);
    programs.copy_to(&folder)?;
    archive::copy_folder(workers, &folder.join(bundle::FOLDER))?;
    copy_tracked(&run::root(), &MANUAL, &folder)?;
    copy_tracked(&run::root(), &LICENCES, &folder)?;
    archive::put(&folder, "NOTICES", notices::of(&["node", "loadtest"])?)?;
    let needs = match programs.glibc() {
        Some((major, minor)) => format!("glibc {major}.{minor} or newer (see `ldd --version`), and libgcc_s"),
        None => "no shared library".to_owned(),
    };
    let text = include_str!("dist/INSTALL.txt")
        .replace("{version}", env!("CARGO_PKG_VERSION"))
        .replace("{architecture}", programs.architecture().name)
        .replace("{needs}", &needs);
    archive::put(&folder, "INSTALL.txt", text)?;
    compress(work.path(), name, &out.join(format!("{name}.tar.gz")))
}

/// Writes the image, and the sources of its shared libraries if it has any.
fn write_image(programs: &Programs, workers: &Path, name: &str, out: &Path) -> Result<()> {
    if programs.glibc().is_some() {
        let libraries = Libraries::of(&programs.server())?;
        libraries.check_publishable()?;
        archive::put(out, &format!("{name}-image-sources.txt"), libraries.notice())?;
    }
    image::write(&programs.server(), workers, &[image::NAME], &out.join(format!("{name}-image.tar")))
}

/// Copies the files below `from` that git tracks and that match `patterns`, so that no local file, such as a key, ships.
fn copy_tracked(from: &Path, patterns: &[&str], to: &Path) -> Result<()> {
    let mut list = run::command("git");
    let list = run::output(list.args(["ls-files", "-z", "--error-unmatch", "--"]).args(patterns).current_dir(from))?;
    list.split_terminator('\0').try_for_each(|path| archive::copy(&from.join(path), to, path))
}

/// Packs the folder `name` of `parent` into a gzipped tar.
fn compress(parent: &Path, name: &str, file: &Path) -> Result<()> {
    let tar = parent.join("archive.tar");
    run::check(archive::append(&tar, parent, Owner::ROOT).arg(name))?;
    let file = std::fs::File::create(file).with_context(|| format!("cannot write {}", file.display()))?;
    run::check(run::command("gzip").args(["--no-name", "--stdout"]).arg(tar).stdout(file))
}

/// Writes `SHA256SUMS` for the files of `out`, and prints their sizes.
fn write_checksums(out: &Path) -> Result<()> {
    let mut sums = String::new();
    for file in run::list(out)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        println!("{:>6.2} MiB  {name}", mib(file.metadata()?.len()));
        sums += &format!("{}  {name}\n", archive::sha256(&file)?);
    }
    archive::put(out, "SHA256SUMS", sums)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_above_the_size_limit_is_an_error() {
        assert!(check_size(32 << 20).is_ok());
        assert!(check_size((32 << 20) + 1).unwrap_err().to_string().contains("the limit is 32 MiB"));
    }

    #[test]
    fn sha256sum_accepts_the_checksums_until_a_file_changes() {
        let out = tempfile::tempdir().unwrap();
        let verify = || run::tee(run::command("sha256sum").args(["-c", "SHA256SUMS"]).current_dir(&out)).unwrap();
        archive::put(out.path(), "a.tar.gz", "one").unwrap();
        write_checksums(out.path()).unwrap();
        assert!(verify().success);
        archive::put(out.path(), "a.tar.gz", "two").unwrap();
        assert!(!verify().success);
    }
}
