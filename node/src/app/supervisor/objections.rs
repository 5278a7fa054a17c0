//! Handles an *objection*: a reason why a run of the application's command (an *execution*) would give wrong results.
//!
//! Invariant: an execution is refused only if stopping it interrupts no service (`Members::is_on_trial`). That holds
//! for the first execution until shortly after it serves, and for a reload's new execution until it replaces the old
//! one. After a crash or in a restart, the objection is only reported.

use super::members::Members;
use crate::state::NodeState;

/// Handles a `reason` why the application would give wrong results. If this run of the application can still be stopped
/// without interrupting service, returns the reason as an error. Otherwise only reports it, once.
pub(super) fn raise(node: &NodeState, members: &Members, reason: &str) -> Result<(), String> {
    let reason = reason.replace(char::is_control, " ");
    if members.is_on_trial() {
        return Err(reason);
    }
    if members.note_objection(&reason) {
        let text = format!("the next start or reload will be refused: {reason}");
        tracing::error!("{text}");
        node.reloads.update(|report| {
            if report.running {
                report.warn(&text);
            }
        });
    }
    Ok(())
}
