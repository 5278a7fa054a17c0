//! The trial of the image: its size, its startup time, and the privileges of its process.
//!
//! Invariant: the privileges are read from the kernel, not from the manifest.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::EVENT_TIMEOUT;
use crate::harness::{ClientLoad, Harness, until};

/// The user of the image and of the manifests.
const USER: &str = "10001";
const MIB: f64 = 1_048_576.0;

/// Checks the image's startup time, static linking and privileges, then runs a round of client load.
pub(crate) async fn run(dir: &Path, load: ClientLoad) -> Result<bool> {
    let mut harness = Harness::open(dir, "crowd", load).await?;
    let pod = harness.cluster.pod_soon(0).await?;
    let ready = async || pod.get("/readyz").await.is_some_and(|response| response.status == 200);
    let served = until(EVENT_TIMEOUT, ready).await.is_some();
    let took = pod.created.elapsed().as_secs_f64();
    harness.rounds.demand(&format!("the node serves {took:.2} s after its pod was created"), served);

    let image = harness.cluster.image(&pod.revision)?;
    let mib = f64::from(u32::try_from(image.bytes).unwrap_or(u32::MAX)) / MIB;
    harness.rounds.demand(&format!("the image holds one static binary of {mib:.1} MiB"), image.is_static);

    let process = pod.folder()?;
    let status = fs::read_to_string(process.join("status")).context("cannot read the process status")?;
    for (name, wanted) in
        [("Uid", USER), ("Gid", USER), ("CapEff", "0"), ("CapPrm", "0"), ("CapBnd", "0"), ("NoNewPrivs", "1")]
    {
        let seen = field(&status, name);
        // Capability sets are printed with leading zeros.
        let held =
            !seen.is_empty() && seen.iter().all(|word| word.trim_start_matches('0') == wanted.trim_start_matches('0'));
        harness.rounds.demand(&format!("the kernel reports {name} {}", seen.join(" ")), held);
    }
    let written = fs::write(process.join("root/written"), "").map_err(|error| error.kind());
    let what = format!("not even root can write to the pod's root file system: {written:?}");
    harness.rounds.demand(&what, written == Err(ErrorKind::ReadOnlyFilesystem));
    harness.wait_healthy().await?;
    harness.run_without_fault("no fault").await?;
    harness.finish().await
}

/// The words of a line of `/proc/PID/status`.
fn field<'a>(status: &'a str, name: &str) -> Vec<&'a str> {
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.map_or_else(Vec::new, |line| line.split_whitespace().collect())
}
