//! Handles a reason for which an execution would give wrong results.
//!
//! Invariant: only an execution on trial is refused. That is the first one until shortly after it serves, and that of a
//! reload until it replaces its predecessor. After a crash or in a restart, a refusal would take the service down.

use super::members::Members;
use crate::state::NodeState;

/// Fails with `reason` if the execution must be refused, and otherwise reports it once.
pub(super) fn raise(node: &NodeState, members: &Members, reason: &str) -> Result<(), String> {
    let reason = reason.replace(char::is_control, " ");
    if members.is_on_trial() {
        return Err(reason);
    }
    if members.note_objection(&reason) {
        let text = format!("the next start or reload will be refused: {reason}");
        tracing::error!("{text}");
        node.reloads.update(|report| report.warning = report.running.then_some(text).or(report.warning.take()));
    }
    Ok(())
}
