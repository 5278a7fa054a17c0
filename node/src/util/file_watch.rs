//! Files that are looked at again while the node runs: certificates and keys here, the configuration in `configuration`.
//!
//! Invariants:
//! - files are compared by content, whatever became of their names: that survives the symbolic links Kubernetes swaps, and
//!   costs small reads every few seconds;
//! - what cannot serve (unreadable, wrong, torn between two writes) changes nothing: the old goes on, it is said once, and the
//!   next look tries again.

use std::{fs, io::Read, path::Path, time::Duration};

use prometheus_client::metrics::counter::Counter;
use tokio::time::sleep;

use crate::metrics::{By, ReloadResult};

/// How often files are looked at.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Chains and sets of keys are small; whatever is longer is the wrong file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads a small file.
///
/// # Errors
/// A sentence that says why it cannot be read.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(bytes)
}

/// Looks again and again, and never ends. `look` takes over what is new and answers whether something was, or why what is
/// there cannot serve; `what` is what the log calls it.
pub(crate) async fn watch(
    what: &str,
    reloads: &By<ReloadResult, Counter>,
    mut look: impl AsyncFnMut() -> Result<bool, String>,
) {
    let mut told = None;
    loop {
        sleep(LOOK_EVERY).await;
        match look().await {
            Ok(replaced) => {
                told = None;
                if replaced {
                    reloads.of(ReloadResult::Replaced).inc();
                    tracing::info!(what, "replaced");
                }
            }
            Err(error) if told.as_ref() == Some(&error) => {}
            Err(error) => {
                reloads.of(ReloadResult::Refused).inc();
                tracing::error!(what, %error, "cannot be replaced; the old goes on");
                told = Some(error);
            }
        }
    }
}
