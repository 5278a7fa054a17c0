//! A node's data directory: copies it, damages it and searches it.
//!
//! Invariant: only the directory of a stopped node is changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytesize::ByteSize;
use fastrand::Rng;
use tokio::process::Command;

use super::plan::LARGE;
use super::publish::EVENT;

/// Messages are damaged only in the segments that begin within this many of the oldest bytes.
const DAMAGED_BYTES: usize = 16 << 20;
/// The time after a start in which the scrub verifies those segments, with a margin.
pub(super) const SCRUB_TIME: Duration = Duration::from_secs(20);
const FLIPS_PER_SEGMENT: usize = 4;

/// A data directory, which need not exist.
pub(super) struct Disk(PathBuf);

impl Disk {
    pub(super) fn new(dir: PathBuf) -> Disk {
        Disk(dir)
    }

    /// The total length of the files.
    pub(super) fn size(&self) -> ByteSize {
        ByteSize(files(&self.0).iter().map(|file| length(file)).sum())
    }

    pub(super) fn erase(&self) -> Result<()> {
        if self.0.exists() {
            fs::remove_dir_all(&self.0).with_context(|| format!("cannot delete {}", self.0.display()))?;
        }
        Ok(())
    }

    pub(super) async fn copy(&self) -> Result<()> {
        let status = Command::new("cp").arg("-a").arg(&self.0).arg(self.0.with_extension("copy")).status().await?;
        ensure!(status.success(), "cannot copy {}", self.0.display());
        Ok(())
    }

    pub(super) fn copy_back(&self) -> Result<()> {
        self.erase()?;
        Ok(fs::rename(self.0.with_extension("copy"), &self.0)?)
    }

    /// Flips bits in messages whose sequence number belongs to `node`, so that the other copy stays intact. Returns
    /// the number of flips.
    pub(super) fn flip_bodies(&self, node: usize, rng: &mut Rng) -> Result<usize> {
        let (mut passed, mut flips) = (0, 0);
        for file in files(&self.0).iter().filter(|file| has_extension(file, "bodies")) {
            let mut bytes = fs::read(file)?;
            for _ in 0..FLIPS_PER_SEGMENT {
                let from = rng.usize(..bytes.len().max(1));
                let is_own = |at: &usize| sequence_at(&bytes[*at..]).is_some_and(|sequence| sequence % LARGE == node);
                let Some(at) = (from..bytes.len()).find(is_own) else { break };
                bytes[at] ^= 1 << rng.u64(0..8);
                flips += 1;
            }
            fs::write(file, &bytes)?;
            passed += bytes.len();
            if passed >= DAMAGED_BYTES {
                break;
            }
        }
        Ok(flips)
    }

    /// Flips a bit in the log of a segment, in a file of the catalog, or in both.
    pub(super) fn flip_index(&self, rng: &mut Rng) -> Result<()> {
        let mut all = files(&self.0.join("history"));
        all.retain(|file| length(file) > 0 && !has_extension(file, "bodies"));
        let (logs, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|file| has_extension(file, "log"));
        let spared = rng.u64(0..3);
        for (_, group) in (0..).zip([logs, others]).filter(|(number, _)| *number != spared) {
            let file = rng.choice(&group).context("the store has no file to damage")?;
            let mut bytes = fs::read(file)?;
            let at = rng.usize(..bytes.len());
            bytes[at] ^= 1 << rng.u64(0..8);
            fs::write(file, bytes)?;
            println!("    flipped byte {at} of {}", file.display());
        }
        Ok(())
    }

    /// A file that contains one of the texts. `grep` keeps this fast in a debug build.
    pub(super) async fn find(&self, texts: &[String]) -> Result<Option<String>> {
        let mut grep = Command::new("grep");
        let output = grep.env("LC_ALL", "C").args(["-rlFe", &texts.join("\n")]).arg(&self.0).output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        // A running node can delete a file during the search.
        ensure!(errors.lines().all(|line| line.ends_with("No such file or directory")), "{errors}");
        Ok(String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned))
    }
}

/// The sequence number of the message whose event name begins here.
fn sequence_at(bytes: &[u8]) -> Option<usize> {
    let [b'"', rest @ ..] = bytes else { return None };
    let arguments = rest.strip_prefix(EVENT.as_bytes())?.strip_prefix(b"\",")?;
    str::from_utf8(arguments.split(|byte| *byte == b',').next()?).ok()?.parse().ok()
}

/// The files below `dir`, in the order of their names.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort_unstable();
    all
}

/// A file that a running node has deleted counts as empty.
fn length(file: &Path) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|found| found == extension)
}
