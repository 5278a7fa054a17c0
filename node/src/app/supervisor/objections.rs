//! Handles an *objection*: a reason why an execution would give wrong results.
//!
//! Invariant: an execution is refused only if that interrupts no service (`Members::is_on_trial`). That holds for the
//! first one until shortly after it serves, and for that of a reload until it replaces its predecessor. After a crash
//! or in a restart, the objection is only reported.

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
