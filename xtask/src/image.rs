//! `cargo xtask image`: the static binary and the folder that the Dockerfile copies.
//!
//! Invariant: the binary has no dynamic section, since the image has no loader and no libc.

use crate::{notices, run};
use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};

/// The build target. With `+crt-static` it links its libc statically.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// Builds `target/image`. Every failure is an error, so the result is never `Ok(false)`.
pub(crate) fn command() -> Result<bool> {
    let binary = build()?;
    // The Dockerfile expects this path in the tree, regardless of `CARGO_TARGET_DIR`.
    lay_out(&binary, &run::root().join("target/image"))?;
    println!(
        "target/image is ready ({:.1} MiB): docker build -t starling:{} .",
        mib(binary.metadata()?.len()),
        env!("CARGO_PKG_VERSION")
    );
    Ok(true)
}

/// Builds the static binary and returns its path.
pub(crate) fn build() -> Result<PathBuf> {
    let mut build =
        run::cargo(&["build", "--release", "--locked", "-p", "node", "--bin", "starling", "--target", TARGET]);
    run::check(build.env("RUSTFLAGS", "-C target-feature=+crt-static"))?;
    let binary = run::target().join(TARGET).join("release/starling");
    let bytes = std::fs::read(&binary).with_context(|| format!("cannot read {}", binary.display()))?;
    if !is_static(&bytes) {
        bail!("{} needs a dynamic loader, so it would not start in an empty image", binary.display());
    }
    Ok(binary)
}

/// Creates the folder that the Dockerfile copies, with this binary.
pub(crate) fn lay_out(binary: &Path, image: &Path) -> Result<()> {
    std::fs::create_dir_all(image.join("data"))?;
    // Add a file, because some image builders do not copy an empty folder.
    std::fs::write(image.join("data/.keep"), "")?;
    std::fs::copy(binary, image.join("starling"))?;
    std::fs::write(image.join("NOTICES"), notices::of_server(TARGET)?)?;
    Ok(())
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / (1024.0 * 1024.0)
}

/// Whether this ELF file (64 bit, little endian) has no program header that names a loader.
pub(crate) fn is_static(elf: &[u8]) -> bool {
    const INTERPRETER: u32 = 3;
    let number = |at: usize, size: usize| -> Option<u64> {
        let bytes = elf.get(at..at.checked_add(size)?)?;
        Some(bytes.iter().rev().fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
    };
    let header = || {
        let start = usize::try_from(number(0x20, 8)?).ok()?;
        let (size, count) = (usize::try_from(number(0x36, 2)?).ok()?, usize::try_from(number(0x38, 2)?).ok()?);
        Some((start, size, count))
    };
    let Some((start, size, count)) = header().filter(|_| elf.starts_with(b"\x7fELF\x02\x01")) else { return false };
    (0..count).all(|index| number(start + index * size, 4).is_some_and(|kind| kind != u64::from(INTERPRETER)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An ELF file with a file header and one program header of this type.
    fn elf(kind: u8) -> Vec<u8> {
        let mut file = vec![0; 0x40 + 0x38];
        file[..6].copy_from_slice(b"\x7fELF\x02\x01");
        (file[0x20], file[0x36], file[0x38], file[0x40]) = (0x40, 0x38, 1, kind);
        file
    }

    #[test]
    fn a_binary_that_names_a_loader_is_not_static() {
        assert!(is_static(&elf(1)));
        assert!(!is_static(&elf(3)));
    }

    #[test]
    fn a_script_or_a_truncated_file_is_not_static() {
        assert!(!is_static(b"#!/bin/sh\n"));
        assert!(!is_static(&elf(1)[..0x40]));
    }

    #[test]
    fn this_test_itself_needs_a_loader() {
        assert!(!is_static(&std::fs::read(std::env::current_exe().unwrap()).unwrap()));
    }
}
