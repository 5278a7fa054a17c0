//! The trial of the image: its size, its startup time, and the privileges of its process.
//!
//! Invariant: the privileges are read from the kernel, not from the manifest.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::WATCH;
use crate::arena::{Arena, Crowd, until};

/// The user of the image and of the manifests.
const USER: &str = "10001";
const MIB: f64 = 1_048_576.0;

/// Checks the image's startup time, static linking and privileges, then runs a round of client load.
pub(crate) async fn run(dir: &Path, crowd: Crowd) -> Result<bool> {
    let mut arena = Arena::open(dir, "crowd", crowd).await?;
    let pod = arena.cluster.pod_soon(0).await?;
    let ready = async || pod.get("/readyz").await.is_some_and(|answer| answer.status == 200);
    let served = until(WATCH, ready).await.is_some();
    let took = pod.created.elapsed().as_secs_f64();
    arena.rounds.demand(&format!("the node serves {took:.2} s after its pod was created"), served);

    let image = arena.cluster.image(&pod.revision)?;
    let mib = f64::from(u32::try_from(image.bytes).unwrap_or(u32::MAX)) / MIB;
    arena.rounds.demand(&format!("the image holds one static binary of {mib:.1} MiB"), image.is_static);

    let process = pod.folder()?;
    let status = fs::read_to_string(process.join("status")).context("cannot read the process status")?;
    for (name, wanted) in
        [("Uid", USER), ("Gid", USER), ("CapEff", "0"), ("CapPrm", "0"), ("CapBnd", "0"), ("NoNewPrivs", "1")]
    {
        let seen = field(&status, name);
        // Capability sets are printed with leading zeros.
        let held =
            !seen.is_empty() && seen.iter().all(|word| word.trim_start_matches('0') == wanted.trim_start_matches('0'));
        arena.rounds.demand(&format!("the kernel reports {name} {}", seen.join(" ")), held);
    }
    let written = fs::write(process.join("root/written"), "").map_err(|error| error.kind());
    let what = format!("not even root can write to the pod's root file system: {written:?}");
    arena.rounds.demand(&what, written == Err(ErrorKind::ReadOnlyFilesystem));
    arena.whole().await?;
    arena.visit("no fault").await?;
    arena.finish().await
}

/// The words of a line of `/proc/PID/status`.
fn field<'a>(status: &'a str, name: &str) -> Vec<&'a str> {
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.map_or_else(Vec::new, |line| line.split_whitespace().collect())
}
