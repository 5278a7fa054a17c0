//! `cargo xtask dist`: the files of a release, in `target/artifacts`.
//!
//! Invariants: the archive and the image contain the same server; the same sources and binaries give the same bytes;
//! `SHA256SUMS` is written last, so a failed run leaves none.

mod packages;

use crate::archive::{self, Owner};
use crate::image::{self, Libraries};
use crate::{notices, run};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};

/// The size limit of the shipped server.
const SERVER_BYTES_MAX: u64 = 25 << 20;
const PROGRAMS: [&str; 2] = ["starling", "loadtest"];
const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];
/// The tracked files that the archive contains: the manual and the compose example.
const MANUAL: [&str; 8] = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "docs",
    "client/README.md",
    "worker/*/README.md",
    "compose",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Take `starling` and `loadtest` from this folder instead of building them.
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
}

/// Writes the files of a release. Every failure is an error, so the result is never `Ok(false)`.
pub(crate) fn command(options: &Options) -> Result<bool> {
    let out = run::target().join("artifacts");
    run::empty_folder(&out)?;
    let binaries = match &options.binaries {
        Some(folder) => std::path::absolute(folder)?,
        None => run::build_dist()?,
    };
    let name = format!("starling-{}-linux-{}", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    let work = tempfile::tempdir()?;
    let folder = work.path().join(&name);
    let server = folder.join("starling");
    copy_programs(&binaries, &folder)?;
    let server_bytes = server.metadata()?.len();
    check_size(server_bytes)?;
    let libraries = Libraries::of(&server)?;
    libraries.check_publishable()?;
    add_documents(&folder)?;
    compress(work.path(), &name, &out.join(format!("{name}.tar.gz")))?;
    image::write(&server, &[image::NAME], &out.join(format!("{name}-image.tar")))?;
    archive::put(&out, &format!("{name}-image-sources.txt"), libraries.notice())?;
    packages::write(&out)?;
    write_checksums(&out)?;
    println!("{} is ready. The server has {:.1} MiB.", out.display(), mib(server_bytes));
    Ok(true)
}

fn copy_programs(from: &Path, to: &Path) -> Result<()> {
    for program in PROGRAMS {
        archive::copy(&from.join(program), to, program)?;
        // Binaries of another profile still have their symbols.
        run::check(run::command("strip").arg(to.join(program)))?;
    }
    Ok(())
}

fn check_size(server_bytes: u64) -> Result<()> {
    let (size, limit) = (mib(server_bytes), mib(SERVER_BYTES_MAX));
    ensure!(server_bytes <= SERVER_BYTES_MAX, "the stripped server has {size:.2} MiB, and the limit is {limit} MiB");
    Ok(())
}

/// Adds the manual, the licences and the system requirements to a folder that holds the programs.
fn add_documents(folder: &Path) -> Result<()> {
    copy_tracked(&run::root(), &MANUAL, folder)?;
    copy_tracked(&run::root(), &LICENCES, folder)?;
    archive::put(folder, "NOTICES", notices::of(&["node", "loadtest"])?)?;
    let headers = run::output(run::command("objdump").arg("-p").args(PROGRAMS).current_dir(folder))?;
    let (major, minor) = newest_glibc(&headers).context("the programs refer to no version of glibc")?;
    let text = include_str!("dist/INSTALL.txt")
        .replace("{version}", env!("CARGO_PKG_VERSION"))
        .replace("{architecture}", std::env::consts::ARCH)
        .replace("{glibc}", &format!("{major}.{minor}"));
    archive::put(folder, "INSTALL.txt", text)
}

/// The newest glibc symbol version in the output of `objdump -p`, which is the oldest glibc that can load the files.
fn newest_glibc(headers: &str) -> Option<(u32, u32)> {
    let version = |word: &str| {
        let mut numbers = word.strip_prefix("GLIBC_")?.split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    headers.split_whitespace().filter_map(version).max()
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
        assert!(check_size(25 << 20).is_ok());
        assert!(check_size((25 << 20) + 1).unwrap_err().to_string().contains("the limit is 25 MiB"));
    }

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        assert_eq!(newest_glibc("07 GLIBC_2.9\n02 GLIBC_2.34\n03 GLIBC_2.2.5\nGLIBC_PRIVATE GCC_4.2.0"), Some((2, 34)));
        assert_eq!(newest_glibc("GCC_3.0"), None);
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
