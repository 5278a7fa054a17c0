//! Polls files for changes while the node runs: certificates, keys and the configuration.
//!
//! Invariants:
//! - Files are compared by content. This works when Kubernetes swaps symbolic links, and costs a few small reads every
//!   few seconds.
//! - An unusable file (unreadable, invalid or partly written) changes nothing. The previous value stays in use, the
//!   error is logged once, and the next poll tries again.

use std::{fs, io::Read, path::Path, time::Duration};

use prometheus_client::metrics::counter::Counter;
use tokio::time::sleep;

use crate::metrics::{By, ReloadResult};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum bytes read from a file. Certificate chains and key sets are small, so a longer file is the wrong file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads a small file.
///
/// # Errors
/// A message that names the file and the cause.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(bytes)
}

/// Calls `reload` periodically and never returns. `reload` applies any change and returns whether there was one, or why
/// the file is unusable. `what` names the file in the log.
pub(crate) async fn watch(
    what: &str,
    reloads: &By<ReloadResult, Counter>,
    mut reload: impl AsyncFnMut() -> Result<bool, String>,
) {
    let mut last_error = None;
    loop {
        sleep(POLL_INTERVAL).await;
        match reload().await {
            Ok(replaced) => {
                last_error = None;
                if replaced {
                    reloads.of(ReloadResult::Replaced).inc();
                    tracing::info!(what, "replaced");
                }
            }
            Err(error) if last_error.as_ref() == Some(&error) => {}
            Err(error) => {
                reloads.of(ReloadResult::Refused).inc();
                tracing::error!(what, %error, "cannot be replaced; the previous one stays in use");
                last_error = Some(error);
            }
        }
    }
}
